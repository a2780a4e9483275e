//! Implements [`Driver`] on etcd. Each put or delete is one transaction, and an entry expires when the
//! cluster ends its etcd lease.
//!
//! An *entry* is a versioned value with a ttl, stored under [several keys](crate::keys). A *swap* is a
//! conditional write of one entry, and a *claim* is an entry that records who holds a lock. A write first
//! gets an etcd lease from [`Leases`], and then attaches the entry to it. An etcd lease from before a raft
//! election [may be revoked early](crate::epoch), so after an election its entry moves to a new one.
//!
//! A *permanent* entry, such as a claim, keeps its value after it has expired: only its *time key* is
//! attached to the etcd lease. An *attachment* is a blob that is stored with an entry, such as the note that
//! a holder leaves for the next one. A *spare* is an unused etcd lease that is kept for reuse.

use crate::{
    config::{Config, MIN_TTL},
    diagnose, entry,
    error::Failure,
    keys::{Keys, Part},
    leases::{Grant, Leases, Source, WriteId},
    link::Link,
    prefetch::Prefetch,
    rpc::{Compare, KeyValue, LeaseRevoke, NO_LEASE, Operation, Range, RangeResponse, Txn, TxnResponse},
    subscription::EtcdSubscription,
};
use futures_util::{
    FutureExt, StreamExt, TryFutureExt,
    future::{join, try_join},
    stream,
};
use leasehold_core::{
    BootClock, Capabilities, Clock, Durability, Finding, Reach, StoreErrorKind,
    driver::{
        Attachment, Collection, Condition, Connect, Driver, DriverError, Entry, Found, Key, Listed, Liveness,
        Pages, Selection, Swap, Swapped, Version, Write, pages_by_cursor, renewal_patience,
    },
    internal::{
        link::{Limits, is_renewal},
        page_size,
    },
};
use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// How many requests of one call are in progress at once.
const MAX_CONCURRENT_REQUESTS: usize = 128;

/// A [`Driver`] that stores entries in an etcd cluster.
///
/// Use it through [`EtcdStore`](crate::EtcdStore).
pub struct EtcdDriver {
    link: Arc<Link>,
    keys: Keys,
    leases: Arc<Leases>,
    prefetch: Prefetch,
    config: Config,
    address: String,
    capabilities: Capabilities,
    /// Whether all members are known to survive a read-only transaction that is cancelled.
    may_batch_reads: Arc<AtomicBool>,
}

/// The result of the requests that precede the transaction of a put.
enum Preparation {
    /// No request was needed.
    Skipped,
    /// The etcd lease for the first attempt.
    Lease(Grant, Source),
    /// The condition of the swap does not hold. Contains the entry as it was read, if it exists.
    Conflict(Option<Entry>),
}

/// What one attempt of a put was sent with.
#[derive(Clone, Copy)]
struct Attempt {
    lease: Grant,
    source: Source,
    /// The ttl of `lease`; `None` for a release, which needs no etcd lease.
    lease_ttl: Option<Duration>,
    /// The result of [`Leases::begin_write`].
    write: Option<WriteId>,
}

impl EtcdDriver {
    async fn read(&self, key: &Key) -> Found {
        self.resolve_entry(key, &self.range(key).await?).await
    }

    /// Reads the keys of an entry linearizably. This is not a transaction, because before 3.4.20 and 3.5.7 a
    /// full server refuses even read-only transactions.
    async fn range(&self, key: &Key) -> Result<Vec<KeyValue>, DriverError> {
        Ok(self.link.call(self.keys.entry(key)).await.map_err(no_effect_error)?.kvs)
    }

    /// Returns the etcd lease of an entry, if it is live and has this version.
    fn lease_of(&self, key: &Key, version: &Version, kvs: &[KeyValue]) -> Option<i64> {
        find_key(kvs, &self.keys.value(key)).filter(|value| value.value == version.as_bytes())?;
        find_key(kvs, &self.keys.lease_key(key)).map(|kv| kv.lease)
    }

