//! The spans of one handoff, at the leader, and which ends of its worker are errors.

use crate::observe::{
    event::WorkerOutcome,
    failure::{Failure, WorkerEnd, truncate},
    telemetry::{OwnedSpan, PendingSpan, Traces, integer, record_cancelled},
};
use leasehold_core::{
    Claim, WorkEnd,
    handoff::{Ask, Ending, HandoffId, Kept, Step, To, Vacated},
};
use std::time::Duration;
use tracing::Span;

pub(super) struct HandoffSpans {
    /// The span of the present step, unless that is the worker's finishing.
    pub(super) step: Option<Span>,
    /// The span of the worker's finishing, which is needed before its step is reported.
    quiesce: Option<OwnedSpan>,
    /// After its children, so that it ends last.
    pub(super) whole: PendingSpan,
    /// Whether another replica was named or asked.
    has_candidate: bool,
    /// Whether the successor is ready, and has not withdrawn.
    is_ready: bool,
    /// The last candidate that has declined, and its reason.
    declined: Option<String>,
}

impl HandoffSpans {
    pub(super) fn new(traces: &Traces, claim: &Claim, id: HandoffId, ask: &Ask) -> Self {
        Self {
            step: None,
            quiesce: None,
            whole: traces.handoff(claim, id, ask),
            has_candidate: matches!(&ask.to, To::Replica(to) if *to != claim.replica),
            is_ready: false,
            declined: None,
        }
    }

    pub(super) fn quiesce(&mut self) -> Span {
        self.quiesce.get_or_insert_with(|| Traces::quiesce(&self.whole)).clone()
    }

    pub(super) fn on_step(&mut self, step: &Step, worker: &WorkerEnd) {
        match step {
            Step::Proposed(_) => self.has_candidate = true,
            Step::Ready(_) => {
                self.is_ready = true;
                self.declined = None;
            }
            Step::Declined(by, why) => {
                self.declined = Some(format!("{by}: {why}"));
                if std::mem::take(&mut self.is_ready) {
                    // The successor was chosen already, so the present step goes on.
                    return;
                }
            }
            Step::Quiescing => drop(self.quiesce()),
            // The worker has ended unasked, so a candidate that has not answered yet is not to blame.
            Step::Joined if self.quiesce.is_none() => self.has_candidate = self.declined.is_some(),
            Step::Resuming | Step::Joined => self.end_quiesce(step.as_str(), worker),
            // The wait for the successor continues.
            Step::Starting(_) => return,
            _ => {}
        }
        let next = Traces::handoff_step(&self.whole, step);
        let Some(before) = std::mem::replace(&mut self.step, next) else { return };
        before.record("outcome", step.as_str());
        match step {
            Step::Released(Some(successor)) => {
                before.record("successor", successor.as_str()).record("heir", successor.as_str());
            }
            Step::Declined(_, why) => {
                before.record("reason", &*truncate(why));
            }
            // The worker is asked to finish while a proposal is open only if the search was given up.
            Step::Silent(_) | Step::Quiescing => {
                Failure::new("silent", "the candidate was not ready in time").record(&before);
            }
            _ => {}
        }
    }

    fn end_quiesce(&mut self, outcome: &str, worker: &WorkerEnd) {
        if let Some(quiesce) = self.quiesce.take() {
            worker.record(quiesce.record("outcome", outcome));
        }
    }

    pub(super) fn end(mut self, ending: &Ending, gap: Option<Duration>, worker: &WorkerEnd) {
        let failure = self.failure(ending, gap);
        for last in self.step.take().iter().chain(self.quiesce.take().as_deref()) {
            last.record("outcome", ending.as_str());
            if let Some(failure) = &failure {
                failure.record(last);
            }
        }
        self.whole.record("worker", worker.name);
        match ending {
            Ending::Done { to, .. } => {
                self.whole.record("to", to.as_str()).record("warm", self.is_ready);
            }
            Ending::Released(_) => {
                self.whole.record("warm", false);
            }
            Ending::Aborted(_) => {}
        }
        if let Some(gap) = gap {
            self.whole.record("gap_us", integer(gap.as_micros()));
        }
        // A worker that fails during the search ends the search, and is then the cause of the ending.
        self.whole.set_outcome(ending.as_str(), worker.failure.as_ref().or(failure.as_ref()));
    }

    /// What went wrong with the move itself.
    fn failure(&self, ending: &Ending, gap: Option<Duration>) -> Option<Failure> {
        let failure = Failure::of_handoff(ending, self.has_candidate);
        match ending {
            Ending::Done { to, .. } if gap.is_none() => Some(Failure::new(
                "unconfirmed",
                format_args!("{to} was still starting when the time was over"),
            )),
            Ending::Aborted(Kept::NobodyReady | Kept::Withdrawn)
            | Ending::Released(Vacated::ToAnyone | Vacated::Withdrawn | Vacated::NotStarted) => {
                Some(failure?.with_message(self.declined.clone()))
            }
            _ => failure,
        }
    }
}

/// A step is still open here only if the node was killed, as at the end of a shutdown's time.
impl Drop for HandoffSpans {
    fn drop(&mut self) {
        for open in self.step.iter().chain(self.quiesce.as_deref()) {
            record_cancelled(open, "the handoff was cut off in this step");
        }
    }
}

/// `reported` is what a worker that has returned says of its work, such as a command.
pub(super) fn worker_end(outcome: &WorkerOutcome, reported: WorkEnd, is_interrupted: bool) -> WorkerEnd {
    const KILLED: &str = "the worker had not stopped when its time was over, and was killed";
    let (name, kind, message) = match (outcome, reported) {
        (WorkerOutcome::Failed(why), _) => ("failed", "worker-failed", &**why),
        (WorkerOutcome::NotStarted(why), _) => ("not-started", "worker-failed", &**why),
        (WorkerOutcome::Killed, _) => ("killed", "worker-killed", KILLED),
        (_, WorkEnd::Killed) if is_interrupted => ("killed", "worker-killed", KILLED),
        (_, WorkEnd::Killed) => return WorkerEnd { name: "terminated", failure: None },
        (_, WorkEnd::Failed) => ("failed", "worker-failed", "the work was reported as failed"),
        _ if is_interrupted => ("interrupted", "worker-interrupted", "the worker left calls unanswered"),
        _ => return WorkerEnd { name: reported.as_str(), failure: None },
    };
    WorkerEnd { name, failure: Some(Failure::new(kind, message)) }
}
