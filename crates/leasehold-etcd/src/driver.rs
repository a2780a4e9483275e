//! Entries in etcd. Each change is one transaction. An entry expires with its etcd lease, which the cluster ends.

use crate::{
    config::{Config, MIN_TTL},
    diagnose,
    error::Failure,
    keys::{Keys, Part},
    leases::Leases,
    link::Link,
    rpc::{Compare, KeyValue, Operation, Range, RangeResponse, Txn, TxnResponse},
    stored,
    subscription::EtcdSubscription,
};
use futures_util::{StreamExt, stream};
use leasehold_core::{
    BootClock, Capabilities, Clock, Durability, Finding, Reach, StoreErrorKind,
    driver::{
        Attachment, Collection, Condition, Connect, Driver, DriverError, Entry, Found, Key, Listed, Liveness,
        PAGE, Pages, Selection, Swap, Swapped, Version, Write, link::Limits, pages_by_cursor,
    },
};
use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

/// How many requests of one call are in progress at once.
const AT_ONCE: usize = 128;

/// Entries in an etcd cluster.
pub struct EtcdDriver {
    link: Arc<Link>,
    keys: Keys,
    leases: Leases,
    config: Config,
    address: String,
    capabilities: Capabilities,
}

/// The transaction was carried out, or the entry did not match and is returned.
type Transacted = Result<(), Option<Entry>>;

impl EtcdDriver {
    async fn read(&self, key: &Key) -> Found {
        let answer = self.link.call(self.keys.entry(key)).await.map_err(unread)?;
        self.found(key, &answer.kvs).await
    }

    /// An entry, by its keys.
    async fn found(&self, key: &Key, kvs: &[KeyValue]) -> Found {
        let part = |path: String| kvs.iter().find(|kv| kv.key == path.as_bytes());
        let Some(value) = part(self.keys.value(key)) else { return Ok(None) };
        let entry = stored::read(&value.key, &value.value)?;
        if !key.collection.is_permanent() {
            return Ok(Some(entry));
        }
        let liveness = match part(self.keys.time(key)) {
            None => Liveness::Expired,
            Some(time) if time.lease == 0 => {
                let path = String::from_utf8_lossy(&time.key);
                return Err(DriverError::corrupt(
                    path,
                    "it has no etcd lease, so leasehold did not write it",
                ));
            }
            Some(time) => self.leases.left(time.lease).await.map_err(unread)?,
        };
        Ok(Some(Entry { liveness, ..entry }))
    }

    async fn swap(&self, swap: &Swap) -> Result<Swapped, DriverError> {
        let left = self.leases.left_by(swap);
        let swapped = self.change(swap).await?;
        if let (Some(lease), Swapped::Done(_)) = (left, &swapped) {
            self.leases.revoke_now(lease).await;
        }
        Ok(swapped)
    }

    async fn change(&self, swap: &Swap) -> Result<Swapped, DriverError> {
        match (&swap.write, &swap.condition, swap.ttl) {
            (Write::Put(text), ..) => self.put(swap, text).await,
            (Write::Delete, ..) => self.delete(&swap.key, &swap.condition).await,
            (Write::Extend, Condition::Unchanged { version, .. }, Some(ttl)) => {
                self.extend(&swap.key, version, ttl).await
            }
            // The caller has stopped waiting.
            (Write::Extend, ..) => Err(StoreErrorKind::Other.into()),
        }
    }

    async fn put(&self, swap: &Swap, text: &str) -> Result<Swapped, DriverError> {
        let key = &swap.key;
        let when = self.keys.compares(key, &swap.condition);
        // Creating an etcd lease is a write of the whole cluster. If the time is already over, do not create one.
        let is_free = matches!(swap.condition, Condition::Absent | Condition::Unchanged { live: false, .. });
        if is_free
            && swap.ttl.is_some()
            && key.collection != Collection::Message
            && let Err(entry) = self.transact(key, when.clone(), Vec::new()).await.map_err(unchanged)?
        {
            return Ok(Swapped::Conflict(entry));
        }
        let version = stored::write(text, swap.ttl);
        let mut lives = swap.ttl;
        loop {
            let asked = BootClock.now();
            let (lease, is_new) = match lives {
                Some(ttl) => self.leases.lend(key, ttl).await.map_err(unread)?,
                None => (0, false),
            };
            let answer =
                self.link.call(self.txn(key, when.clone(), self.written(swap, &version, lease))).await;
            // The etcd lease was known, but has ended since, because it was revoked or a backup was restored.
            if !is_new && answer.as_ref().is_err_and(Failure::is_of_the_lease) {
                self.leases.forget(key);
                continue;
            }
            // A short one, as for a reservation, has ended before a slow server got the write.
            if lives == swap.ttl && answer.as_ref().is_err_and(Failure::is_of_the_lease) {
                // Bounded, because this host may have been suspended in between.
                let took = BootClock.now().since(asked).min(self.link.limits().request());
                lives = lives.map(|ttl| ttl + took);
                continue;
            }
            return Ok(match (self.transacted(key, answer?).await?, lives) {
                (Ok(()), Some(ttl)) if is_new => {
                    self.leases.remember(key, lease, ttl);
                    Swapped::Done(version)
                }
                (Ok(()), _) => Swapped::Done(version),
                (Err(entry), _) => {
                    if is_new {
                        self.leases.revoke(lease);
                    }
                    Swapped::Conflict(entry)
                }
            });
        }
    }

