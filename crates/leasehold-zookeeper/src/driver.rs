//! Implements [`Driver`] on ZooKeeper. A *swap* (compare-and-swap) reads the entry, checks the condition
//! locally, and writes if the entry's nodes have not changed since.
//!
//! An entry is a versioned value with a TTL and an optional attachment, each in a node of its own. An error
//! is *unknown* if the swap may have taken effect regardless. Reads change no entry, so their errors are
//! cleared of that flag with `with_unknown(false)`.

mod listing;
mod recent;

use crate::{
    change,
    clock::{ANY_ZXID, Clock},
    config::Config,
    diagnose,
    entry::{self, StoredEntry},
    error::driver_error,
    link::Link,
    nodes,
    subscription::ZooKeeperSubscription,
};
use futures_util::{StreamExt, stream};
use leasehold_core::{
    BootClock, Capabilities, Clock as _, Durability, Finding, Reach, StoreErrorKind,
    driver::{
        Attachment, Collection, Connect, Driver, DriverError, Found, Key, Listed, Pages, Selection, Swap,
        Swapped, Write, pages_by_keys,
    },
    internal::link::Limits,
};
use recent::RecentEntries;
use std::{fmt, sync::Arc, time::Duration};
use zookeeper_client::{Client, Error, MultiReadResult, Stat};

/// How many entries one request reads.
const MAX_ENTRIES_PER_READ: usize = 32;
/// How many requests of one call are in progress at once.
const MAX_CONCURRENT_REQUESTS: usize = 128;
/// The maximum number of attempts at a swap, after which the entry is reported as contended.
const MAX_SWAP_ATTEMPTS: usize = 64;

/// A [`Driver`] that stores its entries in a ZooKeeper ensemble.
pub struct ZooKeeperDriver {
    link: Arc<Link>,
    clock: Clock,
    /// Saves the read before a renewal of a shared lease.
    recent: RecentEntries,
    config: Config,
    /// The store's address without credentials, for display.
    address: String,
    capabilities: Capabilities,
}

/// The result of reading one entry; `None` if it has no node.
type ReadResult = Result<Option<StoredEntry>, DriverError>;

/// What a read finds out about each entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadScope {
    /// The value and the TTL.
    Entry,
    /// Also whether there is an attachment, and the count of removals.
    ForWrite,
}

/// The outcome of a conditional write that the server has answered.
enum WriteOutcome {
    Applied,
    /// The entry has changed since it was read, or its parent nodes were missing. Nothing was written.
    Conflict,
}

