//! Manages the etcd leases by which entries expire.
//!
//! An *entry* (a stored value with a ttl) normally has its own etcd lease. With a single one for the process,
//! its keep-alives would also renew the locks of a worker that hangs. Only etcd leases that get no
//! keep-alives are shared: those of messages, and [prefetched](crate::prefetch) ones. An etcd lease that its
//! entry no longer needs can become a [spare](crate::spares), which another entry can reuse.
//!
//! An etcd lease is relied on only while it is *current*: the cluster has held no [election](crate::epoch)
//! since its grant, and it has not been *retired* by an attempt to move its entry to another etcd lease.

use crate::{
    epoch::Epoch,
    error::Failure,
    link::Link,
    rpc::{LeaseGrant, LeaseKeepAlive, LeaseRevoke, LeaseTimeToLive},
    spares::Spares,
};
use leasehold_core::{
    BootClock, Clock, Moment,
    driver::{Collection, Condition, Key, Liveness, Swap, Write, renewal_patience},
    internal::{link::is_renewal, sync::lock},
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

/// Expired etcd leases are not pruned until the cache has at least this size.
const MIN_PRUNE_THRESHOLD: usize = 1_024;
/// Messages that are sent within this period share an etcd lease, and so live longer by up to this time.
const SHARING_PERIOD: Duration = Duration::from_secs(10);
/// An etcd lease with at most this ttl becomes a spare after a release. A longer one is revoked.
const MAX_REUSED_TTL_SECS: i64 = 60;
/// How long beyond its ttl an etcd lease stays retired. This outlasts any request in flight whose answer
/// could put the lease back into the cache.
const RETIREMENT_MARGIN: Duration = Duration::from_secs(120);
/// How long a release waits for the revocation.
const REVOKE_TIMEOUT: Duration = Duration::from_millis(250);
/// The remaining time that is assumed for an etcd lease for which the server reports 0 seconds.
const SUB_SECOND_TTL: Duration = Duration::from_millis(500);

/// The etcd leases that were granted to this process.
pub(crate) struct Leases {
    link: Arc<Link>,
    // A std mutex, because it is never held across an await.
    cache: Mutex<LeaseCache>,
    /// The [retired](Self::retire) etcd leases, and until when each is remembered.
    retired: Mutex<HashMap<i64, Moment>>,
}

#[derive(Default)]
struct LeaseCache {
    by_entry: HashMap<Key, CachedLease>,
    spares: Spares<Grant>,
    /// A sequence number for writes, shared by all entries. A counter per cached lease would repeat its
    /// numbers if an etcd lease became a spare and was then reused for the same entry.
    writes: u64,
    /// The size of `by_entry` at which expired leases are removed.
    prune_threshold: usize,
}

/// Where the etcd lease for a write comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The entry's own, from an earlier write.
    Cached,
    /// A spare, which only this write has now.
    Spare,
    /// One that was granted for this write.
    New,
    /// One that several entries use, or none at all. It is neither cached for the entry nor revoked.
    Unowned,
}

/// A granted etcd lease. The default value means "no lease".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) id: i64,
    /// The epoch read before the grant was requested. The epoch of the response is not used, because it may
    /// belong to a later leader than the one that granted the lease.
    epoch: Epoch,
    /// The value of [`Link::dials`] at the grant, which shows whether the client has reconnected since.
    dials: usize,
}

/// The etcd lease of one entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CachedLease {
    grant: Grant,
    ttl_secs: i64,
    /// When the cache stops offering the etcd lease: at its estimated expiry, or for messages at the end of
    /// the [`SHARING_PERIOD`].
    expires_at: Moment,
    /// The number of the last write of the entry that has begun since the lease was cached.
    last_write: Option<u64>,
}

/// Identifies one write of an entry, to distinguish it from later writes by this process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteId {
    /// The id of the entry's cached etcd lease when the write began.
    pub(crate) lease: i64,
    number: u64,
}

/// Converts a ttl to etcd's whole seconds. Rounds up, so that no entry lives shorter than requested.
fn ceil_secs(ttl: Duration) -> i64 {
    i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
}

/// Returns the key under which an entry's etcd lease is cached. All messages share one.
fn cache_key(key: &Key) -> Key {
    match key.collection {
        Collection::Message => Key::new(Collection::Message, "", ""),
        _ => key.clone(),
    }
}

impl Leases {
    pub(crate) fn new(link: Arc<Link>) -> Self {
        Self { link, cache: Mutex::default(), retired: Mutex::default() }
    }

