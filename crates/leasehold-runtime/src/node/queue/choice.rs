//! Describes what a caller waits for: which leases, with which access, and for how long.

use leasehold_core::{LeaseName, Timing};
use std::{num::NonZeroU16, sync::Arc, time::Duration};

/// The index of a plain lease in [`LeaseChoice::places`].
pub(crate) const ONLY_PLACE: usize = 0;

/// The round trips for reading all places and then requesting a free one.
const ROUND_TRIPS_WITH_READ: usize = 2;
/// How many places must have been refused before all are read, because that read can be large.
const MIN_REFUSALS_BEFORE_READ: usize = 2;

/// A set of leases, called *places*, of which a caller wants any one. A plain lease is a choice with one
/// place.
#[derive(Debug, Clone)]
pub(crate) struct LeaseChoice {
    /// The name of the lease or semaphore, as given by the caller.
    pub(crate) name: LeaseName,
    /// The name of the roster that lists the waiters.
    pub(crate) roster: LeaseName,
    pub(crate) places: Arc<[LeaseName]>,
}

impl LeaseChoice {
    /// Returns whether this is a semaphore. Its places never have the semaphore's own name, even if there is
    /// only one.
    pub(crate) fn is_semaphore(&self) -> bool {
        self.places[0] != self.name
    }

    /// Returns the number of places, if this is a semaphore.
    pub(crate) fn limit(&self) -> Option<NonZeroU16> {
        if self.is_semaphore() { NonZeroU16::new(u16::try_from(self.places.len()).ok()?) } else { None }
    }
}

impl From<LeaseName> for LeaseChoice {
    fn from(name: LeaseName) -> Self {
        Self { roster: name.clone(), places: Arc::new([name.clone()]), name }
    }
}

/// Returns whether reading all places is cheaper than asking for the `untried` ones in turn, after `refusals`
/// requests have found their place held.
pub(crate) const fn should_read_places(refusals: usize, untried: usize) -> bool {
    refusals >= MIN_REFUSALS_BEFORE_READ && untried > ROUND_TRIPS_WITH_READ
}

/// How a caller wants its lease. Only a plain lease can be shared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Exclusive,
    Shared,
    /// Like `Shared`, but ignores the waiters when it can join a live shared term, or take a lease that is
    /// reserved for its replica.
    SharedAtOnce,
}

impl Access {
    pub(crate) const fn is_shared(self) -> bool {
        !matches!(self, Self::Exclusive)
    }
}

/// The settings of a caller that matter to its queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) access: Access,
    pub(crate) priority: i32,
    pub(crate) timing: Timing,
    /// Whether the store should end the lease as soon as this process dies.
    pub(crate) crash_witness: bool,
    /// How long the store keeps the lease after its use, if not for ever.
    pub(crate) forget_after: Option<Duration>,
    /// The caller's time limit. It can be zero only for shared access; exclusive callers that do not wait
    /// bypass the queue.
    pub(crate) wait: Duration,
    /// The minimum time allowed for the store to respond, however short `wait` is.
    pub(crate) progress_timeout: Duration,
}

impl Demand {
    /// Returns whether the caller asks only once, and so gets no entry in the roster.
    pub(crate) const fn is_try(&self) -> bool {
        self.wait.is_zero()
    }

    /// Returns the longest time for which the caller leaves a free place to the waiters ahead: a third of its
    /// wait. Shared callers have a minimum, because a stream of them with short waits would otherwise starve
    /// an exclusive caller.
    pub(super) fn max_yield_time(&self) -> Duration {
        let minimum = if self.access.is_shared() { self.progress_timeout } else { Duration::ZERO };
        minimum.max(self.wait / 3)
    }
}
