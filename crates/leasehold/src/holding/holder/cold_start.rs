//! Finds out from the steps of a handoff why the next term begins without its warm-up.

use leasehold_core::{
    ReplicaId,
    handoff::{Ending, Step, Vacated},
};
use std::{collections::BTreeMap, sync::Arc};

/// How many candidates a cause names.
const MAX_NAMED: usize = 3;

#[derive(Default)]
pub(super) struct ColdStart {
    /// Why no candidate was asked, although there may be one.
    obstacle: Option<&'static str>,
    /// The candidates that are still there, each with the reason of its last refusal.
    asked: BTreeMap<ReplicaId, Option<Arc<str>>>,
    successor: Option<ReplicaId>,
    /// How many candidates there were at the last read.
    candidates: usize,
    was_worker_asked: bool,
    is_intended: bool,
    is_renewal_overdue: bool,
}

impl ColdStart {
    /// The term is to end without a search, such as that of a partition that was removed.
    pub(super) const fn on_intended(&mut self) {
        self.is_intended = true;
    }

    pub(super) const fn on_slow_store(&mut self) {
        self.obstacle = Some("the store is too slow to find a successor in the time of the stop");
    }

    pub(super) const fn on_renewal_overdue(&mut self) {
        self.is_renewal_overdue = true;
    }

    pub(super) const fn on_read_begun(&mut self) {
        self.obstacle = Some("the candidates could not be read in time");
    }

    /// A candidate that has left starts nothing, so replicas that all stop do not warn.
    pub(super) fn on_candidates(&mut self, candidates: &[ReplicaId]) {
        self.obstacle = None;
        self.candidates = candidates.len();
        self.asked.retain(|asked, _| candidates.contains(asked));
    }

    pub(super) fn on_step(&mut self, step: &Step) {
        match step {
            Step::Proposed(candidate) => {
                self.successor = None;
                self.asked.entry(candidate.clone()).or_default();
            }
            Step::Declined(candidate, why) => _ = self.asked.insert(candidate.clone(), Some(why.clone())),
            Step::Ready(candidate) => {
                self.asked.insert(candidate.clone(), None);
                self.successor = Some(candidate.clone());
            }
            Step::Quiescing => self.was_worker_asked = true,
            _ => {}
        }
    }

    /// `None` if no term begins cold, or if a lost lease has its own warning.
    pub(super) fn cause(&self, ending: &Ending) -> Option<String> {
        if self.is_intended {
            return None;
        }
        match (ending, &self.successor) {
            (
                Ending::Aborted(_) | Ending::Released(Vacated::Lost | Vacated::Overrun | Vacated::Unsettled),
                _,
            )
            | (Ending::Done { .. }, Some(_)) => None,
            (Ending::Released(why), Some(successor)) => match self.asked.get(successor)? {
                Some(_) if self.candidates <= 1 => None,
                Some(refusal) => Some(format!("{successor} was ready, and has then declined: {refusal}")),
                None => Some(format!("{successor} was ready; {why}")),
            },
            (_, None) if !self.was_worker_asked => (!self.asked.is_empty())
                .then(|| "the worker has ended before a successor was ready".to_owned()),
            (_, None) if self.is_renewal_overdue => Some(
                "a renewal was overdue, so the worker had to stop before a successor was ready".to_owned(),
            ),
            (_, None) if self.asked.is_empty() => self.obstacle.map(str::to_owned),
            (_, None) => {
                let answers = self.asked.iter().take(MAX_NAMED).map(|(candidate, refusal)| match refusal {
                    Some(why) => format!("{candidate} has declined: {why}"),
                    None => format!("{candidate} was not ready after half of the time to stop"),
                });
                Some(answers.collect::<Vec<_>>().join("; "))
            }
        }
    }
}
