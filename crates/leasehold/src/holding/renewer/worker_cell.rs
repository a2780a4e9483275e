//! The worker's handle, shared by renewer and holder, and the guard that kills the worker.

use crate::term::Term;
use leasehold_core::LostCause;
use ractor::ActorCell;
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// The worker's handle, shared by its renewer and its holder. Set at most once, before the renewer first yields.
#[derive(Default)]
pub(crate) struct WorkerCell(OnceLock<Option<ActorCell>>, Notify);

impl WorkerCell {
    /// Whether a worker was spawned. Only then is its end reported.
    pub(crate) fn is_taken(&self) -> bool {
        self.0.get().is_some()
    }

    /// Ends the worker at its next `.await`, even while it is starting. Allowed once its term, or its time to quiesce,
    /// is over (I4, I5).
    pub(crate) fn kill(&self) {
        if let Some(Some(worker)) = self.0.get() {
            worker.kill();
        }
        self.1.notify_one();
    }

    /// For a worker that is no actor: its end will be reported.
    pub(crate) fn fill_with_none(&self) {
        let _ = self.0.set(None);
    }

    /// Resolves when a worker that is no actor must end.
    pub(crate) async fn wait_for_kill(&self) {
        self.1.notified().await;
    }
}

/// Kills the worker when it is dropped.
///
/// ractor kills an actor's children with it. But a child is linked only after its `pre_start`, and a stopping child is
/// not killed. This guard covers both cases, and a worker that is unlinked because it has a tree.
pub(crate) struct KillOnDrop {
    slot: Arc<WorkerCell>,
    term: Term,
}

impl KillOnDrop {
    pub(crate) const fn new(slot: Arc<WorkerCell>, term: Term) -> Self {
        Self { slot, term }
    }

    pub(crate) fn kills(&self, actor: &ActorCell) -> bool {
        matches!(self.slot.0.get(), Some(Some(worker)) if worker.get_id() == actor.get_id())
    }

    pub(crate) fn fill(&self, worker: Option<ActorCell>) {
        let _ = self.slot.0.set(worker);
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // After a normal end, the cause is already set and the worker has ended, so both calls have no effect.
        self.term.claim.grant.end(LostCause::RenewerEnded);
        self.term.work.abort();
        self.slot.kill();
    }
}
