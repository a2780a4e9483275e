//! Time limits for the steps that end a term.
//!
//! In a handoff, the leader looks for a successor in the *roster*, the store's list of candidates. It then
//! asks its worker to finish (*quiesce*), joins it, and releases the lease (*commit*). The request's `within`
//! limits the search and the quiescing together. The later steps have only the limits given here.

use std::time::Duration;

/// How long each step may take when a term ends. See [`Plan::new`] for the range of the values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Plan {
    /// How long to wait for a new candidate to appear in the roster. The roster is read repeatedly while it
    /// has no candidate to ask.
    pub enlist: Duration,
    /// How long a candidate may take to answer, or to report that it is warming up, before the next is asked
    /// as well. This also limits the last read of the lease's record, which checks for a takeover.
    pub answer: Duration,
    /// How long the worker may take to finish its unit of work in a handoff.
    ///
    /// The search for a successor ends early enough to leave the worker `min(quiesce, within / 2)`, where
    /// `within` is the request's time limit. If the search ends sooner, the worker gets the unused time too,
    /// up to `quiesce` in total. For example, with a `quiesce` of 10 s and a `within` of 12 s, the search
    /// gets up to 6 s, and the worker gets 6 to 10 s.
    pub quiesce: Duration,
    /// How long to wait for a killed worker to end.
    pub join: Duration,
    /// How long to wait for a killed worker after the lease is lost, when the store may already grant it to
    /// another replica.
    pub join_after_loss: Duration,
    /// How long to keep retrying the release while its outcome is unknown.
    pub commit: Duration,
    /// The delay between retries of the release.
    pub retry: Duration,
    /// How long the released lease is reserved for the successor.
    pub window: Duration,
}

/// The lower bound of each step.
const MIN_STEP_TIMEOUT: Duration = Duration::from_millis(1);
/// The upper bound of each step, and of a handoff's `within`. A worker may need hours to finish its batch,
/// but no step may wait forever.
pub(crate) const LONGEST: Duration = Duration::from_hours(24);

impl Default for Plan {
    fn default() -> Self {
        Self {
            enlist: Duration::from_secs(1),
            answer: Duration::from_secs(2),
            quiesce: Duration::from_secs(10),
            join: Duration::from_secs(5),
            join_after_loss: Duration::from_secs(5),
            commit: Duration::from_secs(2),
            retry: Duration::from_millis(100),
            window: Duration::from_secs(2),
        }
    }
}

impl Plan {
    /// Returns `plan` with every value clamped to between a millisecond and a day.
    #[must_use]
    pub fn new(plan: Self) -> Self {
        let clamp = |limit: Duration| limit.clamp(MIN_STEP_TIMEOUT, LONGEST);
        Self {
            enlist: clamp(plan.enlist),
            answer: clamp(plan.answer),
            quiesce: clamp(plan.quiesce),
            join: clamp(plan.join),
            join_after_loss: clamp(plan.join_after_loss),
            commit: clamp(plan.commit),
            retry: clamp(plan.retry),
            window: clamp(plan.window),
        }
    }

    /// Returns the longest time that a handoff with this `within` can take, all steps included.
    ///
    /// This is `within`, capped at one day, plus `join + commit + window + answer`. With the default plan, a
    /// `within` of 30 s gives 41 s.
    #[must_use]
    pub fn longest(&self, within: Duration) -> Duration {
        within.min(LONGEST) + self.after_quiesce()
    }

    /// Returns the longest time that the steps after quiescing can take: join, commit, window, and one last
    /// read of the record.
    pub(crate) fn after_quiesce(&self) -> Duration {
        self.join + self.commit + self.window + self.answer
    }

    /// Returns the part of `within` that the search must leave for the worker to finish.
    pub(crate) fn reserve(&self, within: Duration) -> Duration {
        self.quiesce.min(within / 2)
    }
}
