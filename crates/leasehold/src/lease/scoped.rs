//! Work that runs in its caller's task. It may borrow, so neither it nor its renewer is an actor.

use super::inbox::{Inbox, Msg};
use crate::{
    context::Context,
    holding::{
        holder::HeldTerm,
        renewer::{KillOnDrop, RenewerArgs, RenewerNews, RenewerState, WorkerCell},
    },
    observe::event::WorkerOutcome,
    support::{alarm::Alarm, reply::Callback},
    term::{Term, panic_text},
};
use futures_util::FutureExt;
use std::{panic::AssertUnwindSafe, pin::pin, sync::Arc};
use tokio::sync::oneshot;

/// A renewer that is a part of the hold's task. Its drop ends the work, as the end of an actor ends its child (I5).
pub(super) struct ScopedRenewer {
    _guard: KillOnDrop,
    pub(super) state: RenewerState,
}

impl ScopedRenewer {
    /// Gives the term to the caller. `None` if the term is over already.
    pub(super) fn start(
        inbox: &Inbox,
        holder: &mut HeldTerm,
        caller: oneshot::Sender<ScopedTerm>,
    ) -> Option<Self> {
        let (guard, args) = holder.renewer_at(inbox.callback(Msg::Order));
        let mut state = RenewerState::new(inbox.callback(Msg::ToRenewer), Alarm::default(), args);
        let mut term = None;
        let begun = state.begin(|args| {
            term = Some(ScopedTerm::new(args, holder.worker_cell()));
            let work = args.term.work.clone();
            Some(Callback::new(move |notice| work.quiesce.on_notice(notice)))
        });
        // The caller is woken last, because tokio keeps the task that was woken last on this thread, and the work may block it.
        if let Some(term) = term {
            let _ = caller.send(term);
        }
        let renewer = Self { _guard: guard, state };
        begun.is_ok().then_some(renewer)
    }
}

/// A term in the hands of its caller. Only its drop lets the lease be released (I6).
pub(super) struct ScopedTerm {
    ctx: Context,
    term: Term,
    cell: Arc<WorkerCell>,
    holder: Callback<RenewerNews>,
    outcome: WorkerOutcome,
}

impl ScopedTerm {
    fn new(args: &RenewerArgs, cell: Arc<WorkerCell>) -> Self {
        cell.fill_with_none();
        // A caller that has stopped polling must not keep a lease that it knows nothing about.
        args.term.work.liveness.expect_poll();
        Self {
            ctx: args.ctx.clone(),
            term: args.term.clone(),
            cell,
            holder: args.holder.clone(),
            outcome: WorkerOutcome::Killed,
        }
    }

    /// The result of the work, or its panic. `None` if the term has ended first.
    ///
    /// The work is dropped before `self`, also if this future is dropped.
    pub(super) async fn run<T, E, Fut>(
        mut self,
        work: impl FnOnce(Term) -> Fut,
    ) -> Option<std::thread::Result<Result<T, E>>>
    where
        Fut: Future<Output = Result<T, E>>,
    {
        let term = &self.term;
        let work = async {
            term.work.begin();
            work(term.clone()).await
        };
        let work = pin!(AssertUnwindSafe(work).catch_unwind());
        let returned = tokio::select! {
            biased;
            () = self.cell.wait_for_kill() => return None,
            returned = term.work.liveness.watch(work) => returned,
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
        let work = self.term.work.clone();
        let holder = self.holder.clone();
        let mut joined = Box::pin(async move {
            work.join().await;
            holder.call(RenewerNews::WorkerJoined { not_started: None });
        });
        // Most work starts no tasks.
        if joined.as_mut().now_or_never().is_none() {
            self.ctx.own.spawn(joined);
        }
    }
}