    /// Builds an entry from its keys. If their etcd lease has ended, they are read again, because another
    /// holder of a shared lock may have moved the entry to a new etcd lease in the meantime.
    async fn resolve_entry(&self, key: &Key, kvs: &[KeyValue]) -> Found {
        let lease_in = |kvs: &[KeyValue]| find_key(kvs, &self.keys.time(key)).map(|time| time.lease);
        let mut lease = lease_in(kvs);
        let mut entry = self.parse_with_liveness(key, kvs).await?;
        while lease.is_some() && entry.as_ref().is_some_and(|entry| !entry.liveness.is_live()) {
            let kvs = self.range(key).await?;
            if lease_in(&kvs) == lease {
                break;
            }
            lease = lease_in(&kvs);
            entry = self.parse_with_liveness(key, &kvs).await?;
        }
        Ok(entry)
    }

    /// Parses an entry from its keys. For a permanent entry, also asks how long its etcd lease has left.
    async fn parse_with_liveness(&self, key: &Key, kvs: &[KeyValue]) -> Found {
        let Some(value) = find_key(kvs, &self.keys.value(key)) else { return Ok(None) };
        let entry = entry::read(&value.key, &value.value)?;
        if !key.collection.is_permanent() {
            return Ok(Some(entry));
        }
        let liveness = match find_key(kvs, &self.keys.time(key)) {
            None => Liveness::Expired,
            Some(time) if time.lease == NO_LEASE => {
                let path = String::from_utf8_lossy(&time.key);
                return Err(DriverError::corrupt(
                    path,
                    "it has no etcd lease, so leasehold did not write it",
                ));
            }
            Some(time) => self.leases.time_to_live(time.lease).await.map_err(no_effect_error)?,
        };
        Ok(Some(Entry { liveness, ..entry }))
    }

    /// Applies one swap, and revokes any long-lived etcd lease that it frees. If the cluster is over its
    /// space quota, falls back to [`Self::change_when_full`].
    async fn swap(&self, swap: &Swap) -> Result<Swapped, DriverError> {
        let unused_lease = self.leases.take_unused(swap);
        let swapped = match self.change(swap).await {
            Err(error) if *error.kind() == StoreErrorKind::Full => {
                self.change_when_full(swap, unused_lease, error).await?
            }
            swapped => swapped?,
        };
        if let (Some(lease), Swapped::Done(_)) = (unused_lease, &swapped) {
            self.leases.revoke_now(lease).await;
        }
        Ok(swapped)
    }

    /// Carries out the put, delete or extension that a swap asks for.
    async fn change(&self, swap: &Swap) -> Result<Swapped, DriverError> {
        match (&swap.write, &swap.condition, swap.ttl) {
            (Write::Put(text), ..) => self.put(swap, text).await,
            (Write::Delete, ..) => self.delete(swap).await,
            (Write::Extend, Condition::Unchanged { version, .. }, Some(ttl)) => {
                self.extend(&swap.key, version, ttl).await
            }
            // The store extends only a known version, and always with a ttl.
            (Write::Extend, ..) => Err(StoreErrorKind::Other.into()),
        }
    }

