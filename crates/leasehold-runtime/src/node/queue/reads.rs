//! Tracks how recently a queue has read its lease or its *roster*, the store's list of waiters. Callers reuse
//! a recent read, which saves them a round trip.

use leasehold_core::Moment;
use std::time::Duration;

/// How long the result of a read is reused. A caller in a loop pays for one read in this time, and can
/// overtake only the waiters that have arrived since.
pub(crate) const STALE_AFTER: Duration = Duration::from_millis(50);
/// The age from which a read is repeated in the background, while its result is still used.
const AGING_AFTER: Duration = Duration::from_millis(25);

/// How far a waiter can rely on the last read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// The read is recent, and need not be repeated.
    Fresh,
    /// The read is still usable, but should be repeated now, so that the next caller need not wait.
    Aging,
    /// The read is too old, or there is none.
    Stale,
    /// The read began before the waiter arrived, and so may miss waiters that are ahead of it.
    BeforeArrival,
}

impl Freshness {
    /// Returns the freshness of a read that was answered at `answered_at`.
    pub(super) fn of(now: Moment, answered_at: Option<Moment>) -> Self {
        match answered_at.map(|at| now.since(at)) {
            Some(age) if age < AGING_AFTER => Self::Fresh,
            Some(age) if age < STALE_AFTER => Self::Aging,
            _ => Self::Stale,
        }
    }

    pub(super) const fn is_usable(self) -> bool {
        matches!(self, Self::Fresh | Self::Aging)
    }
}

/// One read, in flight or answered.
#[derive(Debug, Clone, Copy)]
struct Read {
    /// When the read began while it is in flight, and afterwards when it was answered.
    at: Moment,
    /// The value of the queue's arrival counter, which numbers its waiters, when the read began.
    arrivals: u64,
}

/// The reads of one kind, of which at most one is in flight.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The read in flight, with the time of its request.
    in_flight: Option<Read>,
    /// The last read, with the time of its answer.
    last: Option<Read>,
    pub(super) has_last_failed: bool,
    /// How long the last successful read took.
    pub(super) latency: Duration,
    /// Whether another read should be made, because the roster has changed or will be needed soon.
    pub(super) is_requested: bool,
}

impl Reads {
    /// Records the start of a read, and clears `is_requested`. `arrivals` is the queue's arrival counter.
    pub(super) const fn begin(&mut self, now: Moment, arrivals: u64) {
        self.in_flight = Some(Read { at: now, arrivals });
        self.is_requested = false;
    }

    /// Completes the read in flight. A failed read counts too, because progress matters more than fairness.
    pub(super) fn on_answer(&mut self, now: Moment, has_succeeded: bool) {
        let Some(read) = self.in_flight.take() else { return };
        self.last = Some(Read { at: now, ..read });
        self.has_last_failed = !has_succeeded;
        if has_succeeded {
            self.latency = now.since(read.at);
        }
    }

    /// Discards the last read, so that waiters need a new one.
    pub(super) const fn forget_last(&mut self) {
        self.last = None;
    }

    pub(super) fn in_flight_since(&self) -> Option<Moment> {
        self.in_flight.map(|read| read.at)
    }

    /// Returns when the last read was answered.
    pub(super) fn last_at(&self) -> Option<Moment> {
        self.last.map(|read| read.at)
    }

    /// Returns the value of the arrival counter when the last read began, or 0 if there was no read.
    pub(super) fn last_arrivals(&self) -> u64 {
        self.last.map_or(0, |read| read.arrivals)
    }

    /// Returns the freshness of the last read for the waiter with the number `waiter_arrival`. That number
    /// matters only if other nodes want the lease too.
    pub(super) fn freshness(&self, now: Moment, waiter_arrival: u64, is_contended: bool) -> Freshness {
        match self.last {
            Some(read) if is_contended && read.arrivals < waiter_arrival => Freshness::BeforeArrival,
            _ => Freshness::of(now, self.last_at()),
        }
    }
}
