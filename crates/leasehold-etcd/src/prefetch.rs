//! Requests etcd leases in advance for the renewals of shared leases, while the cluster is slow.
//!
//! A shared lease has several holders at once, like a read lock. Its renewal takes two requests: a keep-alive
//! and then a write. Each renewal needs the version that the previous one wrote, so renewals cannot overlap,
//! and fall behind on a slow cluster. With an etcd lease that was granted in advance and outlasts the ttl, a
//! renewal skips the keep-alive. Such an etcd lease is never kept alive, so several entries can use it.

use crate::leases::{Grant, Leases};
use leasehold_core::{BootClock, Clock, Moment, driver::renewal_patience, internal::sync::spawn};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// How many etcd leases are requested at most within one ttl.
const MAX_REQUESTS_PER_TTL: u32 = 10;

/// The latest prefetched etcd lease for each ttl.
pub(crate) struct Prefetch {
    leases: Arc<Leases>,
    by_ttl: watch::Sender<HashMap<Duration, Prefetched>>,
}

/// The prefetch state for one ttl.
#[derive(Default)]
struct Prefetched {
    last_request: Option<Moment>,
    /// `None` before the first grant, and if the latest grant was quick.
    lease: Option<LongLease>,
}

/// An etcd lease that was granted for longer than the ttl of the entries that use it.
#[derive(Clone, Copy)]
struct LongLease {
    grant: Grant,
    /// Until this moment, the etcd lease has more than the entry's ttl left.
    usable_until: Moment,
}

impl Prefetch {
    pub(crate) fn new(leases: Arc<Leases>) -> Self {
        Self { leases, by_ttl: watch::Sender::default() }
    }

    /// Requests an etcd lease for the next renewals in the background, unless one was requested recently. If
    /// the grant arrives quickly, the cluster has recovered: the etcd lease is left to expire, which ends
    /// prefetching.
    pub(crate) fn request(&self, ttl: Duration) {
        let requested_at = BootClock.now();
        let is_recorded = self.try_record_request(ttl, requested_at);
        if !is_recorded {
            return;
        }

        let leases = self.leases.clone();
        let by_ttl = self.by_ttl.clone();
        spawn(async move {
            let Ok(grant) = leases.grant(ttl + ttl / 2).await else { return };
            // With a ttl of 10 s, the grant lasts 15 s and is handed out for the first 4 s. It then still has
            // 11 s left: the ttl, plus 10% for clock drift.
            let lease = LongLease { grant, usable_until: requested_at.after(ttl * 2 / 5) };
            // `renewal_patience` is the time after which the answer to a renewal counts as late.
            let is_slow = BootClock.now().since(requested_at) > renewal_patience(ttl);
            by_ttl.send_modify(|by_ttl| by_ttl.entry(ttl).or_default().lease = is_slow.then_some(lease));
        });
    }

    /// Records a request for this ttl at `now`. Returns `false` instead if the previous one is too recent.
    fn try_record_request(&self, ttl: Duration, now: Moment) -> bool {
        self.by_ttl.send_if_modified(|by_ttl| {
            // Forget the ttls that are no longer requested.
            by_ttl.retain(|slot_ttl, slot| slot.last_request.is_some_and(|last| now.since(last) < *slot_ttl));
            let slot = by_ttl.entry(ttl).or_default();
            let is_due = slot.last_request.is_none_or(|last| now.since(last) >= ttl / MAX_REQUESTS_PER_TTL);
            if is_due {
                slot.last_request = Some(now);
            }
            is_due
        })
    }

    /// Waits for a [current](Leases::is_current) etcd lease that lives for at least `ttl` from now on.
    ///
    /// This requests nothing, and so may never return. Race it against another way to get an etcd lease.
    pub(crate) async fn wait(&self, ttl: Duration) -> Grant {
        let mut by_ttl = self.by_ttl.subscribe();
        loop {
            let lease = by_ttl.borrow_and_update().get(&ttl).and_then(|slot| slot.lease);
            if let Some(LongLease { grant, usable_until }) = lease
                && BootClock.now() < usable_until
                && self.leases.is_current(grant)
            {
                return grant;
            }
            by_ttl.changed().await.expect("self owns the sender");
        }
    }
}
