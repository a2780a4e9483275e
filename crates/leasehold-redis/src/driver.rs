//! The driver: carries out each request of [`Driver`] as a script on the server.
//!
//! Leases and fence marks (the highest token that a resource has accepted) are *permanent* entries: each is a
//! Redis string whose expiry is part of its value, so the key outlives it. Entries that expire are fields of
//! a hash for their group, which is deleted with the last of them.
//!
//! The keys may be *sharded* over several servers, by a Cluster or by a proxy. A script then reaches only the
//! keys of one lease, so the client *probes* for shards before it combines the entries of several leases.
//!
//! This file reads and lists entries. `swap` changes them, `head` serves sleeping waiters, `layout`
//! checks and migrates their layout, and `restarts` gathers and leaves evidence of the server's restarts.

mod head;
mod layout;
mod restarts;
mod swap;

pub use layout::migrate;

use crate::{
    client::{Answer, Client, Connection},
    config::Config,
    diagnose,
    entry::StoredEntry,
    error::{failure, failure_at},
    names::IndexKeys,
    script::{GET, LIST, READ_SECOND_KEY, Request},
    session::Session,
    subscription::RedisSubscription,
    trust::{Opening, Recorded, Trust},
};
use futures_util::future::{join_all, join3};
use leasehold_core::{
    BootClock, Capabilities, Clock, Durability, Finding, Moment, Reach, StoreErrorKind,
    driver::{
        Collection, Connect, Driver, DriverError, Found, Key, Listed, Liveness, Pages, Selection, Swap,
        Swapped, Write, pages_by_keys, renewal_patience,
    },
    internal::{format, head::Head, link::Limits},
};
use redis::{Cmd, FromRedisValue, RedisError, Value};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The maximum number of entries in one script call. The server does nothing else while a script runs.
const MAX_ENTRIES_PER_SCRIPT: usize = 250;
/// How many keys a server checks in one step of a scan.
const SCAN_COUNT: usize = 1_000;
/// How many keys are read to check that an address serves all hash slots.
const SLOT_PROBES: usize = 16;
/// The expected time until a subscriber learns of a change: under a millisecond on one host, plus an
/// allowance for the network.
const NOTIFICATION_LATENCY: Duration = Duration::from_millis(5);
/// What a script returns in place of an entry that exists in layout 1, the key format of earlier versions.
const NOT_MIGRATED: i64 = 0;

/// The driver that stores entries in Redis or Valkey: on a single server, with Sentinel, or in a Cluster.
///
/// The driver opens a shared connection for ordinary requests, and further connections:
///
/// - for writes that wait for replicas;
/// - in a Cluster, for scans and diagnosis;
/// - for its session, by which other processes detect that this one has died;
/// - for each subscription.
///
/// All connections run on the tokio runtime on which the driver was opened, and close when it shuts down.
pub struct RedisDriver {
    client: Client,
    session: Session,
    address: String,
    capabilities: Capabilities,
    trust: Trust,
    /// Whether the store was migrated from layout 1. Processes that use that layout may still be running, and
    /// must be locked out of each lease.
    is_migrated: bool,
    /// False while the server refuses the test messages of a subscription.
    may_publish: Arc<AtomicBool>,
}

/// The result of reading one entry.
type ReadResult = Result<Option<StoredEntry>, DriverError>;

/// A field of a hash, which may be unreadable.
type Field = (Key, Result<StoredEntry, DriverError>);

/// The kinds of change. Each has its own script.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeKind {
    /// Extends the expiry of a permanent entry.
    Extension,
    /// Changes an expiring entry, which is a field of a hash.
    Field,
    /// Makes any other change of a permanent entry.
    Other,
}

impl ChangeKind {
    fn of(swap: &Swap) -> Self {
        match (swap.key.collection.is_permanent(), &swap.write) {
            (false, _) => Self::Field,
            (true, Write::Extend) => Self::Extension,
            (true, _) => Self::Other,
        }
    }
}

/// The server's timestamp in an answer, paired with the local time of the request.
#[derive(Clone, Copy)]
struct ServerTime {
    /// The server's clock, in ms.
    time: u64,
    /// The local time when the request was sent.
    sent_at: Moment,
}