    /// Writes the value of an entry. Retries with another etcd lease if the chosen one is no longer usable.
    async fn put(&self, swap: &Swap, text: &str) -> Result<Swapped, DriverError> {
        let key = &swap.key;
        let started_at = BootClock.now();
        let mut prepared = match self.prepare_put(swap).await? {
            Preparation::Skipped => None,
            Preparation::Lease(lease, source) => Some((lease, source)),
            Preparation::Conflict(entry) => return Ok(Swapped::Conflict(entry)),
        };
        // The whole encoded value serves as the version.
        let version = entry::write(text, swap.ttl);
        let mut lease_ttl = swap.ttl;
        loop {
            let (lease, source) = match (prepared.take(), lease_ttl) {
                (Some(lease), _) => lease,
                (None, Some(ttl)) => self.leases.lease_for(key, ttl).await.map_err(no_effect_error)?,
                // A release has no ttl, and needs no etcd lease.
                (None, None) => (Grant::default(), Source::Unowned),
            };
            let write = self.leases.begin_write(key);
            if source == Source::Cached && write.is_none_or(|write| write.lease != lease.id) {
                // A release has made a spare of the etcd lease in the meantime, so another entry may use it.
                continue;
            }
            let answer = self.transact(swap, self.write_operations(swap, &version, lease.id)).await;
            let is_lease_gone = answer.as_ref().is_err_and(Failure::is_lease_not_found);
            // A reused etcd lease was revoked, or lost in the restore of a backup. Retry with another one.
            if is_lease_gone && source != Source::New {
                self.leases.forget(key);
                continue;
            }
            // A new but short etcd lease has expired before a slow server got the write. Retry once, with a
            // ttl that is longer by the time that this attempt took.
            if is_lease_gone && lease_ttl == swap.ttl {
                // Bounded, because this host may have been suspended in between.
                let elapsed = BootClock.now().since(started_at).min(self.link.limits().request());
                lease_ttl = lease_ttl.map(|ttl| ttl + elapsed);
                continue;
            }
            let swapped = self.outcome(swap, version, answer).await?;
            self.update_lease_cache(swap, &swapped, Attempt { lease, source, lease_ttl, write });
            // After an election, the former leader may revoke the etcd lease early, so move the entry to a
            // new one. Messages are exempt: only leases that receive keep-alives are at risk, and theirs
            // never do.
            if let (Swapped::Done(version), Some(ttl)) = (&swapped, lease_ttl)
                && key.collection != Collection::Message
                && !self.leases.is_current(lease)
            {
                return Box::pin(self.confirm_after_election(key, version, ttl)).await;
            }
            return Ok(swapped);
        }
    }

    /// Gets the etcd lease for a put that claims a free entry, or that renews one.
    async fn prepare_put(&self, swap: &Swap) -> Result<Preparation, DriverError> {
        let Some(ttl) = swap.ttl else { return Ok(Preparation::Skipped) };
        let is_free = matches!(swap.condition, Condition::Absent | Condition::Unchanged { live: false, .. });
        // Both futures are boxed, so that those of other writes do not reserve space for their requests.
        if is_free && swap.key.collection != Collection::Message {
            Box::pin(self.prepare_claim(swap, ttl)).await
        } else if is_renewal() {
            let (lease, source) =
                Box::pin(self.lease_for_renewal(&swap.key, ttl)).await.map_err(no_effect_error)?;
            Ok(Preparation::Lease(lease, source))
        } else {
            Ok(Preparation::Skipped)
        }
    }

    /// Records which etcd lease an entry uses after a put, and gives up the one that it does not need.
    fn update_lease_cache(&self, swap: &Swap, swapped: &Swapped, attempt: Attempt) {
        let Attempt { lease, source, lease_ttl, write } = attempt;
        let is_done = matches!(swapped, Swapped::Done(_));
        if matches!(source, Source::Spare | Source::New)
            && let Some(ttl) = lease_ttl
        {
            if is_done {
                self.leases.remember(&swap.key, lease, ttl);
            } else {
                self.leases.give_back(lease, source, ttl);
            }
        }
        let is_release = swap.ttl.is_none();
        if is_done
            && is_release
            && let Some(write) = write
        {
            self.leases.on_released(&swap.key, write);
        }
    }

    /// Returns an etcd lease as [`Leases::lease_for`] does, but [prefetches](crate::prefetch) it on a slow
    /// cluster.
    async fn lease_for_renewal(&self, key: &Key, ttl: Duration) -> Result<(Grant, Source), Failure> {
        let started_at = BootClock.now();
        tokio::select! {
            biased;
            lease = self.prefetch.wait(ttl) => {
                self.prefetch.request(ttl);
                Ok((lease, Source::Unowned))
            }
            lease = self.leases.lease_for(key, ttl) => {
                if lease.is_ok() && BootClock.now().since(started_at) > renewal_patience(ttl) {
                    self.prefetch.request(ttl);
                }
                lease
            }
        }
    }

