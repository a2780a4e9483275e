//! The deadlines of a graceful stop. They are computed where the stop is requested, and passed down. They can
//! be brought forward, for example by a second request, but are not extended.
//!
//! A replica that stops first announces that in the *roster*, the store's list of a shard group's members. It
//! then looks for successors, and finally stops its workers. Each phase ends at a fixed fraction of the total
//! time, so that a slow phase cannot use up the time of the later ones:
//!
//! | deadline | fraction |
//! |---|---|
//! | `announce_until` | 1/8, and at most [`MAX_ANNOUNCE_TIME`] |
//! | `begin_until` | 1/6 |
//! | `search_until` | 1/2, which leaves workers at least half of the time |
//! | `hold_until` | 9/10 |
//! | `work_until` | all of it |

use leasehold_core::internal::timing::MAX_TTL;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout of a stop for which the user gave none: when a handle is dropped, or a supervisor stops the
/// node.
pub(crate) const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The most time that a shutdown reserves for joining workers and releasing their leases.
const MAX_RELEASE_TIME: Duration = Duration::from_secs(2);
/// The longest time that a shard group waits for the roster to show that this replica is leaving.
const MAX_ANNOUNCE_TIME: Duration = Duration::from_secs(1);

/// The deadlines of the phases of one stop, in chronological order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StopPlan {
    /// When the stop was requested.
    pub(crate) since: Instant,
    /// When a group starts moving its shards, even if the roster does not yet show that this replica is
    /// leaving.
    pub(crate) announce_until: Instant,
    /// When a group must have started to hand over each of its shards.
    pub(crate) begin_until: Instant,
    /// When the search for a successor ends, and workers are asked to stop even without one.
    pub(crate) search_until: Instant,
    /// When a shutdown starts to refuse every new lock. A worker that takes locks in a loop until one fails
    /// then still returns before it is killed.
    pub(crate) hold_until: Instant,
    /// When workers that are still running are killed.
    pub(crate) work_until: Instant,
}

impl StopPlan {
    /// Plans a stop in which workers must finish `within` the given time, which is capped at one day.
    pub(crate) fn new(now: Instant, within: Duration) -> Self {
        let within = within.min(MAX_TTL);
        Self {
            since: now,
            announce_until: now + (within / 8).min(MAX_ANNOUNCE_TIME),
            begin_until: now + within / 6,
            search_until: now + within / 2,
            hold_until: now + within * 9 / 10,
            work_until: now + within,
        }
    }

    /// Plans a node shutdown. A quarter of `within`, capped at [`MAX_RELEASE_TIME`], is reserved for joining
    /// workers and releasing their leases. For example, workers get 3 s of 4 s, or 18 s of 20 s.
    pub(crate) fn of_shutdown(now: Instant, within: Duration) -> Self {
        let within = within.min(MAX_TTL);
        let release_time = (within / 4).min(MAX_RELEASE_TIME);
        Self::new(now, within - release_time)
    }

    /// Returns this plan without time to search for a successor, so that workers are asked to stop at once.
    pub(crate) const fn without_search(self) -> Self {
        Self { announce_until: self.since, begin_until: self.since, search_until: self.since, ..self }
    }

    /// Returns whether the plan leaves any time to search for a successor.
    pub(crate) fn has_search(&self) -> bool {
        self.search_until > self.since
    }

    /// Merges two plans, taking the earlier of each deadline.
    pub(crate) fn min(self, other: Self) -> Self {
        Self {
            since: self.since.min(other.since),
            announce_until: self.announce_until.min(other.announce_until),
            begin_until: self.begin_until.min(other.begin_until),
            search_until: self.search_until.min(other.search_until),
            hold_until: self.hold_until.min(other.hold_until),
            work_until: self.work_until.min(other.work_until),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn deadline_offsets_ms(plan: StopPlan) -> [u128; 5] {
        let times =
            [plan.announce_until, plan.begin_until, plan.search_until, plan.hold_until, plan.work_until];
        times.map(|at| (at - plan.since).as_millis())
    }

    #[test]
    fn shutdown_deadlines_match_documented_fractions() {
        let plan = |within| deadline_offsets_ms(StopPlan::of_shutdown(Instant::now(), within));
        assert_eq!(plan(20 * SECOND), [1000, 3000, 9000, 16_200, 18_000]);
        assert_eq!(plan(4 * SECOND), [375, 500, 1500, 2700, 3000]);
        assert_eq!(plan(Duration::ZERO), [0; 5]);
        assert_eq!(plan(Duration::MAX), plan(MAX_TTL));
    }

    #[test]
    fn merging_keeps_the_earlier_of_each_deadline() {
        let now = Instant::now();
        let first = StopPlan::new(now, 60 * SECOND);
        assert_eq!(first.min(StopPlan::new(now + SECOND, 60 * SECOND)), first);
        let second = StopPlan::new(now + 2 * SECOND, 6 * SECOND);
        assert_eq!(deadline_offsets_ms(first.min(second)), [1000, 3000, 5000, 7400, 8000]);
        assert_eq!(second.min(first), first.min(second));
        assert_eq!(deadline_offsets_ms(first.min(first.without_search())), [0, 0, 0, 54_000, 60_000]);
    }
}
