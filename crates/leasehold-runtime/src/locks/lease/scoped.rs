//! Runs work in its caller's task. Such work may borrow, so neither the work nor its renewer can be an actor.
//!
//! The *renewer*, which ends the work if the lease is lost, runs in the hold's background task as a
//! [`ScopedRenewer`]. It sends the caller a [`ScopedTerm`], under which the caller runs the work. The
//! numbered invariants are in `docs/invariants.md`.

use super::inbox::Inbox;
use crate::{
    locks::holding::{
        holder::HeldTerm,
        renewer::{KillOnDrop, RenewerArgs, RenewerEvent, RenewerState, WorkerCell},
    },
    node::context::Context,
    observe::event::WorkerOutcome,
    support::{alarm::Alarm, reply::Callback},
    term::{ClaimState, Term, WorkState, paced, panic_text},
};
use futures_util::{FutureExt, future::select_all};
use leasehold_core::internal::sync::spawn_on;
use std::{future::pending, panic::AssertUnwindSafe, pin::pin, sync::Arc};
use tokio::sync::oneshot;

/// A renewer that runs in the hold's task. Dropping it ends the work, because work must not outlive its
/// renewer (invariant I5).
pub(super) struct ScopedRenewer {
    _guard: KillOnDrop,
    pub(super) state: RenewerState,
}

impl ScopedRenewer {
    /// Starts renewing, and sends the term to the caller. Returns `None` if the term is already over.
    pub(super) fn start(
        inbox: &Inbox,
        holder: &mut HeldTerm,
        term_tx: oneshot::Sender<ScopedTerm>,
    ) -> Option<Self> {
        let (guard, args) = holder.inline_renewer_parts(inbox.callback());
        let mut state = RenewerState::new(inbox.callback(), Alarm::default(), args);
        let mut term = None;
        let start_result = state.begin(|args| {
            term = Some(ScopedTerm::new(args, holder.worker_cell()));
            Some(Callback::to(args.term.work.clone()))
        });
        // Wake the caller last. Tokio keeps the most recently woken task on the current thread, so a task
        // that was woken after the caller could be stuck if the work blocks that thread.
        if let Some(term) = term {
            let _ = term_tx.send(term);
        }
        let renewer = Self { _guard: guard, state };
        start_result.is_ok().then_some(renewer)
    }
}

/// The caller's side of a scoped hold: the state of the work, and one *claim* for each lease that it holds.
/// The leases are released only after this is dropped, and so never while the work runs (invariant I6).
pub(super) struct ScopedTerm {
    ctx: Context,
    pub(super) work: Arc<WorkState>,
    claims: Vec<ScopedClaim>,
    /// The outcome that is reported on drop.
    outcome: WorkerOutcome,
}

/// One of the leases under which the work runs.
struct ScopedClaim {
    state: Arc<ClaimState>,
    /// Signals that the work must be dropped.
    cell: Arc<WorkerCell>,
    /// Reports the end of the work to the hold's task, which then releases the lease.
    holder: Callback<RenewerEvent>,
}

impl ScopedTerm {
    fn new(args: &RenewerArgs, cell: Arc<WorkerCell>) -> Self {
        // Register work that has no actor, so that the release waits for its end.
        cell.mark_started_without_actor();
        // Count the work as blocked until its first poll. Otherwise a caller that has stopped polling would
        // keep a lease that it knows nothing about.
        args.term.work.liveness.expect_poll();
        let claims = vec![ScopedClaim { state: args.term.claim.clone(), cell, holder: args.holder.clone() }];
        Self { ctx: args.ctx.clone(), work: args.term.work.clone(), claims, outcome: WorkerOutcome::Killed }
    }

    /// Creates an empty term, to which [`add`](Self::add) adds claims.
    pub(super) fn without_claims(ctx: Context, work: Arc<WorkState>) -> Self {
        let outcome = WorkerOutcome::NotStarted("it did not get all its leases".into());
        Self { ctx, work, claims: Vec::new(), outcome }
    }

