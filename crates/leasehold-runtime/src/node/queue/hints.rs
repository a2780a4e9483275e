//! Tracks *hints*: entries in the roster (the store's list of waiters) that delay requests and stand for no
//! waiter.
//!
//! A *barrier* keeps new holders out of a shared lease whose holders seem to have crashed, so that it can
//! expire. A *lull* asks other nodes to pause, because its author keeps losing compare-and-swap races.
//!
//! An acquire, a join or a sharer's release writes a lull after it has lost three such races and 250 ms. A
//! queue then sends no request until the lulls that it has seen are gone, for about 2 s at most. Renewals,
//! releases and holds that reuse a seat go on. The members of a group that replaces a lease heed neither
//! kind of hint.

use leasehold_core::{AttemptId, Candidacy, Moment, internal::roster::Barrier, store::ShareMode};

#[derive(Debug, Default)]
pub(super) struct Hints {
    barrier: Option<Barrier>,
    /// The ids of the lulls in the last read of the roster.
    lulls: Vec<AttemptId>,
    lull_wait: Option<LullWait>,
}

/// The lulls that were listed when the next request became due. The request ignores later lulls, or it might
/// never be sent.
#[derive(Debug)]
struct LullWait {
    ids: Vec<AttemptId>,
    since: Moment,
}

impl Hints {
    /// Removes the hints from `roster`, and stores them in place of the previous ones.
    pub(super) fn take_from(&mut self, roster: &mut Vec<Candidacy>) {
        self.barrier = Barrier::latest_in(roster);
        self.lulls = roster.iter().filter(|entry| entry.is_lull()).map(|entry| entry.id).collect();
        roster.retain(|entry| !entry.is_hint());
    }

    /// Returns the mode for a shared request that has no exclusive waiter ahead. It depends on the latest
    /// barrier.
    pub(super) fn join_mode(&self) -> ShareMode {
        ShareMode::behind(self.barrier)
    }

    /// Returns when the next request started waiting for lulls to end, or `None` if it may be sent. The
    /// first call after a reset begins the wait.
    pub(super) fn lull_wait_since(&mut self, now: Moment) -> Option<Moment> {
        let lull_wait =
            self.lull_wait.get_or_insert_with(|| LullWait { ids: self.lulls.clone(), since: now });
        let is_still_listed = lull_wait.ids.iter().any(|id| self.lulls.contains(id));
        if is_still_listed { Some(lull_wait.since) } else { None }
    }

    /// Resets the wait, so that the next request heeds the lulls that are listed when it becomes due.
    pub(super) fn reset_lull_wait(&mut self) {
        self.lull_wait = None;
    }
}
