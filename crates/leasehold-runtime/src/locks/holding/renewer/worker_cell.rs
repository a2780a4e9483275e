//! The handle for killing a worker. It is shared by the *renewer*, which spawns the worker and keeps its
//! lease alive, and the *holder*, which ends the term.

use crate::term::Term;
use leasehold_core::LostCause;
use ractor::ActorCell;
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// The worker's handle, shared by its renewer and its holder. Set at most once, before the renewer first
/// yields.
#[derive(Default)]
pub(crate) struct WorkerCell {
    target: OnceLock<KillTarget>,
    killed: Notify,
}

/// What [`WorkerCell::kill`] acts on.
enum KillTarget {
    /// The worker is an actor that was spawned as the renewer's child.
    Actor(ActorCell),
    /// The worker is not a child actor of the renewer, or its spawn failed.
    NoActor,
}

impl WorkerCell {
    /// Returns whether the renewer has tried to spawn a worker. Only then is the worker's end reported.
    pub(crate) fn is_filled(&self) -> bool {
        self.target.get().is_some()
    }

    /// Ends the worker at its next `.await`, even while it is starting. Call this only once its term has
    /// ended or its stop timeout has expired.
    pub(crate) fn kill(&self) {
        if let Some(KillTarget::Actor(worker)) = self.target.get() {
            worker.kill();
        }
        self.killed.notify_one();
    }

    /// Records that a worker that is not an actor has started, so that the holder waits for its end.
    pub(crate) fn mark_started_without_actor(&self) {
        let _ = self.target.set(KillTarget::NoActor);
    }

    /// Waits until [`kill`](Self::kill) is called. A worker that is not an actor must then be dropped.
    pub(crate) async fn wait_for_kill(&self) {
        self.killed.notified().await;
    }
}

/// A guard, owned by the renewer, that marks the lease as lost and kills the worker on drop.
///
/// ractor kills an actor's children with it, but that misses a worker in three cases: the worker is still in
/// `pre_start` and so not linked yet, it is already stopping, or the term has unlinked it because it has
/// children. This guard covers all three.
pub(crate) struct KillOnDrop {
    cell: Arc<WorkerCell>,
    term: Term,
}

impl KillOnDrop {
    pub(crate) const fn new(cell: Arc<WorkerCell>, term: Term) -> Self {
        Self { cell, term }
    }

    /// Returns whether `actor` is the worker that this guard kills.
    pub(crate) fn is_worker(&self, actor: &ActorCell) -> bool {
        matches!(self.cell.target.get(), Some(KillTarget::Actor(worker)) if worker.get_id() == actor.get_id())
    }

    /// Records that the renewer has tried to spawn the worker. `worker` is the resulting child actor, if any.
    pub(crate) fn fill(&self, worker: Option<ActorCell>) {
        let _ = self.cell.target.set(worker.map_or(KillTarget::NoActor, KillTarget::Actor));
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // After a normal end, the cause is already set and the worker has ended, so these calls have no
        // effect.
        self.term.claim.grant.end(LostCause::RenewerEnded);
        self.term.work.abort();
        self.cell.kill();
    }
}