impl RedisDriver {
    /// Connects without checking the layout version.
    async fn open(config: &Config) -> Result<Self, DriverError> {
        let client = Client::open(config).await?;
        let address = config.address();
        let mut capabilities = Capabilities::new("redis", Reach::Network, Durability::Server);
        capabilities.crash_witness = true;
        // Replication is asynchronous: a replica that takes over may lack the latest changes.
        capabilities.failover_may_lose = true;
        capabilities.wake_up = NOTIFICATION_LATENCY;
        let may_publish = Arc::new(AtomicBool::new(true));
        Ok(Self {
            session: Session::new(client.clone()),
            client,
            address,
            capabilities,
            trust: Trust::new(Opening::default(), Recorded::Unknown),
            is_migrated: false,
            may_publish,
        })
    }

    /// Records the server's time, with which each script begins its answer, and returns the rest.
    fn split_time(&self, answer: Value, sent_at: Moment) -> Result<(ServerTime, Vec<Value>), DriverError> {
        // The script may have written something, so an unreadable answer leaves the outcome unknown.
        let unreadable =
            || DriverError::unknown(StoreErrorKind::Other).because("the answer is not that of the script");
        let (time, rest) = match answer {
            Value::Int(time) => (time, Vec::new()),
            Value::Array(mut answers) => match answers.first() {
                Some(Value::Int(time)) => (*time, answers.split_off(1)),
                _ => return Err(unreadable()),
            },
            _ => return Err(unreadable()),
        };
        let server_time = ServerTime { time: time.cast_unsigned(), sent_at };
        self.client.clock().learn(Duration::from_millis(server_time.time), sent_at);
        Ok((server_time, rest))
    }

    /// Parses an entry from a script's reply. Returns `None` for a missing entry or an expired hash field.
    ///
    /// The script wraps an entry in an array if the session of its writer is gone. If this driver is the
    /// writer, its [`Session`] is notified of the loss.
    fn parse_entry(&self, key: &Key, value: Value, server_time: ServerTime) -> ReadResult {
        let name = || self.client.names().key(key);
        let (text, is_orphaned) = match value {
            Value::Nil => return Ok(None),
            Value::Int(NOT_MIGRATED) => {
                return Err(format::not_migrated(format_args!("lease {}", key.group)).into());
            }
            Value::BulkString(text) => (text, false),
            Value::Array(mut list) => match list.pop() {
                Some(Value::BulkString(text)) => (text, true),
                _ => return Err(StoreErrorKind::Other.into()),
            },
            Value::ServerError(error) => return Err(failure_at(&error.into(), &name())),
            _ => return Err(StoreErrorKind::Other.into()),
        };

        let stored = StoredEntry::read(&text, server_time.time);
        let mut stored = stored.ok_or_else(|| DriverError::corrupt(name(), "leasehold did not write it"))?;
        self.client.long_ttls().on_seen(key, &stored.entry.version);
        if is_orphaned {
            stored.entry.liveness = Liveness::Orphaned;
            if stored.entry.session.as_ref() == Some(self.session.id()) {
                self.session.on_reported_missing(server_time.sent_at);
            }
        }
        if key.collection.is_permanent() || stored.entry.liveness.is_live() {
            Ok(Some(stored))
        } else {
            Ok(None)
        }
    }

    /// Returns how many entries may share a request. With shards, they are usually on different servers.
    fn entries_per_request(&self) -> usize {
        if self.client.is_one_server() { MAX_ENTRIES_PER_SCRIPT } else { 1 }
    }