    fn written(&self, swap: &Swap, version: &str, lease: i64) -> Vec<Operation> {
        let (key, is_permanent) = (&swap.key, swap.key.collection.is_permanent());
        let attached = if is_permanent { 0 } else { lease };
        let mut then = vec![Operation::put(self.keys.value(key), version, attached)];
        match (is_permanent, lease) {
            (true, 0) => then.push(Operation::delete(self.keys.time(key))),
            (true, lease) => then.push(Operation::put(self.keys.time(key), "", lease)),
            (false, _) => {}
        }
        match &swap.attachment {
            Attachment::Keep => {}
            Attachment::Put(bytes) => {
                then.push(Operation::put(self.keys.attachment(key), &**bytes, attached));
            }
            Attachment::Delete => then.push(Operation::delete(self.keys.attachment(key))),
        }
        then
    }

    async fn delete(&self, key: &Key, condition: &Condition) -> Result<Swapped, DriverError> {
        let paths = [self.keys.value(key), self.keys.time(key), self.keys.attachment(key)];
        let then = paths.map(Operation::delete).into();
        Ok(match self.transact(key, self.keys.compares(key, condition), then).await? {
            Ok(()) => Swapped::Done("".into()),
            Err(entry) => Swapped::Conflict(entry),
        })
    }

    /// Keeps the etcd lease alive first, then checks that the entry still uses it, because the etcd lease outlives a
    /// claim that was forced to end. This writes nothing.
    async fn extend(&self, key: &Key, version: &Version, ttl: Duration) -> Result<Swapped, DriverError> {
        let timed = self.keys.timed(key);
        let is_same = Compare::has_value(self.keys.value(key), version);
        if let Some(lease) = self.leases.extend(key, ttl).await? {
            let when = vec![is_same.clone(), Compare::has_lease(timed.clone(), lease)];
            match self.transact(key, when, Vec::new()).await? {
                Ok(()) => return Ok(Swapped::Done(version.clone())),
                // Another process extended the entry, with an etcd lease of its own.
                Err(Some(entry)) if entry.version == *version && entry.liveness.is_live() => {}
                Err(entry) => return Ok(Swapped::Conflict(entry)),
            }
        }
        let lease = self.leases.grant(ttl).await?;
        let value = if key.collection.is_permanent() { "" } else { &**version };
        let then = vec![Operation::put(timed.clone(), value, lease)];
        Ok(match self.transact(key, vec![is_same, Compare::exists(timed, true)], then).await? {
            Ok(()) => {
                self.leases.remember(key, lease, ttl);
                Swapped::Done(version.clone())
            }
            Err(entry) => {
                self.leases.revoke(lease);
                Swapped::Conflict(entry)
            }
        })
    }

    async fn transact(
        &self,
        key: &Key,
        when: Vec<Compare>,
        then: Vec<Operation>,
    ) -> Result<Transacted, DriverError> {
        let answer = self.link.call(self.txn(key, when, then)).await?;
        self.transacted(key, answer).await
    }

    /// Returns the entry if the comparisons fail. This also makes sure that the answer is not from a member that is cut
    /// off from the others, which can answer a transaction that reads nothing.
    fn txn(&self, key: &Key, compare: Vec<Compare>, success: Vec<Operation>) -> Txn {
        Txn { compare, success, failure: vec![Operation::range(self.keys.entry(key))] }
    }

    async fn transacted(&self, key: &Key, answer: TxnResponse) -> Result<Transacted, DriverError> {
        if answer.succeeded {
            return Ok(Ok(()));
        }
        let range = answer.responses.into_iter().next().and_then(|response| response.range);
        self.found(key, &range.unwrap_or_default().kvs).await.map(Err)
    }