    /// Returns an etcd lease for an entry that is about to be written, and its source. A spare or a
    /// new one belongs to no entry until it is [remembered](Self::remember).
    ///
    /// If the entry has a cached etcd lease, that one is kept alive and returned. So if it [may still be
    /// attached](Self::may_be_attached), and the write requires an expired entry, the caller must read the
    /// entry first. Otherwise each attempt to take the entry over would postpone its expiry.
    pub(crate) async fn lease_for(&self, key: &Key, ttl: Duration) -> Result<(Grant, Source), Failure> {
        if key.collection == Collection::Message {
            return Ok((self.share(key, ttl).await?, Source::Unowned));
        }
        // A reconnection normally rules out reuse, because the cluster may have been restored from a backup.
        // Renewing a seat (a node's part in a shared lease) is an exception: a slow cluster also causes
        // reconnections, and leaves no time for a new grant. This is safe, because after a restore the
        // renewal of a seat that is newer than the backup fails anyway.
        let renews_seat = key.collection == Collection::Lease && is_renewal();
        let may_use = |grant| renews_seat || self.is_reusable(grant);
        if self.get_cached(key).is_some_and(|lease| may_use(lease.grant)) {
            let extended = self.extend(key, ttl).await?;
            // Check again, because the keep-alive may have caused a reconnection.
            if let Some(grant) = extended
                && may_use(grant)
            {
                return Ok((grant, Source::Cached));
            }
        }
        if let Some(grant) = self.take_spare(ttl) {
            match self.keep_alive(grant.id, ttl).await {
                Ok(true) if self.is_reusable(grant) => return Ok((grant, Source::Spare)),
                Err(failure) if failure.is_timeout() => return Err(failure),
                // A spare is only an optimization, so any other outcome falls back to a new grant.
                _ => {}
            }
        }
        Ok((self.grant(ttl).await?, Source::New))
    }

    /// Returns whether an etcd lease is not [retired](Self::retire), and no election has been observed since
    /// it was requested. A keep-alive alone does not rule out an election; only a later read or write does.
    pub(crate) fn is_current(&self, grant: Grant) -> bool {
        grant.epoch == self.link.epoch() && !lock(&self.retired).contains_key(&grant.id)
    }

    /// Marks an etcd lease as unusable, before its entry moves to another one. The move may arrive at any
    /// later time, so no renewal may rely on the old lease again.
    pub(crate) fn retire(&self, id: i64, ttl: Duration) {
        let now = BootClock.now();
        let mut retired = lock(&self.retired);
        // Prune only when the map would have to grow, so that most calls do not scan it.
        if retired.len() == retired.capacity() {
            retired.retain(|_, until| now < *until);
        }
        retired.insert(id, now.after(ttl + RETIREMENT_MARGIN));
    }

    /// Returns the etcd lease of an entry, if it is no longer [current](Self::is_current).
    pub(crate) fn outdated(&self, key: &Key) -> Option<i64> {
        let grant = lock(&self.cache).by_entry.get(key)?.grant;
        if self.is_current(grant) { None } else { Some(grant.id) }
    }

    /// Returns whether an etcd lease may serve another write. A new connection may lead to a restored backup,
    /// in which the lease still has an earlier entry. Its keep-alives would keep that entry alive.
    fn is_reusable(&self, grant: Grant) -> bool {
        self.is_current(grant) && grant.dials == self.link.dials()
    }

    fn take_spare(&self, ttl: Duration) -> Option<Grant> {
        let spare = lock(&self.cache).spares.take(BootClock.now(), ceil_secs(ttl));
        spare.filter(|grant| self.is_reusable(*grant))
    }

    /// Forgets the etcd lease of a candidate (an entry in the queue for a lock) that is about to be removed.
    /// Returns it if it can become a [spare](Self::add_spare) once the removal is confirmed.
    pub(crate) fn take_for_withdrawal(&self, key: &Key) -> Option<CachedLease> {
        // Reuse the lease only if the entry was written just once. A later write may still be in flight, and
        // recreate the entry. The next user of the etcd lease would then keep that entry alive.
        lock(&self.cache).by_entry.remove(key).filter(|lease| lease.last_write.is_none())
    }

    /// Offers an etcd lease for reuse. No entry may be attached to it.
    pub(crate) fn add_spare(&self, lease: CachedLease) {
        lock(&self.cache).spares.add(BootClock.now(), lease.ttl_secs, lease.grant, lease.expires_at);
    }

