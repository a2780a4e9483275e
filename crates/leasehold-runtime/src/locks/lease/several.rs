//! [`MultiHold`], which runs work that needs several leases at once.
//!
//! Each lease gets its own *hold*: a background task that acquires, renews and releases it. The holds share
//! one [`WorkState`], and their claims are combined into one [`ScopedTerm`], so losing any lease ends the
//! work.
//!
//! The leases are acquired one by one in the order of their names, so two callers cannot deadlock with each
//! other (I30 in `docs/invariants.md`). One pass over the names is a *round*. If a lease is lost while the
//! round waits for a later one, all are released, and a new round begins if the caller has time left.

use super::{
    Lease, TimeLimit, Verbosity,
    erased::{ErasedOutput, ErasedWork},
    handle::{EndedHold, HoldHandle, join_all},
    holding::WorkSite,
    nesting::Nesting,
    scoped::ScopedTerm,
};
use crate::{
    locks::holding::holder::BY_CALLER,
    node::{
        error::{ConfigError, HoldError},
        queue::Access,
    },
    term::{
        ElectedWorker, Term, WorkState,
        finished::Finished,
        worker::{BoxError, SharedError},
    },
};
use leasehold_core::{LeaseName, Moment};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::oneshot, task::JoinSet};
use tracing::Instrument;

/// The maximum number of names in one [`MultiHold`].
const MAX_NAMES: usize = 64;
/// The wait for a lease once the caller's time is used up. It is not zero, because zero means `try_once`.
const MIN_WAIT: Duration = Duration::from_millis(1);

/// Coordinates the holds of all leases that one piece of work needs.
pub(super) struct MultiHold {
    /// The caller's builder, whose settings apply to every name.
    lease: Lease,
    /// The name that was passed to `Node::lease`. The work receives the term of this lease.
    primary_name: LeaseName,
    /// All names, including the primary one, in the order of acquisition.
    names: BTreeMap<LeaseName, Access>,
    /// The leases that the calling task already holds.
    nesting: Nesting,
    verbosity: Verbosity,
    /// When the call began. The caller's time limit covers all rounds together.
    started_at: Moment,
    /// The holds that the current round has started.
    holds: Vec<HoldHandle>,
}

/// The result of the work, and how its hold ended.
pub(super) struct Outcome<T> {
    /// What the work returned, or its panic. `None` if it never began or was cancelled.
    pub(super) work_result: Option<std::thread::Result<T>>,
    /// The report on the leases, or the reason why they were not acquired.
    pub(super) hold_result: Result<EndedHold, HoldError>,
    /// Whether the caller's closure was called.
    pub(super) has_begun: bool,
}

/// Why a round did not acquire all leases.
enum RoundError {
    /// The hold of a lease could not be started.
    Start(Box<HoldError>),
    /// A hold has ended or is about to end. Joining the holds of the round yields the cause.
    HoldEnded,
}

impl From<HoldError> for RoundError {
    fn from(error: HoldError) -> Self {
        Self::Start(Box::new(error))
    }
}

impl MultiHold {
    /// Collects and checks the names. A repeated name counts once, and exclusive access wins over shared.
    pub(super) fn new(lease: Lease, verbosity: Verbosity) -> Result<Box<Self>, ConfigError> {
        let primary_name = lease.choice.clone()?.name;
        let mut names = BTreeMap::from([(primary_name.clone(), lease.access)]);
        for (name, access) in &lease.others {
            let merged_access = names.entry(name.clone()).or_insert(*access);
            if !access.is_shared() {
                *merged_access = Access::Exclusive;
            }
        }
        if names.len() > MAX_NAMES {
            return Err(ConfigError::TooManyNames { names: names.len(), max: MAX_NAMES });
        }

        let nesting = Nesting::here(lease.node.context());
        for (name, access) in &names {
            lease.options.check_access(name, *access)?;
            nesting.refuse(name)?;
        }
        let started_at = lease.node.context().now();
        Ok(Box::new(Self { lease, primary_name, names, nesting, verbosity, started_at, holds: Vec::new() }))
    }

