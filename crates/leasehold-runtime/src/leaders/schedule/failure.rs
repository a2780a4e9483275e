//! The callback for slots that are given up or overdue.
//!
//! A *slot* is one time at which a schedule is due, and the *ledger* is the store's record of the slots'
//! runs.

use futures_util::{FutureExt, future::BoxFuture};
use leasehold_core::{
    LeaseName,
    internal::sync::lock,
    schedule::{Ledger, PastRun, Slot, SlotOutcome, SlotReport},
};
use std::{
    fmt,
    sync::{Arc, Mutex},
};
use tokio::task::JoinSet;

/// Why [`on_failure`](super::ScheduleBuilder::on_failure) is called.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// A slot has not succeeded, and is not tried again.
    #[non_exhaustive]
    GivenUp {
        /// The slot and its last attempt, which failed, crashed, or was interrupted with
        /// [`AtMostOnce`](super::AtMostOnce).
        run: PastRun,
        /// What that attempt passed to [`Run::keep_output`](super::Run::keep_output), if the ledger has it.
        output: Option<Arc<str>>,
    },
    /// A slot or a retry should have begun more than a minute ago, or a run is still in progress a minute
    /// after the next slot fell due.
    #[non_exhaustive]
    Overdue {
        /// The oldest slot without an outcome.
        slot: Slot,
    },
}

impl Failure {
    const fn slot(&self) -> Slot {
        match self {
            Self::GivenUp { run, .. } => run.slot,
            Self::Overdue { slot } => *slot,
        }
    }

    /// Returns the failure that a report announces, if any. `ledger` is the result of the change that made
    /// the report.
    pub(super) fn of(report: &SlotReport, ledger: &Ledger) -> Option<Self> {
        // An open slot will be retried, so it has not been given up yet.
        if report.is_open || matches!(report.outcome, SlotOutcome::Done | SlotOutcome::Skipped(_)) {
            return None;
        }
        let last_run = ledger.past.iter().find(|run| run.slot == report.slot && !run.is_manual())?;
        // The job's output is stored with the attempt, which its fencing token identifies.
        let failed_attempt =
            ledger.failed_attempts(last_run).into_iter().find(|attempt| attempt.run.fence == last_run.fence);
        let (mut run, output) = match failed_attempt {
            Some(attempt) => (attempt.run, attempt.output),
            None => (last_run.clone(), None),
        };
        // The report has the text of the job's error, which the ledger lacks.
        if run == *last_run {
            run.outcome = report.outcome.clone();
        }
        Some(Self::GivenUp { run, output })
    }
}

/// The *hook*: the `on_failure` callback together with its calls in progress. Dropping the last clone aborts
/// the calls.
#[derive(Clone)]
pub(super) struct FailureHook {
    callback: Arc<dyn Fn(Failure) -> BoxFuture<'static, ()> + Send + Sync>,
    calls: Arc<Mutex<JoinSet<()>>>,
}

impl FailureHook {
    pub(super) fn new<Fut>(callback: impl Fn(Failure) -> Fut + Send + Sync + 'static) -> Self
    where
        Fut: Future<Output = ()> + Send + 'static,
    {
        Self { callback: Arc::new(move |failure| callback(failure).boxed()), calls: Arc::default() }
    }

    /// Runs the callback in its own task, so that a slow or panicking callback does not hold up the schedule.
    /// `name` identifies the schedule in the warning about an unfinished call.
    pub(super) fn call(&self, name: &LeaseName, failure: Failure, runtime: &tokio::runtime::Handle) {
        let callback = self.callback.clone();
        let mut calls = lock(&self.calls);
        // Reap the finished calls, so that the set does not grow without bound.
        while calls.try_join_next().is_some() {}
        let mut guard = WarnOnDrop { schedule: name.clone(), slot: failure.slot(), is_armed: true };
        let call = async move {
            callback(failure).await;
            guard.disarm();
        };
        calls.spawn_on(call, runtime);
    }

    /// Waits for the calls in progress. Dropping the future aborts them.
    pub(super) async fn join(&self) {
        let mut calls = std::mem::take(&mut *lock(&self.calls));
        while calls.join_next().await.is_some() {}
    }
}

/// A guard that logs a warning if a call is aborted or panics, because the call is never retried.
struct WarnOnDrop {
    schedule: LeaseName,
    slot: Slot,
    is_armed: bool,
}

impl WarnOnDrop {
    fn disarm(&mut self) {
        self.is_armed = false;
    }
}

impl Drop for WarnOnDrop {
    fn drop(&mut self) {
        if self.is_armed {
            tracing::warn!(
                target: "leasehold::schedule::failure",
                schedule = %self.schedule, slot = %self.slot,
                "the on-failure hook was cut short, so the failure may not have been reported"
            );
        }
    }
}

impl fmt::Debug for FailureHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FailureHook")
    }
}
