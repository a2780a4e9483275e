//! The caller's handle to the task of a hold, and the conversion of the task's report into the caller's
//! result.
//!
//! A *hold* is one use of a lease, from the wait for it to its release. Its *term* is the time during which
//! the lease is held, and the *standing* of a term says whether it is held, at risk or lost.

use super::{
    holding::WorkSite,
    inbox::StopHandle,
    request::Abandoned,
    task::{HoldArgs, HoldReport, HoldTask},
};
use crate::{
    locks::holding::holder::{BY_CALLER, TermReport},
    node::error::HoldError,
    observe::{
        event::WorkerOutcome,
        standing::{Standings, Stood},
    },
    term::{finished::Finished, worker::SharedError},
};
use leasehold_core::{LeaseName, Lost, Release};
use std::time::Duration;
use tokio::task::JoinHandle;
use tracing::{Instrument, Span};

/// A handle to a spawned [`HoldTask`]. Dropping it stops the hold.
pub(super) struct HoldHandle {
    name: LeaseName,
    task: JoinHandle<Result<HoldReport, Abandoned>>,
    standings: Standings,
    pub(super) stop: StopHandle,
}

/// The report of a hold whose term has ended.
pub(super) struct EndedHold {
    report: HoldReport,
    /// Set if the term ended involuntarily.
    lost: Option<Lost>,
    /// Each change of the term's standing, in order.
    standings: Vec<Stood>,
}

impl HoldHandle {
    /// Spawns `task` in `span`, on the node's internal runtime.
    pub(super) fn spawn(
        task: HoldTask,
        args: Box<HoldArgs>,
        site: WorkSite,
        standings: Standings,
        span: Span,
    ) -> Self {
        let ctx = task.inbox.ctx.clone();
        let name = args.choice.name.clone();
        let stop = task.inbox.stop_handle();
        let join_handle = ctx.internal_runtime.spawn(task.run(args, site).instrument(span));
        Self { name, task: join_handle, standings, stop }
    }

    /// Waits for the task to end. Fails if the lease was never acquired, or if the node has ended. A task
    /// that panicked or was cancelled leaves no report, and is treated as stopped.
    pub(super) async fn join(&mut self) -> Result<EndedHold, HoldError> {
        let outcome = (&mut self.task).await.unwrap_or(Err(Abandoned::Stopped));
        let report = outcome.map_err(|abandoned| abandoned.into_error(self.name.clone()))?;

        // The holder has sent its last standing before its report.
        let standings = self.standings.take_unread();

        let TermReport { fence, cause, .. } = &*report.term;
        let lost = (!cause.is_voluntary()).then(|| Lost::new(report.name.clone(), *fence, cause.clone()));
        Ok(EndedHold { report, lost, standings })
    }
}

/// Stops the hold without a grace period, because nobody waits for its result any more. This has no effect if
/// the task has ended.
impl Drop for HoldHandle {
    fn drop(&mut self) {
        self.stop.stop(Duration::ZERO, BY_CALLER.into(), "the future that waited for the work was dropped");
    }
}

/// Waits for the holds of all leases that the work used, and merges their reports under the name
/// `primary_name`.
pub(super) async fn join_all(
    holds: Vec<HoldHandle>,
    primary_name: &LeaseName,
) -> Result<EndedHold, HoldError> {
    // Join every hold before returning an error, so that no release is still under way.
    let mut results = Vec::new();
    for mut hold in holds {
        results.push(hold.join().await);
    }
    let mut ended_holds = results.into_iter().collect::<Result<Vec<_>, _>>()?;
    // Move the primary lease to the front (`false` sorts first), because `merge` keeps the first name.
    ended_holds.sort_by_key(|hold| hold.report.name != *primary_name);
    ended_holds.into_iter().reduce(EndedHold::merge).ok_or_else(|| HoldError::stopped(primary_name.clone()))
}

impl EndedHold {
    /// Returns whether neither a loss nor a failure has ended the term.
    pub(super) fn is_intact(&self) -> bool {
        self.lost.is_none() && !matches!(self.report.term.worker, WorkerOutcome::Failed(_))
    }

    /// Merges in the report of another lease of the same work. Keeps the name and the fencing token of
    /// `self`, the first loss, and the first release that was not confirmed.
    fn merge(mut self, other: Self) -> Self {
        self.lost = self.lost.or(other.lost);
        // `Killed` names no cause, so prefer the outcome that the other lease has recorded.
        if self.report.term.worker == WorkerOutcome::Killed {
            self.report.term.worker = other.report.term.worker;
        }
        if self.report.term.release == Some(Release::Released) {
            self.report.term.release = other.report.term.release;
        }
        self
    }

    /// Returns the error that explains why the work did not complete.
    pub(super) fn into_error(self) -> HoldError {
        let HoldReport { name, term } = self.report;
        match term.worker {
            WorkerOutcome::Failed(message) => HoldError::Panicked { name, message },
            _ => self.lost.map_or_else(|| HoldError::stopped(name), HoldError::Lost),
        }
    }

    /// Builds the caller's result. `work_result` is `None` if the work did not complete.
    pub(super) fn into_result<T>(
        self,
        work_result: Option<Result<T, SharedError>>,
    ) -> Result<Finished<T>, HoldError> {
        let Some(work_result) = work_result else { return Err(self.into_error()) };
        let Self { report: HoldReport { name, term }, lost: loss, standings } = self;
        let TermReport { fence, release, has_interrupted_actor: interrupted, .. } = *term;
        let lost = loss.map(|loss| loss.cause);
        match work_result {
            Ok(output) => Ok(Finished { output, fence, lost, interrupted, release, standings }),
            Err(error) => {
                let held = Box::new(Finished { output: (), fence, lost, interrupted, release, standings });
                Err(HoldError::Failed { name, held, error })
            }
        }
    }
}