    /// Whether the connection must be probed for shards before these entries share a request.
    ///
    /// Entries of several leases need a probe. Those of a single lease are too few to justify one, and are
    /// sent one by one. But if an earlier probe found a single server, they share a request too, so that
    /// result must hold for the current connection.
    fn needs_probe<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) -> bool {
        let mut keys = keys.into_iter();
        let Some(first) = keys.next() else { return false };
        keys.any(|key| key.group != first.group || self.client.is_one_server())
    }

    async fn probe_shards_if_needed(&self, keys: &[Key]) -> Result<(), DriverError> {
        if self.needs_probe(keys) {
            Box::pin(self.client.probe_shards_for(keys.len(), None)).await
        } else {
            Ok(())
        }
    }

    /// Whether a refused entry should be retried alone, because other keys of its script may have caused the
    /// refusal. That is so if the server has just turned out to have hash slots, or if the user may not
    /// access one of the keys.
    ///
    /// `entry_count` is the number of entries requested together, and `had_slots` is what the client knew
    /// before the request.
    fn may_succeed_alone<T>(
        &self,
        answer: &Result<T, DriverError>,
        entry_count: usize,
        had_slots: bool,
    ) -> bool {
        let Err(error) = answer else { return false };
        let may_be_denied_for_another_key = entry_count > 1 && *error.kind() == StoreErrorKind::Denied;
        !error.is_unknown() && (may_be_denied_for_another_key || had_slots != self.client.has_slots())
    }

    /// Reads entries of any kind, and returns the results in the order of `keys`.
    async fn get_all(&self, keys: &[Key]) -> Vec<Found> {
        let (string_keys, field_keys): (Vec<_>, Vec<_>) =
            keys.iter().cloned().partition(|key| key.collection.is_permanent());
        let results =
            join_all(string_keys.chunks(self.entries_per_request()).map(|keys| self.get_strings(keys))).await;
        let mut strings = results.into_iter().flatten().map(|result| Ok(result?.map(|stored| stored.entry)));
        let mut fields = join_all(field_keys.iter().map(|key| self.get_field(key))).await.into_iter();

        let next = |key: &Key| if key.collection.is_permanent() { strings.next() } else { fields.next() };
        keys.iter()
            .map(next)
            .map(|result| result.unwrap_or_else(|| Err(StoreErrorKind::Other.into())))
            .collect()
    }

    /// Applies swaps of any kind, and returns the results in their order. Adjacent swaps share a script call
    /// where possible.
    async fn swap_all(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        // The fast path of every acquire and release avoids the lists and joined futures of a batch.
        if let [swap] = swaps
            && ChangeKind::of(swap) == ChangeKind::Other
        {
            return vec![self.swap(swap).await];
        }

        // Changes other than extensions may each need a script call, so the client is told to batch them.
        let expects_many_calls =
            swaps.iter().skip(1).any(|swap| ChangeKind::of(swap) != ChangeKind::Extension);
        let _batch_guard = if expects_many_calls { Some(self.client.expect_many()) } else { None };

        let chunks = swaps.chunk_by(may_share_script).flat_map(|run| {
            let kind = ChangeKind::of(&run[0]);
            let chunk_size =
                if kind == ChangeKind::Field { MAX_ENTRIES_PER_SCRIPT } else { self.entries_per_request() };
            run.chunks(chunk_size).map(move |swaps| (kind, swaps))
        });
        let changes = chunks.map(async |(kind, swaps)| match kind {
            ChangeKind::Extension => self.extend(swaps).await,
            ChangeKind::Field => self.swap_fields(swaps).await,
            ChangeKind::Other => join_all(swaps.iter().map(|swap| self.swap(swap))).await,
        });
        // Without a known length, `join_all` would allocate for many futures, and yield even for one.
        join_all(changes.collect::<Vec<_>>()).await.into_iter().flatten().collect()
    }

    /// Reads permanent entries, which are Redis strings, with one script call.
    async fn get_strings(&self, keys: &[Key]) -> Vec<ReadResult> {
        let sent_at = BootClock.now();
        let request = self.get_request(keys);
        let answer = self.client.execute(request).await;
        match answer.and_then(|Answer { value, .. }| self.split_time(value, sent_at)) {
            Ok((server_time, values)) => {
                let results = keys.iter().zip(values).map(|(key, value)| {
                    self.parse_entry(key, value, server_time).map_err(|error| error.with_unknown(false))
                });
                results.collect()
            }
            Err(error) => vec![Err(error.with_unknown(false)); keys.len()],
        }
    }

    /// Builds the script call that reads permanent entries, and checks that none is still in layout 1.
    fn get_request(&self, keys: &[Key]) -> Request {
        let mut script_keys: Vec<_> = keys.iter().map(|key| self.client.names().key(key)).collect();
        let old_keys: Vec<_> = keys.iter().map(|key| self.client.names().layout_1_key(key)).collect();

        // Without arguments, the script takes the second half of its keys for those of layout 1.
        if !self.client.is_cluster() && old_keys.iter().all(Option::is_some) {
            script_keys.extend(old_keys.into_iter().flatten());
            return GET.call(&script_keys);
        }

        // Otherwise it takes one argument for each entry, which is empty if the entry has no old key.
        script_keys
            .extend(old_keys.iter().filter_map(|old_key| self.declared_old_key(old_key.as_ref())).cloned());
        let mut request = GET.call(&script_keys);
        for old_key in old_keys {
            request.arg(old_key.unwrap_or_default());
        }
        request
    }

    async fn list_entries(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<Listed, DriverError> {
        let keys = match selection {
            // A group has one Redis key, except for fence marks, which have one for each resource.
            Selection::Group(group) if collection != Collection::FenceMark => {
                vec![Key::new(collection, group, "")]
            }
            _ => self.keys(collection, selection).await?,
        };
        if collection.is_permanent() {
            Ok(self.list_strings(keys).await)
        } else {
            self.list_hashes(&keys).await
        }
    }

    /// Reads permanent entries, and leaves out those that do not exist.
    async fn list_strings(&self, keys: Vec<Key>) -> Listed {
        let results = self.get(&keys).await;
        keys.into_iter().zip(results).filter_map(|(key, result)| Some((key, result.transpose()?))).collect()
    }

    /// Checks with one command that none of these hashes exists, which is common: most leases of a large
    /// store have no candidates. Returns `false` if the command cannot be used.
    async fn are_all_hashes_absent(&self, groups: &[Key]) -> bool {
        if groups.len() <= 1 || !self.client.is_one_server() {
            return false;
        }
        let names: Vec<_> = groups.iter().map(|group| self.client.names().key(group)).collect();
        matches!(self.query(redis::cmd("EXISTS").arg(names)).await, Ok(0_u64))
    }

    /// Reads the expiring entries of `groups`.
    async fn list_hashes(&self, groups: &[Key]) -> Result<Listed, DriverError> {
        self.probe_shards_if_needed(groups).await?;
        loop {
            let chunk_size = self.entries_per_request();
            let chunks = join_all(groups.chunks(chunk_size).map(|groups| self.read_fields(groups))).await;
            // If the chunk size has fallen, the server has just turned out to have hash slots, or the connection
            // has been replaced. The read is then repeated.
            if chunk_size <= self.entries_per_request() || groups.len() == 1 {
                let listings = chunks.into_iter().collect::<Result<Vec<_>, _>>()?;
                return Ok(listings.into_iter().flatten().collect());
            }
        }
    }

    /// Reads the fields of hashes, in the order of their creation.
    async fn read_fields(&self, groups: &[Key]) -> Result<Listed, DriverError> {
        let sent_at = BootClock.now();
        let names: Vec<_> = groups.iter().map(|group| self.client.names().key(group)).collect();
        let answer = self.client.execute(LIST.call(&names)).await?;
        let (server_time, hashes) = self.split_time(answer.value, sent_at)?;

        let mut entries = Vec::new();
        for (group, fields) in groups.iter().zip(hashes) {
            entries.extend(self.parse_fields(group, fields, server_time)?);
        }
        Ok(in_order_of_creation(entries))
    }

    /// Parses the fields of one hash, and leaves out those that have expired.
    fn parse_fields(
        &self,
        group: &Key,
        fields: Value,
        server_time: ServerTime,
    ) -> Result<Vec<Field>, DriverError> {
        let Value::Array(fields) = fields else { return Err(StoreErrorKind::Other.into()) };
        let mut fields = fields.into_iter();
        let mut entries = Vec::new();
        while let (Some(Value::BulkString(item)), Some(value)) = (fields.next(), fields.next()) {
            let key = Key { item: String::from_utf8_lossy(&item).into(), ..group.clone() };
            if let Some(stored) = self.parse_entry(&key, value, server_time).transpose() {
                entries.push((key, stored));
            }
        }
        Ok(entries)
    }

    async fn get_field(&self, key: &Key) -> Found {
        let fields =
            self.read_fields(std::slice::from_ref(key)).await.map_err(|error| error.with_unknown(false))?;
        fields.into_iter().find(|(field_key, _)| field_key == key).map(|(_, entry)| entry).transpose()
    }

    async fn keys(&self, collection: Collection, selection: Selection<'_>) -> Result<Vec<Key>, DriverError> {
        let mut keys = Box::pin(self.all_keys(collection)).await?;
        keys.retain(|key| selection.covers(&key.group));
        Ok(keys)
    }

    /// Returns all keys of a collection: from its index if that is complete and readable, and otherwise by a
    /// scan.
    async fn all_keys(&self, collection: Collection) -> Result<Vec<Key>, DriverError> {
        self.client.probe_shards(None).await?;
        let names = self.client.names();
        if let Some(index) = names.index(collection)
            && !self.client.is_sharded()
        {
            match self.keys_from_index(collection, index).await {
                // Fall back to a scan: the server has turned out to have hash slots, or an ACL denies access
                // to the index.
                Err(error) if self.client.is_sharded() || *error.kind() == StoreErrorKind::Denied => {}
                keys => return keys,
            }
        }
        if self.client.is_sharded() {
            self.check_all_slots_served().await?;
        }
        let redis_keys = self.scan(&names.key_pattern(collection)).await?;
        Ok(redis_keys.iter().filter_map(|name| names.parse_key(name)).collect())
    }

    /// Returns the keys that an index lists. A scan would take long if the server has millions of other keys.
    async fn keys_from_index(
        &self,
        collection: Collection,
        IndexKeys { set, hash }: &IndexKeys,
    ) -> Result<Vec<Key>, DriverError> {
        // A server with hash slots has no index. To detect one, ask for two nonexistent keys in different
        // slots, which it refuses.
        self.query::<()>(redis::cmd("SUNION").arg([set, ":0"].concat()).arg([set, ":1"].concat())).await?;
        let mut names = match self.scan_each(redis::cmd("SSCAN").arg(set), "*").await {
            // One answer with all names keeps the server busy for longer, but needs no `SSCAN` permission.
            Err(error) if *error.kind() == StoreErrorKind::Denied => {
                self.query(redis::cmd("SUNION").arg(set)).await?
            }
            names => names?,
        };

        let extra_names: BTreeMap<String, String> = self.query(redis::cmd("HGETALL").arg(hash)).await?;
        names.extend(extra_names.into_keys());
        names.sort();
        names.dedup();
        Ok(names.iter().map(|name| Key::new(collection, name, "")).collect())
    }

    /// Fails if the address names one node of a Cluster as a plain server, because a scan would then miss
    /// keys. Such a node is recognized by redirecting some reads, which a proxy never does.
    async fn check_all_slots_served(&self) -> Result<(), DriverError> {
        if self.client.is_cluster() {
            return Ok(());
        }
        let keys = (0..SLOT_PROBES).map(|tag| self.client.names().tagged_name(&tag.to_string(), "probe"));
        let requests = keys.map(|key| self.client.execute(Request::from(redis::cmd("GET").arg(key))));
        join_all(requests).await.into_iter().try_for_each(|answer| answer.map(drop))
    }

    async fn query<T: FromRedisValue>(&self, request: impl Into<Request>) -> Result<T, DriverError> {
        T::from_redis_value(self.client.execute(request).await?.value).map_err(|error| failure(&error.into()))
    }

    /// Returns the keys that match a pattern, from all primaries.
    async fn scan(&self, pattern: &str) -> Result<Vec<String>, DriverError> {
        self.scan_each(&redis::cmd("SCAN"), pattern).await
    }

    /// Runs a cursor command, such as `SCAN` or `SSCAN`, to its end on each primary.
    async fn scan_each(&self, command: &Cmd, pattern: &str) -> Result<Vec<String>, DriverError> {
        let scans = self.client.connect_to_each().await?.into_iter().map(async |(_, connection)| {
            scan_server(connection?, command, pattern).await.map_err(|error| failure(&error))
        });
        let mut keys = Vec::new();
        for server_keys in join_all(scans).await {
            keys.extend(server_keys?);
        }
        // A scan may return a key twice.
        keys.sort();
        keys.dedup();
        Ok(keys)
    }
}

