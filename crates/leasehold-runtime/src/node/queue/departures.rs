//! Tracks the other nodes whose callers give up, because no watch reports that.
//!
//! A queue's copy of the *roster*, the store's list of waiters, still has such callers. So the queue would
//! leave a free lease to them, and callers with a short wait would take it first, again and again. A queue
//! that is overtaken therefore reads the roster, and counts the nodes that have left. As long as no more
//! than that many are ahead, it may be first, and reads again as soon as the lease is free.

use super::id::{QueueId, WaiterId};
use leasehold_core::{AttemptId, Moment, backoff::doubled};
use std::{collections::HashMap, time::Duration};

/// For how long after a caller has given up the queue expects further ones to give up.
pub(super) const RECENT_GIVE_UP: Duration = Duration::from_secs(5);
/// The range of the back-off between the reads of an overtaken queue that find no departure. Each `try_once`
/// that gets the lease overtakes the whole fleet.
const MIN_SEARCH_PAUSE: Duration = Duration::from_millis(20);
const MAX_SEARCH_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Departures {
    /// The last departure from each node.
    by_node: HashMap<QueueId, Departure>,
    /// Whether the queue has watched the lease since its last read of the roster.
    has_watched: bool,
    /// When the queue has last read because it was overtaken, and how long it then waits for the next such read.
    searched_at: Moment,
    search_pause: Duration,
}

#[derive(Debug)]
struct Departure {
    waiter: WaiterId,
    seen_at: Moment,
}

impl Departures {
    /// Records the entries that a read no longer shows, although the queue has seen no grant for them.
    pub(super) fn on_read(&mut self, now: Moment, vanished_entries: Vec<AttemptId>, is_watching: bool) {
        // Without a watch, they may have been served unobserved.
        if !std::mem::replace(&mut self.has_watched, is_watching) {
            return;
        }
        self.by_node.retain(|_, departure| now.since(departure.seen_at) < RECENT_GIVE_UP);
        for id in vanished_entries {
            self.reset_back_off();
            self.by_node.insert(QueueId::of(id), Departure { waiter: WaiterId::of(id), seen_at: now });
        }
    }

    pub(super) const fn on_unwatched(&mut self) {
        self.has_watched = false;
    }

    pub(super) const fn reset_back_off(&mut self) {
        self.search_pause = Duration::ZERO;
    }

    /// Takes back the departure of a waiter whose grant has come later than the read.
    pub(super) fn on_grant(&mut self, attempt: AttemptId) {
        let node = QueueId::of(attempt);
        if self.by_node.get(&node).is_some_and(|departure| departure.waiter == WaiterId::of(attempt)) {
            self.by_node.remove(&node);
        }
    }

    /// Records that a later waiter has got the lease. Returns whether the queue should read the roster.
    pub(super) fn on_overtaken(&mut self, now: Moment) -> bool {
        let is_due = now.since(self.searched_at) >= self.search_pause;
        if is_due {
            self.searched_at = now;
            self.search_pause = doubled(self.search_pause, 1, MAX_SEARCH_PAUSE).max(MIN_SEARCH_PAUSE);
        }
        is_due
    }

    /// Returns how many nodes have had a departure shortly before `at`, or since.
    pub(super) fn nodes(&self, at: Moment) -> usize {
        self.by_node.values().filter(|departure| at.since(departure.seen_at) < RECENT_GIVE_UP).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_waiter_that_vanishes_between_two_watched_reads_without_a_grant_has_departed() {
        let now = Moment::default();
        let waiter = |node: u8| AttemptId::from_bytes([node; 16]);
        let mut departures = Departures::default();
        departures.on_read(now, vec![waiter(1)], true);
        assert_eq!(departures.nodes(now), 0);
        departures.on_read(now, vec![waiter(2), waiter(3)], true);
        departures.on_grant(waiter(3));
        assert_eq!(departures.nodes(now), 1);
        departures.on_unwatched();
        departures.on_read(now, vec![waiter(4)], true);
        assert_eq!(departures.nodes(now), 1);
        assert_eq!(departures.nodes(now.after(RECENT_GIVE_UP)), 0);
    }
}