    /// Moves an entry to a new etcd lease, because the cluster elected a leader while it was written. The
    /// write counts only if this succeeds.
    async fn confirm_after_election(
        &self,
        key: &Key,
        version: &Version,
        ttl: Duration,
    ) -> Result<Swapped, DriverError> {
        match self.extend(key, version, ttl).await {
            Ok(Swapped::Conflict(_)) => Err(DriverError::unknown(StoreErrorKind::Unreachable)
                .because("the cluster has elected a leader during the request")),
            moved => moved.map_err(|error| error.with_unknown(true)),
        }
    }

    /// Checks that an entry is still free, and gets an etcd lease for it.
    ///
    /// Granting an etcd lease is a replicated write, so it normally waits until the read has confirmed that
    /// the entry is free. If the caller has seen a release, the claim is likely to succeed, so the two
    /// requests run concurrently.
    async fn prepare_claim(&self, swap: &Swap, ttl: Duration) -> Result<Preparation, DriverError> {
        let key = &swap.key;
        let is_released =
            matches!(&swap.condition, Condition::Unchanged { version, .. } if entry::is_released(version));
        let early_lease = async {
            if is_released && !self.leases.may_be_attached(key) {
                Some(self.leases.lease_for(key, ttl).await)
            } else {
                None
            }
        };
        let (found, early_lease) = join(self.read(key), early_lease).await;
        if !found.as_ref().is_ok_and(|entry| swap.condition.holds(entry.as_ref())) {
            if let Some(Ok((lease, source))) = early_lease {
                self.leases.give_back(lease, source, ttl);
            }
            return found.map(Preparation::Conflict);
        }
        let lease = match early_lease {
            Some(lease) => lease,
            None => self.leases.lease_for(key, ttl).await,
        };
        lease.map(|(grant, source)| Preparation::Lease(grant, source)).map_err(no_effect_error)
    }

    /// Returns the operations that write an entry and its attachment. A permanent entry must outlive its
    /// etcd lease, so only its time key is attached to that lease.
    fn write_operations(&self, swap: &Swap, version: &str, lease: i64) -> Vec<Operation> {
        let key = &swap.key;
        let is_permanent = swap.key.collection.is_permanent();
        let value_lease = if is_permanent { NO_LEASE } else { lease };
        let mut operations = vec![Operation::put(self.keys.value(key), version, value_lease)];
        if is_permanent {
            operations.push(match lease {
                NO_LEASE => Operation::delete(self.keys.time(key)),
                _ => Operation::put(self.keys.time(key), "", lease),
            });
        }
        match &swap.attachment {
            Attachment::Keep => {}
            Attachment::Put(bytes) => {
                operations.push(Operation::put(self.keys.attachment(key), &**bytes, value_lease));
            }
            Attachment::Delete => operations.push(Operation::delete(self.keys.attachment(key))),
        }
        operations
    }

    async fn delete(&self, swap: &Swap) -> Result<Swapped, DriverError> {
        let key = &swap.key;
        let paths = [self.keys.value(key), self.keys.time(key), self.keys.attachment(key)];
        let lease = match key.collection {
            Collection::Candidate => self.leases.take_for_withdrawal(key),
            _ => None,
        };
        let answer = self.transact(swap, paths.map(Operation::delete).into()).await;
        if let Some(lease) = lease
            && answer.as_ref().is_ok_and(|answer| answer.succeeded)
        {
            self.leases.add_spare(lease);
        }
        self.outcome(swap, "".into(), answer).await
    }