impl fmt::Debug for RedisDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisStore({})", self.address)
    }
}

impl Drop for RedisDriver {
    fn drop(&mut self) {
        self.client.close();
    }
}

impl Connect for RedisDriver {
    type Config = Config;

    const KIND: &'static str = "redis";

    fn parse(address: &str) -> Result<Config, StoreErrorKind> {
        Config::parse(address)
    }

    fn shown(config: &Config) -> String {
        config.address()
    }

    async fn connect(config: &Config) -> Result<Self, DriverError> {
        let mut driver = Self::open(config).await?;
        // The layout is asked for first, because a proxy may close the connection at `INFO` or `CONFIG`.
        let inspecting = diagnose::at_opening(&driver.client, &driver.address);
        let (is_migrated, mut recorded, (opening, takes_snapshots)) =
            Box::pin(join3(driver.check_layout(), driver.recorded_run(), inspecting)).await;
        driver.is_migrated = is_migrated?;
        driver.capabilities.durability = opening.durability;
        if let (Recorded::Absent, [run]) = (&recorded, &opening.runs[..]) {
            recorded = Box::pin(driver.record_first_run(run, takes_snapshots)).await;
        }
        driver.trust = Trust::new(opening, recorded);
        Ok(driver)
    }
}

impl Driver for RedisDriver {
    type Subscription = RedisSubscription;

