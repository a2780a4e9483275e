//! When a queue has read its roster, or checked its lease. It has at most one read of each in flight.

use leasehold_core::Moment;
use std::time::Duration;

/// How long a read is relied on. So a caller in a loop pays for one read in this time, and can only overtake waiters that have come
/// since.
pub(crate) const STALE_AFTER: Duration = Duration::from_millis(50);
const AGING_AFTER: Duration = Duration::from_millis(25);

/// How far a waiter can rely on the last read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    Fresh,
    /// It still counts, but should be repeated now, so that the next caller need not wait for that.
    Aging,
    /// It is too old, or there is none.
    Stale,
    /// It began before the waiter came, and so may lack others that are ahead.
    BeforeArrival,
}

impl Freshness {
    /// That of an answer which came at `answered`.
    pub(super) fn of(now: Moment, answered: Option<Moment>) -> Self {
        match answered.map(|at| now.since(at)) {
            Some(age) if age < AGING_AFTER => Self::Fresh,
            Some(age) if age < STALE_AFTER => Self::Aging,
            _ => Self::Stale,
        }
    }

    pub(super) const fn counts(self) -> bool {
        matches!(self, Self::Fresh | Self::Aging)
    }
}

#[derive(Debug, Clone, Copy)]
struct Read {
    at: Moment,
    /// How many waiters had come when it began.
    arrivals: u64,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The read in flight, with the time of its request.
    in_flight: Option<Read>,
    /// The last read, with the time of its answer.
    last: Option<Read>,
    pub(super) has_last_failed: bool,
    /// How long the last successful read took.
    pub(super) latency: Duration,
    /// Whether the roster is known to have changed, or will be needed soon.
    pub(super) is_wanted: bool,
}

impl Reads {
    pub(super) const fn begin(&mut self, now: Moment, arrivals: u64) {
        self.in_flight = Some(Read { at: now, arrivals });
        self.is_wanted = false;
    }

    /// A failed read counts as a read, because the lease matters more than the order.
    pub(super) fn on_answer(&mut self, now: Moment, has_succeeded: bool) {
        let Some(read) = self.in_flight.take() else { return };
        self.last = Some(Read { at: now, ..read });
        self.has_last_failed = !has_succeeded;
        if has_succeeded {
            self.latency = now.since(read.at);
        }
    }

    pub(super) const fn forget_last(&mut self) {
        self.last = None;
    }

    pub(super) fn in_flight_since(&self) -> Option<Moment> {
        self.in_flight.map(|read| read.at)
    }

    pub(super) fn last_at(&self) -> Option<Moment> {
        self.last.map(|read| read.at)
    }

    /// How many waiters had come when the last read began.
    pub(super) fn last_arrivals(&self) -> u64 {
        self.last.map_or(0, |read| read.arrivals)
    }

    /// `arrival` is the number of the waiter. It matters only if other nodes want the lease too.
    pub(super) fn freshness(&self, now: Moment, arrival: u64, is_contended: bool) -> Freshness {
        match self.last {
            Some(read) if is_contended && read.arrivals < arrival => Freshness::BeforeArrival,
            _ => Freshness::of(now, self.last_at()),
        }
    }
}
