//! Works out from the steps of a handoff why the next term may begin *cold*, that is, without the result of
//! the user's warm-up. The leader logs the explanation as a warning.

use leasehold_core::{
    ReplicaId,
    handoff::{Ending, Step, Vacated},
};
use std::{collections::BTreeMap, sync::Arc};

/// The most candidates that one warning names.
const MAX_CANDIDATES_IN_WARNING: usize = 3;

/// The facts about one handoff that could explain a cold start.
#[derive(Default)]
pub(super) struct ColdStart {
    /// What prevented the search for candidates, if anything.
    obstacle: Option<&'static str>,
    /// The candidates that were asked and have not left, each with the reason of its last refusal.
    asked_candidates: BTreeMap<ReplicaId, Option<Arc<str>>>,
    /// The candidate that has reported that it is ready, unless another was asked since.
    successor: Option<ReplicaId>,
    /// How many candidates there were at the last read.
    candidate_count: usize,
    was_worker_asked_to_stop: bool,
    /// Whether the term deliberately ends without a successor, so that no warning is due.
    is_warning_suppressed: bool,
    /// Whether the search for a successor was cut short because the lease was about to be lost.
    is_renewal_overdue: bool,
}

impl ColdStart {
    /// Records that the term deliberately ends without a successor, for example because its partition was
    /// removed.
    pub(super) const fn suppress_warning(&mut self) {
        self.is_warning_suppressed = true;
    }

    /// Records that the search for a successor was skipped, because the store is too slow.
    pub(super) const fn on_slow_store(&mut self) {
        self.obstacle = Some("the store is too slow to find a successor in the time of the stop");
    }

    pub(super) const fn on_renewal_overdue(&mut self) {
        self.is_renewal_overdue = true;
    }

    /// Assumes that the read of the candidates times out, until [`Self::on_candidates`] reports its result.
    pub(super) const fn on_read_begun(&mut self) {
        self.obstacle = Some("the candidates could not be read in time");
    }

    /// Records the current candidates, and forgets those that have left. A candidate that has left cannot
    /// start cold. Forgetting it avoids a false warning when all replicas stop together.
    pub(super) fn on_candidates(&mut self, candidates: &[ReplicaId]) {
        self.obstacle = None;
        self.candidate_count = candidates.len();
        self.asked_candidates.retain(|candidate, _| candidates.contains(candidate));
    }

    /// Records who was asked, who has declined or is ready, and whether the worker was asked to stop.
    pub(super) fn on_step(&mut self, step: &Step) {
        match step {
            Step::Proposed(candidate) => {
                self.successor = None;
                self.asked_candidates.entry(candidate.clone()).or_default();
            }
            Step::Declined(candidate, why) => {
                self.asked_candidates.insert(candidate.clone(), Some(why.clone()));
            }
            Step::Ready(candidate) => {
                self.asked_candidates.insert(candidate.clone(), None);
                self.successor = Some(candidate.clone());
            }
            Step::Quiescing => self.was_worker_asked_to_stop = true,
            _ => {}
        }
    }

    /// Returns why the next term may begin cold, or `None` if no warning is due:
    ///
    /// * This replica keeps leading, or a ready successor has taken over.
    /// * No successor was wanted, or there seems to be none.
    /// * The lease was not released in an orderly way. A loss has its own warning.
    pub(super) fn explain(&self, ending: &Ending) -> Option<String> {
        if self.is_warning_suppressed {
            return None;
        }
        match (ending, &self.successor) {
            // This replica keeps leading, or the lease was not released in an orderly way.
            (
                Ending::Aborted(_)
                | Ending::Released(Vacated::Lost | Vacated::Overrun | Vacated::GuardHeld | Vacated::Unsettled),
                _,
            ) => None,
            (Ending::Done { .. }, Some(_)) => None,
            (Ending::Released(why), Some(successor)) => self.explain_with_successor(successor, why),
            (_, None) => self.explain_without_successor(),
        }
    }

    /// Explains why a `successor` that was ready did not take over. Returns `None` if it is no longer a
    /// candidate, or if it declined and there is no other candidate that could start cold.
    fn explain_with_successor(&self, successor: &ReplicaId, why: &Vacated) -> Option<String> {
        match self.asked_candidates.get(successor)? {
            Some(_) if self.candidate_count <= 1 => None,
            Some(refusal) => Some(format!("{successor} was ready, and has then declined: {refusal}")),
            None => Some(format!("{successor} was ready; {why}")),
        }
    }

    /// Explains why no candidate became ready. Returns `None` if there seems to be no candidate.
    fn explain_without_successor(&self) -> Option<String> {
        if !self.was_worker_asked_to_stop {
            if self.asked_candidates.is_empty() {
                return None;
            }
            return Some("the worker has ended before a successor was ready".to_owned());
        }
        if self.is_renewal_overdue {
            return Some(
                "a renewal was overdue, so the worker had to stop before a successor was ready".to_owned(),
            );
        }
        if self.asked_candidates.is_empty() {
            return self.obstacle.map(str::to_owned);
        }

        let mut explanations = Vec::new();
        for (candidate, refusal) in self.asked_candidates.iter().take(MAX_CANDIDATES_IN_WARNING) {
            explanations.push(match refusal {
                Some(why) => format!("{candidate} has declined: {why}"),
                None => format!("{candidate} was not ready after half of the time to stop"),
            });
        }
        Some(explanations.join("; "))
    }
}