    fn address(&self) -> &str {
        &self.address
    }

    fn name(&self, key: &Key) -> String {
        self.client.names().key(key)
    }

    fn limits(&self) -> Option<&Limits> {
        Some(&self.client.config().limits)
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.client.clock().time()
    }

    fn time_since_loss(&self) -> Option<Duration> {
        self.trust.time_since_loss()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        if let Err(error) = self.probe_shards_if_needed(keys).await {
            return vec![Err(error); keys.len()];
        }
        let had_slots = self.client.has_slots();
        let results = self.get_all(keys).await;
        if !results.iter().any(|result| self.may_succeed_alone(result, keys.len(), had_slots)) {
            return results;
        }

        let retries = keys.chunks(1).zip(results).map(async |(key, result)| {
            if self.may_succeed_alone(&result, keys.len(), had_slots) {
                self.get_all(key).await
            } else {
                vec![result]
            }
        });
        join_all(retries).await.into_iter().flatten().collect()
    }

    async fn used_until(&self, keys: &[Key]) -> Result<Vec<Option<u64>>, DriverError> {
        self.probe_shards_if_needed(keys).await?;
        let results =
            join_all(keys.chunks(self.entries_per_request()).map(|keys| self.get_strings(keys))).await;
        results.into_iter().flatten().map(|result| Ok(result?.map(|stored| stored.expires_at_ms))).collect()
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        let names = self.client.names();
        let request: Request = if self.client.is_one_server() || self.client.has_slots() {
            redis::cmd("GET").arg(names.attachment(key)).into()
        } else {
            // The attachment is on the server of its entry. A proxy may ignore hash tags, so the read is
            // routed by the entry's key.
            redis::cmd("EVAL")
                .arg(READ_SECOND_KEY)
                .arg(2)
                .arg(names.key(key))
                .arg(names.attachment(key))
                .into()
        };
        let answer = self.client.execute(request).await;
        let value = answer.map_err(|error| error.with_unknown(false))?.value;
        let bytes = Option::<Vec<u8>>::from_redis_value(value);
        Ok(bytes.map_err(|error| DriverError::refused(StoreErrorKind::Other).because(error))?.map(Into::into))
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        let renewals = || swaps.iter().filter(|swap| ChangeKind::of(swap) == ChangeKind::Extension);
        let doubt_after = renewals().filter_map(|swap| swap.ttl).min().map(renewal_patience);
        if self.needs_probe(renewals().map(|swap| &swap.key))
            && let Err(error) = Box::pin(self.client.probe_shards_for(renewals().count(), doubt_after)).await
        {
            return vec![Err(error); swaps.len()];
        }
        let had_slots = self.client.has_slots();
        let answers = self.swap_all(swaps).await;
        if !answers.iter().any(|answer| self.may_succeed_alone(answer, swaps.len(), had_slots)) {
            return answers;
        }

        let retries = swaps.chunks(1).zip(answers).map(async |(swap, answer)| {
            if self.may_succeed_alone(&answer, swaps.len(), had_slots) {
                self.swap_all(swap).await
            } else {
                vec![answer]
            }
        });
        join_all(retries).await.into_iter().flatten().collect()
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.list_entries(collection, selection).await.map_err(|error| error.with_unknown(false))
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        pages_by_keys(self.keys(collection, Selection::Prefix(prefix)), move |keys| async move {
            Ok(self.list_strings(keys).await)
        })
    }

