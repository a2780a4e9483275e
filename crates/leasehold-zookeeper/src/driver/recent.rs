//! A short-lived cache of the entries that renewals of shared leases have just read or written.
//!
//! A shared lease has several holders, and is renewed by a compare-and-swap on the version that the previous
//! renewal wrote. On a slow server, renewals run back to back, and an extra read before each could delay them
//! until the lease is lost. The cache saves that read.

use crate::entry::StoredEntry;
use leasehold_core::{
    BootClock, Clock, Moment,
    driver::{Attachment, Collection, Entry, Key, Liveness, Swap, Write},
    internal::{link::is_renewal, sync::lock},
};
use std::{collections::HashMap, sync::Mutex, time::Duration};
use zookeeper_client::Stat;

/// How long an entry is cached. Node versions repeat after the ensemble has lost data, so an old cached
/// version could match a different value. This limit keeps the cache about as fresh as a read.
const MAX_AGE: Duration = Duration::from_millis(250);

/// The last known entry of each shared lease that is being renewed, valid for at most [`MAX_AGE`].
#[derive(Default)]
pub(super) struct RecentEntries {
    entries: Mutex<HashMap<Key, CachedEntry>>,
}

struct CachedEntry {
    stored: StoredEntry,
    /// When this cached copy becomes stale.
    until: Moment,
}

/// Returns whether `swap` renews a shared lease. Such a renewal rewrites the value instead of only extending
/// the TTL, so it looks like any other put. [`is_renewal`] tells them apart by checking whether the current
/// task is sending renewals.
fn is_shared_renewal(swap: &Swap) -> bool {
    matches!(swap.write, Write::Put(_))
        && swap.key.collection == Collection::Lease
        && swap.attachment == Attachment::Keep
        && is_renewal()
}

impl RecentEntries {
    /// Returns the cached entry if `swap` renews a shared lease, and the entry is fresh and meets the swap's
    /// condition. The write still fails if a node has changed since.
    pub(super) fn get(&self, swap: &Swap) -> Option<StoredEntry> {
        if !is_shared_renewal(swap) {
            return None;
        }
        let entries = lock(&self.entries);
        let CachedEntry { stored, until } = entries.get(&swap.key)?;
        let is_fresh = BootClock.now() < *until;
        if is_fresh && swap.condition.holds(Some(&stored.entry)) { Some(stored.clone()) } else { None }
    }

    /// Caches `stored` if `swap` renews a shared lease, but not beyond the expiry of the entry.
    pub(super) fn remember(&self, swap: &Swap, stored: &StoredEntry) {
        if !is_shared_renewal(swap) {
            return;
        }
        let now = BootClock.now();
        let mut entries = lock(&self.entries);
        // Evict stale copies only when the map would otherwise grow.
        if entries.len() == entries.capacity() {
            entries.retain(|_, cached| now < cached.until);
        }
        let until = now.after(MAX_AGE.min(stored.entry.liveness.left()));
        entries.insert(swap.key.clone(), CachedEntry { stored: stored.clone(), until });
    }

    /// Caches the result of a swap that has overwritten the value and TTL nodes of `before`. `version` and
    /// `ttl_stat` describe the new contents. The TTL counts from `sent_at`, so it is never overestimated.
    ///
    /// Does nothing unless `swap` renews a shared lease.
    pub(super) fn on_written(
        &self,
        swap: &Swap,
        before: &StoredEntry,
        version: &str,
        ttl_stat: Stat,
        sent_at: Moment,
    ) {
        if let Write::Put(value) = &swap.write
            && let Some(ttl) = swap.ttl
            && is_shared_renewal(swap)
        {
            let liveness = Liveness::Live(sent_at.after(ttl).since(BootClock.now()));
            let entry = Entry { version: version.into(), value: value.clone(), liveness, session: None };
            let mut written = StoredEntry { entry, ttl_stat: Some(ttl_stat), ..*before };
            // The write was conditional on the value node's version, and ZooKeeper has incremented that by
            // one.
            written.value_stat.version = before.value_stat.version.wrapping_add(1);
            self.remember(swap, &written);
        }
    }
}