    /// Keeps the cached etcd lease of an entry alive, and returns it. Returns `None` if there is none with
    /// this ttl, or if it has ended or is not [current](Self::is_current).
    pub(crate) async fn extend(&self, key: &Key, ttl: Duration) -> Result<Option<Grant>, Failure> {
        let Some(lease) = self.get_cached(key).filter(|lease| lease.ttl_secs == ceil_secs(ttl)) else {
            return Ok(None);
        };
        let is_alive = self.keep_alive(lease.grant.id, ttl).await?;
        if !is_alive {
            self.forget(key);
        }
        if !self.is_current(lease.grant) {
            return Ok(None);
        }
        // A release may have taken the lease in the meantime, to revoke or to reuse it.
        let mut cache = lock(&self.cache);
        match cache.by_entry.get_mut(key) {
            Some(cached) if cached.grant == lease.grant => {
                cached.expires_at = BootClock.now().after(ttl);
                Ok(Some(cached.grant))
            }
            _ => Ok(None),
        }
    }

    /// Sends a keep-alive, which resets an etcd lease's ttl. Returns whether it now lives for at least `ttl`.
    pub(crate) async fn keep_alive(&self, id: i64, ttl: Duration) -> Result<bool, Failure> {
        let response =
            self.link.call_with_failover(LeaseKeepAlive { id }, Some(renewal_patience(ttl))).await?;
        Ok(response.ttl >= ceil_secs(ttl))
    }

    /// Requests a new etcd lease.
    pub(crate) async fn grant(&self, ttl: Duration) -> Result<Grant, Failure> {
        let epoch = self.link.epoch();
        let id = self.link.call(LeaseGrant { ttl: ceil_secs(ttl) }).await?.id;
        Ok(Grant { id, epoch, dials: self.link.dials() })
    }

    /// Returns the etcd lease that messages share. Sharing is safe, because messages are never extended.
    async fn share(&self, key: &Key, ttl: Duration) -> Result<Grant, Failure> {
        if let Some(lease) = self.get_cached(key) {
            return Ok(lease.grant);
        }
        let grant = self.grant(ttl + SHARING_PERIOD).await?;
        self.remember(key, grant, SHARING_PERIOD);
        Ok(grant)
    }

    /// Returns the cached etcd lease of an entry, unless it has expired or is not current.
    fn get_cached(&self, key: &Key) -> Option<CachedLease> {
        let lease = lock(&self.cache).by_entry.get(&cache_key(key)).copied();
        lease.filter(|lease| BootClock.now() < lease.expires_at && self.is_current(lease.grant))
    }

    /// Records that an entry now uses this etcd lease.
    pub(crate) fn remember(&self, key: &Key, grant: Grant, ttl: Duration) {
        let now = BootClock.now();
        let mut cache = lock(&self.cache);
        if cache.by_entry.len() >= cache.prune_threshold.max(MIN_PRUNE_THRESHOLD) {
            cache.by_entry.retain(|_, lease| now < lease.expires_at);
            // Raising the threshold keeps later calls from scanning a cache that has only live leases.
            cache.prune_threshold = cache.by_entry.len() * 2;
        }
        let lease =
            CachedLease { grant, ttl_secs: ceil_secs(ttl), expires_at: now.after(ttl), last_write: None };
        cache.by_entry.insert(cache_key(key), lease);
    }

    /// Whether the entry may still be attached to its cached etcd lease, as after an acquisition whose answer
    /// was lost. Such an entry must expire after its ttl, but [`lease_for`](Self::lease_for) would extend it.
    pub(crate) fn may_be_attached(&self, key: &Key) -> bool {
        self.get_cached(key).is_some()
    }

    /// Records that a write of the entry is about to be sent. Returns `None` if the entry has no cached etcd
    /// lease.
    pub(crate) fn begin_write(&self, key: &Key) -> Option<WriteId> {
        let mut cache = lock(&self.cache);
        cache.writes += 1;
        let number = cache.writes;
        let lease = cache.by_entry.get_mut(key)?;
        lease.last_write = Some(number);
        Some(WriteId { lease: lease.grant.id, number })
    }

    /// Turns the etcd lease that `write` detached into a spare. Does nothing if a later write of the entry
    /// has begun, since that write may attach the lease again. Earlier writes cannot, because they are
    /// conditional on an older version.
    pub(crate) fn on_released(&self, key: &Key, write: WriteId) {
        let mut cache = lock(&self.cache);
        if let Some(&lease) = cache.by_entry.get(key)
            && lease.last_write == Some(write.number)
        {
            cache.by_entry.remove(key);
            drop(cache);
            self.add_spare(lease);
        }
    }

