//! The etcd leases that no entry uses any more, and that later entries can reuse.
//!
//! Without reuse, each claim would cost the cluster two more writes: the grant of an etcd lease, and its
//! expiry. etcd also revokes at most 1,000 expired leases a second, so a backlog of unused ones would delay
//! the takeover after a crash.

use leasehold_core::Moment;
use std::collections::{HashMap, VecDeque};

/// A pool of unused etcd leases.
#[derive(Default)]
pub(crate) struct Spares<T> {
    /// A queue for each ttl, with the newest lease at the back.
    by_ttl_secs: HashMap<i64, VecDeque<Spare<T>>>,
}

struct Spare<T> {
    lease: T,
    expires_at: Moment,
}

impl<T> Spares<T> {
    /// Adds a lease that was granted for `ttl_secs`, and prunes expired leases from the front of every queue.
    pub(crate) fn add(&mut self, now: Moment, ttl_secs: i64, lease: T, expires_at: Moment) {
        self.by_ttl_secs.retain(|_, queue| {
            while queue.pop_front_if(|spare| spare.expires_at <= now).is_some() {}
            !queue.is_empty()
        });
        self.by_ttl_secs.entry(ttl_secs).or_default().push_back(Spare { lease, expires_at });
    }

    /// Takes the newest lease with this ttl. Returns `None` if there is none, or if it has expired.
    ///
    /// Taking the newest leaves the older ones to expire, so the pool shrinks again after a peak of load.
    pub(crate) fn take(&mut self, now: Moment, ttl_secs: i64) -> Option<T> {
        let spare = self.by_ttl_secs.get_mut(&ttl_secs)?.pop_back()?;
        if now < spare.expires_at { Some(spare.lease) } else { None }
    }
}