    async fn list_groups(
        &self,
        collection: Collection,
        groups: &[&str],
    ) -> Result<Option<Listed>, DriverError> {
        let keys: Vec<_> = groups.iter().map(|group| Key::new(collection, group, "")).collect();
        self.probe_shards_if_needed(&keys).await?;
        if self.are_all_hashes_absent(&keys).await {
            Ok(Some(Vec::new()))
        } else {
            self.list_hashes(&keys).await.map(Some)
        }
    }

    fn can_wake(&self) -> bool {
        self.may_publish.load(Ordering::Relaxed)
    }

    async fn head(&self, group: &str, nodes: usize) -> Result<Head, DriverError> {
        self.read_head(group, nodes).await.map_err(|error| error.with_unknown(false))
    }

    async fn delete_and_wake(&self, leavers: &[(Key, usize)]) -> Result<(), DriverError> {
        self.remove_leavers(leavers).await
    }

    async fn subscribe(&self) -> Result<RedisSubscription, DriverError> {
        RedisSubscription::open(&self.client, self.session.id(), self.may_publish.clone()).await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        let mut findings = diagnose::findings(&self.client, &self.address).await?;
        findings.extend(self.diagnose_layout().await);
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        Ok(findings)
    }
}

/// Sorts fields by their origin, which is the time of their creation. Unreadable ones have none, and sort first.
fn in_order_of_creation(mut fields: Vec<Field>) -> Listed {
    fn origin((_, stored): &Field) -> Option<&str> {
        stored.as_ref().ok().map(|stored| stored.origin.as_str())
    }
    fields.sort_by(|a, b| origin(a).cmp(&origin(b)));
    fields.into_iter().map(|(key, stored)| (key, stored.map(|stored| stored.entry))).collect()
}

/// Whether one script can make both changes: extensions with the same ttl, or expiring entries of one group.
fn may_share_script(a: &Swap, b: &Swap) -> bool {
    match (ChangeKind::of(a), ChangeKind::of(b)) {
        (ChangeKind::Extension, ChangeKind::Extension) => a.ttl == b.ttl,
        (ChangeKind::Field, ChangeKind::Field) => {
            (a.key.collection, &a.key.group, a.confirmed) == (b.key.collection, &b.key.group, b.confirmed)
        }
        _ => false,
    }
}

/// Runs a cursor command to its end on one server. Skips names that are not UTF-8.
async fn scan_server(
    mut connection: Connection,
    command: &Cmd,
    pattern: &str,
) -> Result<Vec<String>, RedisError> {
    let mut keys = Vec::new();
    let mut cursor = 0_u64;
    loop {
        let mut step = command.clone();
        step.arg(cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(SCAN_COUNT);
        let answer = connection.execute(&(&mut step).into()).await?;
        let (next, page) = <(u64, Vec<Vec<u8>>)>::from_redis_value(answer)?;
        keys.extend(page.into_iter().filter_map(|key| String::from_utf8(key).ok()));
        if next == 0 {
            return Ok(keys);
        }
        cursor = next;
    }
}
