//! Work that runs in its caller's task.

use crate::{
    context::Context,
    holding::renewer::{RenewerNews, WorkerCell},
    observe::event::WorkerOutcome,
    support::reply::Callback,
    term::{Notice, Scope, Term, panic_text},
};
use futures_util::FutureExt;
use std::{panic::AssertUnwindSafe, sync::Arc};

/// A term in the hands of its caller. Only its drop lets the lease be released (I6).
pub(super) struct ScopedTerm {
    ctx: Context,
    scope: Arc<Scope>,
    slot: Arc<WorkerCell>,
    holder: Callback<RenewerNews>,
    outcome: WorkerOutcome,
}

impl ScopedTerm {
    pub(super) fn new(
        ctx: Context,
        scope: Arc<Scope>,
        slot: Arc<WorkerCell>,
        holder: Callback<RenewerNews>,
    ) -> Self {
        slot.fill_with_none();
        // A caller that has stopped polling must not keep a lease that it knows nothing about.
        scope.progress.expect();
        Self { ctx, scope, slot, holder, outcome: WorkerOutcome::Killed }
    }

    pub(super) fn notices(&self) -> Callback<Notice> {
        let scope = self.scope.clone();
        // A hold is never handed over, so a request to stop is never taken back.
        Callback::new(move |notice| {
            if let Notice::Quiesce { within, .. } = notice {
                scope.ask_to_quiesce(within);
            }
        })
    }

    /// The result of the work, or its panic. `None` if the term ended first. The work is dropped before `self`, also if this future is.
    pub(super) async fn run<T, E, Fut>(
        mut self,
        work: impl FnOnce(Term) -> Fut,
    ) -> Option<std::thread::Result<Result<T, E>>>
    where
        Fut: Future<Output = Result<T, E>>,
    {
        let scope = &self.scope;
        let work = async {
            scope.begin();
            work(Term::new(scope.clone())).await
        };
        let returned = tokio::select! {
            biased;
            () = self.slot.wait_for_kill() => return None,
            returned = scope.progress.watch(AssertUnwindSafe(work).catch_unwind()) => returned,
        };
        self.outcome = match &returned {
            Ok(Ok(_)) => WorkerOutcome::Finished,
            Ok(Err(_)) => WorkerOutcome::Failed("the work returned an error".into()),
            Err(panic) => WorkerOutcome::Failed(panic_text("the work", &**panic)),
        };
        Some(returned)
    }
}

impl Drop for ScopedTerm {
    fn drop(&mut self) {
        self.holder.call(RenewerNews::WorkerEnded(self.outcome.clone()));
        let (scope, holder) = (self.scope.clone(), self.holder.clone());
        let mut joined = Box::pin(async move {
            scope.join_tasks().await;
            holder.call(RenewerNews::WorkerJoined { not_started: None });
        });
        // Most work starts no tasks.
        if joined.as_mut().now_or_never().is_none() {
            self.ctx.own.spawn(joined);
        }
    }
}