    /// Reads entries by their keys. Asks for the remaining time if it matters.
    async fn listed(&self, kvs: Vec<KeyValue>) -> Listed {
        let mut folders: HashMap<Key, Vec<KeyValue>> = HashMap::new();
        for kv in kvs {
            if let Some((key, _)) = self.keys.read(&kv.key) {
                folders.entry(key).or_default().push(kv);
            }
        }
        let created = |kvs: &[KeyValue]| kvs.iter().map(|kv| kv.create_revision).min();
        let mut folders: Vec<_> = folders.into_iter().collect();
        folders.sort_by_key(|(_, kvs)| created(kvs));
        let found = together(folders.iter().map(|(key, kvs)| self.found(key, kvs)).collect()).await;
        let keys = folders.into_iter().map(|(key, _)| key);
        keys.zip(found).filter_map(|(key, found)| Some((key, found.transpose()?))).collect()
    }
}

/// Runs several requests at once, and returns the answers in order.
async fn together<T>(requests: Vec<impl Future<Output = T>>) -> Vec<T> {
    stream::iter(requests).buffered(AT_ONCE).collect().await
}

/// A request that changes no entry has failed.
fn unread(failure: Failure) -> DriverError {
    unchanged(failure.into())
}

fn unchanged(error: DriverError) -> DriverError {
    error.with_unknown(false)
}

impl fmt::Debug for EtcdDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EtcdStore({})", self.address)
    }
}

impl Driver for EtcdDriver {
    type Subscription = EtcdSubscription;

    fn address(&self) -> &str {
        &self.address
    }

    fn limits(&self) -> Option<&Limits> {
        Some(self.link.limits())
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    /// etcd does not report its time.
    fn time(&self) -> Option<u64> {
        None
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        together(keys.iter().map(|key| self.read(key)).collect()).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        let answer = self.link.call(self.keys.attached(key)).await.map_err(unread)?;
        Ok(answer.kvs.into_iter().next().map(|kv| kv.value.into()))
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        together(swaps.iter().map(|swap| self.swap(swap)).collect()).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        let answer = self.link.call(self.keys.selected(collection, selection)).await.map_err(unread)?;
        Ok(self.listed(answer.kvs).await)
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        // A held lease has two keys.
        let first =
            Range { limit: 2 * PAGE as i64, ..self.keys.selected(collection, Selection::Prefix(prefix)) };
        pages_by_cursor(first, move |range| async move {
            let RangeResponse { mut kvs, more } = self.link.call(range.clone()).await.map_err(unread)?;
            let mut next = None;
            if more {
                // The value is the last key of an entry, so no entry is cut in two.
                let last =
                    kvs.iter().rposition(|kv| matches!(self.keys.read(&kv.key), Some((_, Part::Value))));
                let last = last.ok_or_else(|| {
                    DriverError::corrupt(&*range.key, "thousands of foreign keys follow it")
                })?;
                kvs.truncate(last + 1);
                next = Some(Range { key: format!("{}\0", String::from_utf8_lossy(&kvs[last].key)), ..range });
            }
            Ok((self.listed(kvs).await, next))
        })
    }

    async fn subscribe(&self) -> Result<EtcdSubscription, DriverError> {
        Ok(EtcdSubscription::new(self.link.clone(), self.keys.clone()))
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        diagnose::all(&self.link, &self.config).await.map_err(unread)
    }
}

impl Connect for EtcdDriver {
    type Config = Config;

    const KIND: &'static str = "etcd";

    fn parse(address: &str) -> Result<Config, StoreErrorKind> {
        Config::parse(address)
    }

    fn shown(config: &Config) -> String {
        config.address()
    }

    async fn connect(config: &Config) -> Result<Self, DriverError> {
        let (link, keys) = (Arc::new(Link::new(config)?), Keys::new(config.prefix.clone()));
        // Checks that the user may read there, and that the cluster has a leader.
        link.call(keys.any()).await.map_err(unread)?;
        diagnose::warn(link.clone(), config);
        let mut capabilities = Capabilities::new("etcd", Reach::Network, Durability::PowerLoss);
        capabilities.min_ttl = MIN_TTL;
        let leases = Leases::new(link.clone());
        let driver =
            Self { link, keys, leases, config: config.clone(), address: config.address(), capabilities };
        leasehold_core::driver::check_layout(driver).await
    }
}