    /// Acquires the leases, and runs the work in its own task.
    ///
    /// With a single lease, the work is a child actor of the actor that renews the lease. Here it is a plain
    /// task, because an actor cannot have one supervisor for each lease.
    pub(super) async fn spawn(
        self: Box<Self>,
        work: ErasedWork,
    ) -> Result<Finished<ErasedOutput>, HoldError> {
        let name = self.primary_name.clone();
        let ctx = self.lease.node.context();
        let runtime = ctx.internal_runtime.clone();
        let trace_origin = ctx.traces.caller();
        let hold = Box::pin(self.acquire_and_spawn_work(work)).in_current_span();
        let task = spawn_abort_on_drop(&runtime, async move { trace_origin.poll(hold).await });
        task.await.unwrap_or_else(|| Err(HoldError::stopped(name)))
    }

    /// The body of the task that [`Self::spawn`] starts. The work gets a second task, and the hold handles
    /// stay in this one, so dropping them ends the terms even if the work blocks its thread.
    async fn acquire_and_spawn_work(
        mut self: Box<Self>,
        work: ErasedWork,
    ) -> Result<Finished<ErasedOutput>, HoldError> {
        let combined_term = self.acquire().await.map_err(|error| error.with_begun(false))?;
        let work_state = combined_term.work.clone();
        let primary_name = self.primary_name.clone();
        let nesting = self.nesting.clone();
        let run_work = move |term: Term| async move {
            let trace_origin = term.work.children.origin().clone();
            let primary_term = term.of(primary_name).unwrap_or(term);
            let future = Box::pin(nesting.enclose(primary_term, |term| work.run(term)));
            trace_origin.poll(future).await.map_err(WorkError::new)
        };

        // Count the work as blocked until its first poll, so that a task that never runs loses the leases.
        work_state.liveness.expect_poll();
        let work_future = combined_term.run(run_work, WorkError::describe);
        let work_task = ElectedWorker::scope(self.lease.owner.worker.clone(), work_future);
        let task_result =
            spawn_abort_on_drop(&self.lease.node.context().worker_runtime, work_task).await.flatten();
        let hold_result = self.join().await;

        // A panic's payload can be discarded, because `hold_result` has its message.
        let work_result =
            task_result.and_then(Result::ok).map(|result| result.map_err(WorkError::into_inner));
        hold_result
            .and_then(|report| report.into_result(work_result))
            .map_err(|error| error.with_begun(work_state.has_begun()))
    }

    /// Acquires all leases, runs the work in the caller's task, and waits for the releases. `describe_error`
    /// turns an error of the work into the message that is reported for it.
    pub(super) async fn run<T, E, Fut>(
        mut self: Box<Self>,
        work: impl FnOnce(Term) -> Fut,
        describe_error: fn(&E) -> Arc<str>,
    ) -> Outcome<Result<T, E>>
    where
        Fut: Future<Output = Result<T, E>>,
    {
        let mut has_begun = false;
        let combined_term = match self.acquire().await {
            Ok(term) => term,
            Err(error) => return Outcome { work_result: None, hold_result: Err(error), has_begun },
        };
        let run_work = |term: Term| {
            has_begun = true;
            self.nesting.clone().enclose(term.of(&self.primary_name).unwrap_or(term), work)
        };
        let work_result = combined_term.run(run_work, describe_error).await;
        Outcome { work_result, hold_result: self.join().await, has_begun }
    }

    /// Acquires all leases. Starts over if one is lost during the wait for another, and time is left.
    pub(super) async fn acquire(&mut self) -> Result<ScopedTerm, HoldError> {
        loop {
            let round_error = match self.try_round().await {
                Ok(term) => return Ok(term),
                Err(error) => error,
            };
            // Wait for the releases of the failed round, whatever the cause of the failure.
            let hold_result = self.join().await;
            let error = match round_error {
                RoundError::Start(error) => return Err(*error),
                RoundError::HoldEnded => hold_result?.into_error(),
            };
            let should_retry = matches!(error, HoldError::Lost(_)) && !self.time_left().is_zero();
            if !should_retry {
                return Err(error);
            }
        }
    }