    /// Removes an entry's etcd lease from the cache, without revoking it.
    pub(crate) fn forget(&self, key: &Key) {
        lock(&self.cache).by_entry.remove(&cache_key(key));
    }

    /// Removes an entry's etcd lease from the cache, and revokes it if its id is `id`. Returns whether it was
    /// revoked. The revocation cannot end a later claim, because an uncached lease is never reused.
    pub(crate) async fn revoke_if_cached(&self, key: &Key, id: i64) -> Result<bool, Failure> {
        let removed = lock(&self.cache).by_entry.remove(key);
        if removed.is_none_or(|lease| lease.grant.id != id) {
            return Ok(false);
        }
        self.link.call(LeaseRevoke { id }).await.map(|()| true)
    }

    /// Disposes of an etcd lease that a write did not use: a new lease is revoked, and a spare becomes a
    /// spare again. The caller must be certain that the write has not attached the lease, and never will.
    pub(crate) fn give_back(&self, grant: Grant, source: Source, ttl: Duration) {
        match source {
            Source::New => self.revoke(grant.id),
            Source::Spare => {
                let now = BootClock.now();
                lock(&self.cache).spares.add(now, ceil_secs(ttl), grant, now.after(ttl));
            }
            Source::Cached | Source::Unowned => {}
        }
    }

    /// Revokes an unused etcd lease in the background. If that fails, the lease expires by itself.
    pub(crate) fn revoke(&self, id: i64) {
        let link = self.link.clone();
        tokio::spawn(async move { link.call(LeaseRevoke { id }).await });
    }

    /// Takes the entry's etcd lease out of the cache, if `swap` will detach it and its ttl is too long for a
    /// spare. Returns its id, for the caller to revoke. That is safe, because no later write can use it.
    pub(crate) fn take_unused(&self, swap: &Swap) -> Option<i64> {
        let may_detach = matches!(
            (&swap.write, &swap.condition),
            (Write::Delete, _) | (Write::Put(_), Condition::Unchanged { live: true, .. })
        );
        let mut cache = lock(&self.cache);
        let cached_ttl_secs = cache.by_entry.get(&swap.key)?.ttl_secs;
        let becomes_unused = may_detach
            && cached_ttl_secs > MAX_REUSED_TTL_SECS
            && swap.ttl.map(ceil_secs) != Some(cached_ttl_secs);
        if !becomes_unused {
            return None;
        }
        cache.by_entry.remove(&swap.key).map(|lease| lease.grant.id)
    }

    /// Revokes an etcd lease and waits briefly for the answer, because the process may be about to exit.
    pub(crate) async fn revoke_now(&self, id: i64) {
        let _ = tokio::time::timeout(REVOKE_TIMEOUT, self.link.call(LeaseRevoke { id })).await;
    }

    /// Asks the cluster for the remaining time of the etcd lease `id`.
    pub(crate) async fn time_to_live(&self, id: i64) -> Result<Liveness, Failure> {
        let response = self.link.call(LeaseTimeToLive { id }).await?;
        Ok(match u64::try_from(response.ttl.min(response.granted)) {
            // The server rounds down, so less than a second remains, or the lease is about to be removed.
            Ok(0) => Liveness::Live(SUB_SECOND_TTL),
            Ok(secs) => Liveness::Live(Duration::from_secs(secs)),
            // The lease has ended since the entry was read.
            Err(_) => Liveness::Expired,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn late_release_response_keeps_lease_of_newer_write() {
        // A link connects only for a request.
        let link = Link::new(&Config::parse("etcd://127.0.0.1").unwrap()).unwrap();
        let leases = Leases::new(Arc::new(link));
        let key = Key::new(Collection::Lease, "feed", "");
        for next_lease in [None, Some(1), Some(2)] {
            leases.remember(&key, Grant { id: 1, ..Grant::default() }, Duration::from_secs(60));
            let older_write = leases.begin_write(&key).unwrap();
            if let Some(id) = next_lease {
                leases.remember(&key, Grant { id, ..Grant::default() }, Duration::from_secs(60));
            }
            let newer_write = leases.begin_write(&key).unwrap();
            leases.on_released(&key, older_write);
            assert!(leases.may_be_attached(&key), "I7");
            leases.on_released(&key, newer_write);
            assert!(!leases.may_be_attached(&key));
        }
    }
}
