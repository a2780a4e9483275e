//! Detects when maintaining the *roster*, the store's list of waiters for a lease, slows the store down.
//!
//! If a lease is overloaded, each waiter costs two writes and makes every read longer, although it will
//! probably give up. A queue counts as *congested* during a run of callers that give up, if the roster is
//! also costly to read. It then keeps only a few entries, at the price of a looser order between the nodes.

use leasehold_core::Moment;
use std::time::Duration;

/// How many callers must give up in a row, each within [`MAX_GAP`] of the last, to count as overload.
const MIN_RUN_LENGTH: u32 = 8;
/// A run ends when no caller has given up for this long.
const MAX_GAP: Duration = Duration::from_secs(1);
/// A read is slow if it exceeds the quickest read by this factor. The threshold is relative, so that high
/// network latency alone does not count.
const SLOW_READ_FACTOR: u32 = 3;
/// Reads up to this duration never count as slow, because they hardly delay a hold.
const SLOW_READ_FLOOR: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Congestion {
    /// When an exclusive caller last gave up waiting.
    pub(super) gave_up_at: Option<Moment>,
    /// How many callers have given up in a row.
    run_length: u32,
    quickest_read: Option<Duration>,
    /// Whether the roster was long, slow or unreadable during this run. This stays set until the run ends,
    /// because fewer entries make the reads quick again.
    was_roster_costly: bool,
}

impl Congestion {
    pub(super) fn on_read(&mut self, latency: Duration) {
        self.quickest_read = Some(self.quickest_read.map_or(latency, |quickest| quickest.min(latency)));
    }

    /// Returns whether a read with this latency is slow for this store. `false` before the first read.
    pub(super) fn is_slow(&self, latency: Duration) -> bool {
        self.quickest_read.is_some_and(|quickest| latency > SLOW_READ_FLOOR.max(quickest * SLOW_READ_FACTOR))
    }

    pub(super) fn on_given_up(&mut self, now: Moment, is_roster_costly: bool) {
        self.end_stale_run(now);
        self.gave_up_at = Some(now);
        self.run_length = self.run_length.saturating_add(1);
        self.was_roster_costly |= is_roster_costly;
    }

    /// Ends the current run if no caller has given up within [`MAX_GAP`].
    pub(super) fn end_stale_run(&mut self, now: Moment) {
        if self.gave_up_at.is_some_and(|at| now.since(at) > MAX_GAP) {
            self.run_length = 0;
            self.was_roster_costly = false;
        }
    }

    pub(super) const fn is_congested(&self) -> bool {
        self.run_length >= MIN_RUN_LENGTH && self.was_roster_costly
    }
}