impl ZooKeeperDriver {
    /// Reads entries in concurrent chunks. Returns one result for each key, in order.
    async fn read(&self, keys: &[&Key], scope: ReadScope) -> Vec<ReadResult> {
        let requests: Vec<_> =
            keys.chunks(MAX_ENTRIES_PER_READ).map(|chunk| self.read_chunk_with_retry(chunk, scope)).collect();
        stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS).collect::<Vec<_>>().await.concat()
    }

    /// Reads a chunk, and retries once if the response is lost: the next connection may reach another member.
    ///
    /// Reports the first error to the link, which drops the session if its password is outdated.
    async fn read_chunk_with_retry(&self, keys: &[&Key], scope: ReadScope) -> Vec<ReadResult> {
        let mut response = self.read_chunk(keys, scope).await;
        if response.as_ref().is_err_and(DriverError::is_unknown) {
            response = self.read_chunk(keys, scope).await;
        }
        let results = response.unwrap_or_else(|error| vec![Err(error.with_unknown(false)); keys.len()]);
        if let Some(error) = results.iter().find_map(|result| result.as_ref().err()) {
            self.link.on_error(error);
        }
        results
    }

    /// Reads entries in one request, and checks their expiry against the clock of the ensemble's leader.
    async fn read_chunk(&self, keys: &[&Key], scope: ReadScope) -> Result<Vec<ReadResult>, DriverError> {
        let client = self.link.client().await?;
        // The time is requested concurrently with the nodes, which saves a round trip.
        let responses = tokio::try_join!(
            self.link.send(|| Self::read_nodes(&client, keys, scope)),
            self.clock.read_leader_time(&self.link, &client, ANY_ZXID)
        );
        let (results, mut leader_time) = responses.map_err(|error| driver_error(&error))?;

        // If a newer leader wrote one of the nodes, the time must be read from that leader.
        let zxids = results.iter().filter_map(|result| match result {
            MultiReadResult::Data { stat, .. } => Some(stat.mzxid),
            _ => None,
        });
        let max_zxid = zxids.max().unwrap_or(ANY_ZXID);
        if !leader_time.covers(max_zxid) {
            leader_time = self
                .clock
                .read_leader_time(&self.link, &client, max_zxid)
                .await
                .map_err(|error| driver_error(&error))?;
        }

        // Each key has two to four results, in the order of `read_nodes`. All of them are consumed before an
        // error is returned, so that the next key starts at its own.
        let mut results = results.into_iter();
        let entries = keys.iter().map(|key| {
            let value = node_data(results.next());
            let ttl = node_data(results.next());
            let has_attachment = scope == ReadScope::ForWrite
                && matches!(results.next(), Some(MultiReadResult::Children { .. }));
            let has_removals = scope == ReadScope::ForWrite && nodes::removals(key).is_some();
            let removals = if has_removals { node_data(results.next()) } else { Ok(None) };
            let Some(value) = value? else { return Ok(None) };
            let stored = StoredEntry::decode(key, value, ttl?, has_attachment, &leader_time)?;
            Ok(Some(StoredEntry { removals: removals?.map(|(_, stat)| stat.version), ..stored }))
        });
        Ok(entries.collect())
    }

    /// Reads the value node, the TTL node and, if `scope` asks for it, the other nodes of each key.
    async fn read_nodes(
        client: &Client,
        keys: &[&Key],
        scope: ReadScope,
    ) -> Result<Vec<MultiReadResult>, Error> {
        let mut reader = client.new_multi_reader();
        for key in keys {
            reader.add_get_data(&nodes::value(key))?;
            reader.add_get_data(&nodes::ttl(key))?;
            if scope == ReadScope::ForWrite {
                // Listing the children shows whether the node exists, without transferring its data.
                reader.add_get_children(&nodes::attachment(key))?;
                if let Some(path) = nodes::removals(key) {
                    reader.add_get_data(&path)?;
                }
            }
        }

        // The member may lag behind the leader. A `sync` queued ahead of the read makes it catch up first.
        let sync = client.sync("/");
        let read = reader.commit();
        sync.await.and(read.await)
    }

    /// Applies a swap to the entry in `read`. After a conflict or the first lost response, reads the entry
    /// again and retries, up to [`MAX_SWAP_ATTEMPTS`] attempts in all.
    async fn swap(&self, swap: &Swap, read: ReadResult) -> Result<Swapped, DriverError> {
        // The encoded value also serves as the version. Only a put writes one.
        let version = match &swap.write {
            Write::Put(text) => entry::encode_value(text),
            Write::Extend | Write::Delete => "".into(),
        };
        let mut stored = read?;
        // The error of an attempt whose response was lost, and which may have taken effect.
        let mut lost_response = None;
        for _ in 0..MAX_SWAP_ATTEMPTS {
            let entry = stored.as_ref().and_then(|stored| stored.existing_entry(&swap.key));
            // Stop if the entry already decides the result: the condition fails, or a lost attempt succeeded.
            if let Some(result) = swap.settle(&version, entry, lost_response.as_ref()) {
                // If this is a renewal of a shared lease, the next one can start from this read.
                if let Some(stored) = &stored {
                    self.recent.remember(swap, stored);
                }
                return result;
            }

            match self.apply(swap, stored.as_ref(), &version).await {
                Ok(WriteOutcome::Applied) => {
                    let current_version = match entry {
                        // An extension does not write the value, so the entry keeps its version.
                        Some(entry) if swap.write == Write::Extend => entry.version.clone(),
                        _ => version,
                    };
                    return Ok(Swapped::Done(current_version));
                }
                Ok(WriteOutcome::Conflict) => {}
                // Only the first lost response is retried. The next read may show whether it took effect.
                Err(error) if error.is_unknown() && lost_response.is_none() => {
                    lost_response = Some(error);
                }
                Err(error) => return Err(error.with_unknown(lost_response.is_some())),
            }

            let read = self.read(&[&swap.key], ReadScope::ForWrite).await.pop().unwrap_or(Ok(None));
            stored = read.map_err(|error| error.with_unknown(lost_response.is_some()))?;
        }
        // The attempts are used up, so report the entry as contended.
        Err(DriverError::from(StoreErrorKind::Locked(Duration::ZERO)).with_unknown(lost_response.is_some()))
    }

    /// Writes a swap unless the entry has changed since it was read. `version` is the encoded value that a
    /// put writes.
    ///
    /// An overwrite also refreshes the clock estimate and the cache of recent entries. If parent nodes are
    /// missing, creates them for the next attempt, and reports a conflict.
    async fn apply(
        &self,
        swap: &Swap,
        stored: Option<&StoredEntry>,
        version: &str,
    ) -> Result<WriteOutcome, DriverError> {
        let client = self.link.client().await?;
        let sent_at = BootClock.now();
        match change::apply(&self.link, &client, swap, stored, version).await {
            Ok(last_stat) => {
                if let Some(stat) = last_stat {
                    self.clock.on_write(&stat, sent_at);
                    if let Some(before) = stored {
                        self.recent.on_written(swap, before, version, stat, sent_at);
                    }
                }
                Ok(WriteOutcome::Applied)
            }
            Err(error) if change::is_race(&error) => {
                if error == Error::NoNode {
                    let result = change::create_parents(&self.link, &client, swap).await;
                    result.map_err(|error| driver_error(&error).with_unknown(false))?;
                }
                Ok(WriteOutcome::Conflict)
            }
            Err(error) => Err(driver_error(&error)),
        }
    }
}