    /// Extends the lifetime of an entry.
    ///
    /// Sends a keep-alive, and then checks that the entry is still attached to that etcd lease. The check is
    /// needed because a forced release leaves the etcd lease alive.
    ///
    /// Nothing is written unless the entry must move to a new etcd lease, which happens if:
    /// * the cluster has held an election,
    /// * the ttl has changed, or
    /// * another process has extended the entry.
    async fn extend(&self, key: &Key, version: &Version, ttl: Duration) -> Result<Swapped, DriverError> {
        let mut extended_lease = self.leases.extend(key, ttl).await?;
        // A raft election has used up much of the holder's time, so the entry is moved without reading it
        // first.
        if let Some(outdated) = self.leases.outdated(key) {
            let has_moved = self.move_to_new_lease(key, version, outdated, ttl).await?;
            if has_moved {
                return Ok(Swapped::Done(version.clone()));
            }
            extended_lease = self.leases.extend(key, ttl).await?;
        }
        // Each further iteration means that another request has changed or moved the entry.
        loop {
            let kvs = self.range(key).await.map_err(|error| error.with_unknown(extended_lease.is_some()))?;
            let Some(attached_id) = self.lease_of(key, version, &kvs) else {
                return self.resolve_entry(key, &kvs).await.map(Swapped::Conflict);
            };
            let is_extended =
                extended_lease.is_some_and(|lease| lease.id == attached_id && self.leases.is_current(lease));
            if is_extended {
                return Ok(Swapped::Done(version.clone()));
            }
            let has_moved = self.move_to_new_lease(key, version, attached_id, ttl).await?;
            if has_moved {
                return Ok(Swapped::Done(version.clone()));
            }
            extended_lease = self.leases.extend(key, ttl).await?;
        }
    }

    /// Attaches the entry to a new etcd lease if it still has this version and the etcd lease `from`, and
    /// returns whether it did. Without the second condition, a late request would attach an older etcd lease,
    /// and shorten a later renewal.
    ///
    /// `from` is [retired](Leases::retire) even if the move fails.
    async fn move_to_new_lease(
        &self,
        key: &Key,
        version: &Version,
        from: i64,
        ttl: Duration,
    ) -> Result<bool, DriverError> {
        self.leases.retire(from, ttl);
        let lease = self.leases.grant(ttl).await.map_err(no_effect_error)?;
        let value = if key.collection.is_permanent() { "" } else { &**version };
        let mut compare =
            self.keys.compares(key, &Condition::Unchanged { version: version.clone(), live: true });
        compare.push(Compare::has_lease(self.keys.lease_key(key), from));
        let success = vec![Operation::put(self.keys.lease_key(key), value, lease.id)];
        let answer = self.link.call(Txn { compare, success, failure: Vec::new() }).await?;
        if answer.succeeded {
            self.leases.remember(key, lease, ttl);
        } else {
            self.leases.revoke(lease.id);
        }
        Ok(answer.succeeded)
    }

    /// Applies as much of a change as a full cluster allows: keeps a live entry's etcd lease alive, or ends
    /// it. Returns the original error, `full`, if that is not enough. `unused_lease` comes from
    /// [`Leases::take_unused`].
    async fn change_when_full(
        &self,
        swap: &Swap,
        unused_lease: Option<i64>,
        full: DriverError,
    ) -> Result<Swapped, DriverError> {
        let (key, Condition::Unchanged { version, live: true }) = (&swap.key, &swap.condition) else {
            return Err(full);
        };
        let read_lease_id =
            async || Ok::<_, DriverError>(self.lease_of(key, version, &self.range(key).await?));
        let Ok(Some(lease)) = read_lease_id().await else { return Err(full) };
        let is_done = match (&swap.write, swap.ttl, &swap.attachment) {
            // A full cluster cannot move the entry to a new etcd lease, so keep the old one alive, even after
            // an election. Giving the entry up instead would stop all work at each election.
            (Write::Extend, Some(ttl), _) => {
                self.leases.keep_alive(lease, ttl).await?
                    && read_lease_id().await.map_err(|error| error.with_unknown(true))? == Some(lease)
            }
            // End the entry by deleting only the key that has its etcd lease. The value of a claim stays, so
            // it looks expired instead of released. A change for which that is not enough fails.
            (Write::Put(_), None, Attachment::Keep | Attachment::Delete) | (Write::Delete, ..) => {
                let keeps_attachment =
                    swap.attachment == Attachment::Keep && self.attachment(key).await?.is_some();
                let deletes_permanent = swap.write == Write::Delete && key.collection.is_permanent();
                if keeps_attachment || deletes_permanent {
                    return Err(full);
                }
                match self.transact(swap, vec![Operation::delete(self.keys.lease_key(key))]).await {
                    Ok(answer) => answer.succeeded,
                    // An old server refuses every transaction while it is full, so revoke the etcd lease.
                    Err(failure) if failure.is_full() && unused_lease == Some(lease) => {
                        self.link.call(LeaseRevoke { id: lease }).await.map(|()| true)?
                    }
                    Err(failure) if failure.is_full() => self.leases.revoke_if_cached(key, lease).await?,
                    Err(failure) => return Err(failure.into()),
                }
            }
            _ => false,
        };
        if is_done { Ok(Swapped::Done(version.clone())) } else { Err(full) }
    }