    /// Acquires each lease in order. A failure drops the combined term, which makes the holds release the
    /// leases acquired so far.
    async fn try_round(&mut self) -> Result<ScopedTerm, RoundError> {
        let ctx = self.lease.node.context();
        let work_state = Arc::new(WorkState::new(
            ctx.clock.clone(),
            ctx.worker_runtime.clone(),
            self.lease.owner.worker.clone(),
        ));
        let mut combined_term = ScopedTerm::without_claims(ctx.clone(), work_state.clone());
        for (name, access) in &self.names {
            let lease = self.single_lease(name, *access);
            let (term_tx, mut term_rx) = oneshot::channel();
            let start = lease.begin(
                WorkSite::Caller(term_tx),
                &self.nesting,
                Some(work_state.clone()),
                self.verbosity,
            )?;
            let mut hold = start.await?;

            // Wait for this lease, unless one of the earlier leases ends first.
            let term_result = tokio::select! {
                biased;
                () = combined_term.wait_for_kill() => None,
                result = &mut term_rx => Some(result),
            };
            let Some(term_result) = term_result else {
                // A hold releases its lease only once its term is dropped. A term may have just arrived in
                // the channel, so the receiver must be dropped before the hold is joined.
                drop(combined_term);
                drop(term_rx);
                hold.stop.stop(Duration::ZERO, BY_CALLER.into(), "another lease of the hold has ended");
                // Discard this report, because the cause is in that of the earlier lease.
                let _ = hold.join().await;
                return Err(RoundError::HoldEnded);
            };
            self.holds.push(hold);
            // The channel closes without a term if the hold has given up.
            combined_term.add(term_result.map_err(|_| RoundError::HoldEnded)?);
        }
        if combined_term.may_begin() { Ok(combined_term) } else { Err(RoundError::HoldEnded) }
    }

    /// Returns the builder for the next lease of the round, with the caller's settings.
    fn single_lease(&self, name: &LeaseName, access: Access) -> Lease {
        let base = Lease::with(self.lease.node.clone(), name.clone(), self.lease.options.clone());
        Lease {
            owner: self.lease.owner.clone(),
            // Only the first lease waits for a saturated store, because waiting for a later one would tie up
            // the leases already acquired.
            needs_admission: self.holds.is_empty(),
            access,
            wait: self.next_wait(),
            is_in_span: self.lease.is_in_span,
            ..base
        }
    }

    /// Returns what remains of the caller's time limit.
    fn time_left(&self) -> Duration {
        self.lease.wait.limit().saturating_sub(self.lease.node.context().now().since(self.started_at))
    }

    /// Returns how long to wait for the next lease.
    fn next_wait(&self) -> TimeLimit {
        match self.lease.wait {
            TimeLimit::Forever | TimeLimit::For(Duration::ZERO) => self.lease.wait,
            TimeLimit::For(_) => TimeLimit::For(self.time_left().max(MIN_WAIT)),
        }
    }

    /// Waits for all holds of the round, and merges their reports.
    async fn join(&mut self) -> Result<EndedHold, HoldError> {
        join_all(self.take_holds(), &self.primary_name).await
    }

    /// Takes the handles of the current round. Dropping a handle stops its hold.
    pub(super) fn take_holds(&mut self) -> Vec<HoldHandle> {
        std::mem::take(&mut self.holds)
    }
}

/// Runs a task that is aborted when this future is dropped. Returns `None` if the task does not complete.
async fn spawn_abort_on_drop<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let mut tasks = JoinSet::new();
    tasks.spawn_on(task, runtime);
    tasks.join_next().await?.ok()
}

/// Wraps the error of the work. The compiler cannot prove that a future is `Send` if a bare `dyn Error` is
/// among its type parameters.
struct WorkError(SharedError);

impl WorkError {
    fn new(error: BoxError) -> Self {
        Self(error.into())
    }

    fn describe(&self) -> Arc<str> {
        self.0.to_string().into()
    }

    fn into_inner(self) -> SharedError {
        self.0
    }
}
