//! Runs the user's job with its time limit, and turns its result or panic into the outcome of a slot.
//!
//! A *slot* is one time at which the schedule is due. Each run takes place in a *term*, one uninterrupted
//! holding of a lease. A *note* is the state that one term leaves for the next.

use super::{Promise, Run};
use crate::term::{Term, panic_text, worker::BoxError};
use futures_util::FutureExt;
use leasehold_core::{
    LostCause, Moment, WorkEnd,
    internal::CurrentRun,
    schedule::{Definition, SlotOutcome},
};
use std::{
    fmt,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

type JobFuture = Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send>>;

/// How a run has ended, and who has worded that.
pub(super) enum JobOutcome {
    /// An outcome in leasehold's words, which the ledger keeps as it is.
    Own(SlotOutcome),
    /// The text of the job's error or panic.
    UserError(Arc<str>),
}

/// The job of a schedule, and its time limits. Clones share the same job.
#[derive(Clone)]
pub(super) struct Job {
    work: Arc<dyn Fn(Run) -> JobFuture + Send + Sync>,
    /// How long the lease is kept from the start of a run, even if the job ends sooner.
    pub(super) at_least_for: Duration,
    /// The timeout of one run.
    pub(super) at_most_for: Option<Duration>,
}

impl Job {
    /// Erases the type of `work`. The promise `P` checks the value that each run returns.
    pub(super) fn new<P, F, Fut, E>(work: F, at_least_for: Duration, at_most_for: Option<Duration>) -> Self
    where
        P: Promise,
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<P::Done, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        let boxed_work = move |run: Run| -> JobFuture {
            let future = work(run.clone());
            Box::pin(async move { P::check(&run, future.await.map_err(Into::into)?) })
        };
        Self { work: Arc::new(boxed_work), at_least_for, at_most_for }
    }

    /// Runs the job once. A panic or a timeout counts as a failure. An unsuccessful run still leaves the
    /// latest note for the next term.
    pub(super) async fn run(&self, run: Run) -> JobOutcome {
        let term = run.term.clone();
        let outcome = self.call(run).await;
        if matches!(outcome, JobOutcome::Own(SlotOutcome::Done)) {
            return outcome;
        }

        // Leave the job's own note if it wrote one, and otherwise the inherited one, so that the next attempt
        // does not start without state.
        let own_note = term.claim.take_note();
        if let Some(note) = own_note.as_ref().or_else(|| term.inherited()) {
            // The note cannot be too large, because a note of this size was accepted before.
            let _ = term.leave_note(note.bytes().to_vec());
        }
        outcome
    }

    /// Calls the job with its timeout, and converts the result into an outcome. Unless the job succeeds, also
    /// records in the term that its work was killed or has failed. If the lease is lost, the job is not called.
    async fn call(&self, run: Run) -> JobOutcome {
        let term = run.term.clone();
        let work = self.work.clone();
        let current = CurrentRun { lease: term.name().clone(), fence: term.fence() };
        // Called inside `catch_unwind`, because the closure itself may panic.
        let future = AssertUnwindSafe(current.scope(async move { work(run).await })).catch_unwind();
        // The process may have been paused while it claimed the slot, and another replica may run it by now.
        if term.check().is_err() {
            term.pass_on();
            return JobOutcome::Own(SlotOutcome::Interrupted);
        }
        let result = match self.at_most_for {
            Some(limit) => match tokio::time::timeout(limit, future).await {
                Ok(result) => result,
                Err(_) => {
                    term.work_ended(WorkEnd::Killed);
                    return failed_outcome(&format!("it took longer than {limit:?}, and was stopped"));
                }
            },
            None => future.await,
        };

        // A resource has refused a write, so the job has not done its work, whatever it returns.
        if let Some(LostCause::Stale(stale)) = term.grant().cause() {
            term.work_ended(WorkEnd::Failed);
            return failed_outcome(&stale.to_string());
        }

        // The task that holds the lease goes on to record the outcome and then returns normally, so the term
        // would count as finished. Mark it as failed, unless it already has another ending.
        let has_succeeded = matches!(result, Ok(Ok(())));
        if !has_succeeded && term.work.end() == WorkEnd::Finished {
            term.work_ended(WorkEnd::Failed);
        }
        match result {
            Ok(Ok(())) => JobOutcome::Own(SlotOutcome::Done),
            Ok(Err(error)) => classify_error(&term, &*error),
            Err(panic) => JobOutcome::UserError(panic_text("the job", &*panic)),
        }
    }
}

/// Classifies a job's error. A job that was asked to stop reports unfinished work as an error, so that counts
/// as an interruption rather than a failure.
fn classify_error(term: &Term, error: &(dyn std::error::Error + Send + Sync)) -> JobOutcome {
    if term.is_quiescing() {
        JobOutcome::Own(SlotOutcome::Interrupted)
    } else {
        JobOutcome::UserError(error.to_string().into())
    }
}

fn failed_outcome(reason: &str) -> JobOutcome {
    JobOutcome::Own(SlotOutcome::Failed(reason.into()))
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Job")
    }
}

/// The version of this replica's job.
#[derive(Debug)]
pub(super) struct JobVersion {
    /// The hash of the text that was passed to `ScheduleBuilder::job_version`.
    pub(super) hash: u64,
    pub(super) state: Mutex<VersionState>,
}

/// What the `versions` module remembers between two reads of the schedule.
#[derive(Debug, Default)]
pub(super) struct VersionState {
    /// When the version must be written to the store again; `None` until the first write succeeds.
    pub(super) renew_at: Option<Moment>,
    /// Another definition that was last found to have the same job.
    pub(super) compatible_definition: Option<Definition>,
}

impl JobVersion {
    pub(super) fn new(hash: u64) -> Self {
        Self { hash, state: Mutex::default() }
    }
}