    /// Carries out the operations if the condition of the swap holds, and otherwise reads the entry.
    async fn transact(&self, swap: &Swap, success: Vec<Operation>) -> Result<TxnResponse, Failure> {
        let compare = self.keys.compares(&swap.key, &swap.condition);
        self.link
            .call(Txn { compare, success, failure: vec![Operation::range(self.keys.entry(&swap.key))] })
            .await
    }

    /// Interprets the answer to a transaction that writes `version`. If a failure other than a timeout leaves
    /// the outcome unknown, reads the entry to find it out.
    async fn outcome(
        &self,
        swap: &Swap,
        version: Version,
        answer: Result<TxnResponse, Failure>,
    ) -> Result<Swapped, DriverError> {
        let failure = match answer {
            Ok(answer) if answer.succeeded => return Ok(Swapped::Done(version)),
            Ok(answer) => return self.conflict(&swap.key, answer).await,
            // After a timeout, the caller has no time for another request.
            Err(failure) if failure.had_no_effect() || failure.is_timeout() => return Err(failure.into()),
            Err(failure) => failure,
        };
        let is_full = failure.is_full();
        let error = DriverError::from(failure);
        let Ok(entry) = self.read(&swap.key).await else { return Err(error) };
        // A full cluster has finished with the request, so an unchanged entry proves that it had no effect.
        // After any other failure, the request may still arrive.
        let is_refused = is_full && swap.condition != Condition::Always;
        swap.settle(&version, entry.as_ref(), Some(&error))
            .unwrap_or_else(|| Err(error.with_unknown(!is_refused)))
    }

    /// Builds a conflict from the entry that the failure branch of [`Self::transact`] has read.
    async fn conflict(&self, key: &Key, answer: TxnResponse) -> Result<Swapped, DriverError> {
        let range = answer.responses.into_iter().next().and_then(|response| response.range);
        self.resolve_entry(key, &range.unwrap_or_default().kvs).await.map(Swapped::Conflict)
    }

    /// Groups key-value pairs into entries, in the order of their creation.
    async fn resolve_entries(&self, kvs: Vec<KeyValue>) -> Listed {
        let mut by_entry: HashMap<Key, Vec<KeyValue>> = HashMap::new();
        for kv in kvs {
            if let Some((key, _)) = self.keys.read(&kv.key) {
                by_entry.entry(key).or_default().push(kv);
            }
        }
        let created = |kvs: &[KeyValue]| kvs.iter().map(|kv| kv.create_revision).min();
        let mut by_entry: Vec<_> = by_entry.into_iter().collect();
        by_entry.sort_by_key(|(_, kvs)| created(kvs));
        let found =
            run_concurrently(by_entry.iter().map(|(key, kvs)| self.resolve_entry(key, kvs)).collect()).await;
        let keys = by_entry.into_iter().map(|(key, _)| key);
        keys.zip(found).filter_map(|(key, found)| Some((key, found.transpose()?))).collect()
    }
}

/// Runs several requests at once, and returns the answers in order.
async fn run_concurrently<T>(requests: Vec<impl Future<Output = T>>) -> Vec<T> {
    stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS).collect().await
}

/// Converts the failure of a request that changes no entry, so its outcome is never unknown.
fn no_effect_error(failure: Failure) -> DriverError {
    failure.with_no_effect(true).into()
}