/// Returns the data of a node, if it exists.
fn node_data(result: Option<MultiReadResult>) -> Result<Option<(Vec<u8>, Stat)>, DriverError> {
    match result {
        Some(MultiReadResult::Data { data, stat }) => Ok(Some((data, stat))),
        Some(MultiReadResult::Error { err: Error::NoNode }) => Ok(None),
        Some(MultiReadResult::Error { err }) => Err(driver_error(&err)),
        _ => Err(StoreErrorKind::Other.into()),
    }
}

impl fmt::Debug for ZooKeeperDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ZooKeeperStore({})", self.address)
    }
}

impl Driver for ZooKeeperDriver {
    type Subscription = ZooKeeperSubscription;

    fn address(&self) -> &str {
        &self.address
    }

    fn name(&self, key: &Key) -> String {
        format!("{}{}", self.config.chroot, nodes::value(key))
    }

    fn limits(&self) -> Option<&Limits> {
        Some(self.link.limits())
    }

    async fn is_overdue(&self, key: &Key) -> bool {
        let results = self.read(&[key], ReadScope::Entry).await;
        matches!(results.as_slice(), [Ok(Some(stored))] if stored.is_overdue)
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.clock.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        let reads = self.read(&keys.iter().collect::<Vec<_>>(), ReadScope::Entry).await;
        let to_entry = |(key, read): (&Key, ReadResult)| {
            Ok(read?.and_then(|stored| stored.existing_entry(key).cloned()))
        };
        keys.iter().zip(reads).map(to_entry).collect()
    }

    async fn used_until(&self, keys: &[Key]) -> Result<Vec<Option<u64>>, DriverError> {
        let last_write_ms = |stored: StoredEntry| {
            stored.ttl_stat.map_or(0, |stat| stat.mtime).max(stored.value_stat.mtime).cast_unsigned()
        };
        let reads = self.read(&keys.iter().collect::<Vec<_>>(), ReadScope::Entry).await;
        reads.into_iter().map(|read| Ok(read?.map(last_write_ms))).collect()
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        let client = self.link.client().await?;
        let path = nodes::attachment(key);
        match self.link.send_synced(&client, || client.get_data(&path)).await {
            Ok((bytes, _)) => Ok(Some(bytes.into())),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(driver_error(&error).with_unknown(false)),
        }
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        // A renewal of a shared lease skips the read if the previous renewal has just cached the entry.
        if let [swap] = swaps
            && let Some(stored) = self.recent.get(swap)
        {
            return vec![self.swap(swap, Ok(Some(stored))).await];
        }

        let keys: Vec<_> = swaps.iter().map(|swap| &swap.key).collect();
        let needs_all_nodes =
            |swap: &Swap| swap.attachment != Attachment::Keep || nodes::removals(&swap.key).is_some();
        let scope = if swaps.iter().any(needs_all_nodes) { ReadScope::ForWrite } else { ReadScope::Entry };
        let reads = self.read(&keys, scope).await;
        let requests: Vec<_> = swaps.iter().zip(reads).map(|(swap, read)| self.swap(swap, read)).collect();
        stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS).collect().await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.read_entries(collection, self.keys(collection, selection).await?).await
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        pages_by_keys(self.keys(collection, Selection::Prefix(prefix)), move |keys| {
            self.read_entries(collection, keys)
        })
    }

    async fn purge(&self, prefix: &str, before: u64) -> Result<(), DriverError> {
        self.remove_gates(prefix, before).await
    }

    async fn subscribe(&self) -> Result<ZooKeeperSubscription, DriverError> {
        // Listing removes expired entries, which cleans up the messages of replicas that have ended.
        self.list(Collection::Message, Selection::Prefix("")).await?;
        Ok(ZooKeeperSubscription::new(self.link.clone()))
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        diagnose::findings(&self.config).await
    }
}

impl Connect for ZooKeeperDriver {
    type Config = Config;

    const KIND: &'static str = "zookeeper";

    fn parse(address: &str) -> Result<Config, StoreErrorKind> {
        Config::parse(address)
    }

    fn shown(config: &Config) -> String {
        config.address()
    }

    async fn connect(config: &Config) -> Result<Self, DriverError> {
        let link = Link::new(config);
        let clock = Clock::default();
        let client = link.client().await?;
        // Checks that the user may write under the chroot, because reading the leader's time is a write.
        let leader_time = clock.read_leader_time(&link, &client, ANY_ZXID).await;
        leader_time.map_err(|error| driver_error(&error).with_unknown(false))?;

        let capabilities = Capabilities::new(Self::KIND, Reach::Network, Durability::PowerLoss);
        let driver = Self {
            link,
            clock,
            recent: RecentEntries::default(),
            config: config.clone(),
            address: config.address(),
            capabilities,
        };
        leasehold_core::internal::check_layout(driver).await
    }
}