    /// Takes over the claims of `other`, which belongs to the same work.
    pub(super) fn add(&mut self, mut other: Self) {
        self.claims.append(&mut other.claims);
        // Waiting for the next lease does not count as being blocked.
        self.work.liveness.set_idle();
    }

    /// Returns whether every lease is still [trusted](Self::is_trusted), and the work has not been asked to
    /// stop.
    pub(super) fn may_begin(&self) -> bool {
        !self.work.quiesce.is_asked() && self.is_trusted()
    }

    /// Returns whether every lease can still be relied on.
    pub(super) fn is_trusted(&self) -> bool {
        self.claims.iter().all(|claim| claim.state.grant.check().is_ok())
    }

    /// Marks the work under a guard as begun, and returns its term. That work is not a future, so it cannot
    /// be watched for blocking, or cancelled.
    pub(super) fn begin_unwatched(&self) -> Term {
        self.work.begin();
        self.work.quiesce.set_survives_kill();
        // Only an election refuses guards.
        self.work.guards.add();
        self.work.liveness.begin_unwatched();
        self.term()
    }

    /// Ends [unwatched](Self::begin_unwatched) work. This drops `self`, which reports the outcome.
    pub(super) fn end(mut self, outcome: WorkerOutcome) {
        self.outcome = outcome;
        self.work.guards.remove();
    }

    /// Resolves when the term of any claim is over. Cancel safe.
    pub(super) async fn wait_for_kill(&self) {
        match &self.claims[..] {
            [] => pending().await,
            [only] => only.cell.wait_for_kill().await,
            all => drop(select_all(all.iter().map(|claim| Box::pin(claim.cell.wait_for_kill()))).await),
        }
    }

    /// Returns a term that covers all claims. Panics if there are none.
    fn term(&self) -> Term {
        Term::of_claims(self.claims.iter().map(|claim| claim.state.clone()).collect(), self.work.clone())
    }

    /// Runs the work, and returns its result or its panic. Returns `None` if the term ends first.
    /// `describe_error` turns an error of the work into the message that is reported for it.
    ///
    /// The work is dropped before `self`, even if this future is dropped.
    pub(super) async fn run<T, E, Fut>(
        mut self,
        work: impl FnOnce(Term) -> Fut,
        describe_error: fn(&E) -> Arc<str>,
    ) -> Option<std::thread::Result<Result<T, E>>>
    where
        Fut: Future<Output = Result<T, E>>,
    {
        // This outcome is reported if the term ends first, or if this future is dropped.
        self.outcome = WorkerOutcome::Killed;
        let term = self.term();
        let work_future = async {
            term.begin_work().ok()?;
            Some(work(term).await)
        };
        let no_unwind = pin!(AssertUnwindSafe(work_future).catch_unwind());
        // Check for a kill first, so that killed work is not polled again.
        let result = tokio::select! {
            biased;
            () = self.wait_for_kill() => return None,
            result = self.work.liveness.watch(paced(no_unwind, || self.work.quiesce.is_pending())) => result,
        };
        let result = result.transpose()?;

        self.outcome = match &result {
            Ok(Ok(_)) => WorkerOutcome::Finished,
            Ok(Err(error)) => WorkerOutcome::Failed(describe_error(error)),
            Err(panic) => WorkerOutcome::Failed(panic_text("the work", &**panic)),
        };
        Some(result)
    }
}

/// Reports the outcome at once, and allows the release once the tasks that the work has spawned have ended.
impl Drop for ScopedTerm {
    fn drop(&mut self) {
        let claims = std::mem::take(&mut self.claims);
        if claims.is_empty() {
            return;
        }
        for claim in &claims {
            claim.holder.call(RenewerEvent::WorkerEnded(self.outcome.clone()));
        }
        let work = self.work.clone();
        let mut join_work = Box::pin(async move {
            work.join().await;
            for claim in claims {
                claim.holder.call(RenewerEvent::WorkerJoined { not_started: None });
            }
        });
        // Most work starts no tasks, so the join usually completes without a spawn.
        if join_work.as_mut().now_or_never().is_none() {
            spawn_on(&self.ctx.internal_runtime, join_work);
        }
    }
}