fn find_key<'a>(kvs: &'a [KeyValue], path: &str) -> Option<&'a KeyValue> {
    kvs.iter().find(|kv| kv.key == path.as_bytes())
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

    /// Returns `None`, because etcd does not report its time.
    fn time(&self) -> Option<u64> {
        None
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        run_concurrently(keys.iter().map(|key| self.read(key)).collect()).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        let answer = self.link.call(self.keys.range_of_attachment(key)).await.map_err(no_effect_error)?;
        Ok(answer.kvs.into_iter().next().map(|kv| kv.value.into()))
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        // Most calls have one swap, whose large future then needs no queue.
        if let [swap] = swaps {
            return vec![self.swap(swap).await];
        }
        run_concurrently(swaps.iter().map(|swap| self.swap(swap)).collect()).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        let answer = self
            .link
            .call(self.keys.range_of_selection(collection, selection))
            .await
            .map_err(no_effect_error)?;
        Ok(self.resolve_entries(answer.kvs).await)
    }

    async fn list_and_get(
        &self,
        collection: Collection,
        selection: Selection<'_>,
        key: &Key,
    ) -> (Result<Listed, DriverError>, Found) {
        let separately = || join(self.list(collection, selection), self.read(key));
        if !self.may_batch_reads.load(Ordering::Relaxed) {
            return separately().await;
        }
        let ranges = [self.keys.range_of_selection(collection, selection), self.keys.entry(key)];
        let reads = Txn { success: ranges.map(Operation::range).into(), ..Txn::default() };
        match self.link.call(reads).await {
            Ok(answer) => {
                let mut ranges = answer.responses.into_iter().filter_map(|response| response.range);
                let [listed, found] = std::array::from_fn(|_| ranges.next().unwrap_or_default().kvs);
                join(self.resolve_entries(listed).map(Ok), self.resolve_entry(key, &found)).await
            }
            // The user may have the right to only one range. And a full server may refuse any transaction.
            Err(failure) if failure.is_denial() || failure.is_full() => separately().await,
            Err(failure) => {
                let error = no_effect_error(failure);
                (Err(error.clone()), Err(error))
            }
        }
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        let first = self.keys.range_of_selection(collection, Selection::Prefix(prefix));
        pages_by_cursor(first, move |range| async move {
            // The limit counts keys, and a live permanent entry has two: its value and its time key.
            let range = Range { limit: 2 * page_size() as i64, ..range };
            let RangeResponse { mut kvs, more, .. } =
                self.link.call(range.clone()).await.map_err(no_effect_error)?;
            let mut next = None;
            if more {
                // The value is the last key of an entry, so no entry is cut in two.
                let last =
                    kvs.iter().rposition(|kv| matches!(self.keys.read(&kv.key), Some((_, Part::Value))));
                let last = last.ok_or_else(|| {
                    DriverError::corrupt(&*range.key, "a whole page of foreign keys follows it")
                })?;
                kvs.truncate(last + 1);
                // Appending a zero byte gives the smallest key after the last one of this page.
                next = Some(Range { key: format!("{}\0", String::from_utf8_lossy(&kvs[last].key)), ..range });
            }
            Ok((self.resolve_entries(kvs).await, next))
        })
    }

    async fn subscribe(&self) -> Result<EtcdSubscription, DriverError> {
        Ok(EtcdSubscription::new(self.link.clone(), self.keys.clone()))
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        diagnose::findings(&self.link, &self.config).await.map_err(no_effect_error)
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
        let link = Arc::new(Link::new(config)?);
        let keys = Keys::new(config.prefix.clone());
        // Checks that the user may read keys under the prefix, and that the cluster has a leader.
        let access = link.call(keys.any()).map_err(no_effect_error);
        let mut capabilities = Capabilities::new("etcd", Reach::Network, Durability::PowerLoss);
        capabilities.min_ttl = MIN_TTL;
        let leases = Arc::new(Leases::new(link.clone()));
        let driver = Self {
            link: link.clone(),
            keys,
            prefetch: Prefetch::new(leases.clone()),
            leases,
            config: config.clone(),
            address: config.address(),
            capabilities,
            may_batch_reads: Arc::default(),
        };
        let (_, driver) = Box::pin(try_join(access, leasehold_core::internal::check_layout(driver))).await?;
        diagnose::warn(link, config, driver.may_batch_reads.clone());
        Ok(driver)
    }
}
