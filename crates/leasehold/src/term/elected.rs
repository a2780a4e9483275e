//! Tells a hold for which elected worker it is made.
//!
//! In a shutdown, such a worker goes on until its successor has warmed up (I31). It could not if its holds ended first.

use ractor::ActorId;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, task::futures::TaskLocalFuture, time::Instant};

tokio::task_local! {
    static CURRENT: Option<ElectedWorker>;
}

/// The worker of an election or a shard. Its tasks, its actors and the work of its holds all run for it.
#[derive(Debug, Clone)]
pub(crate) struct ElectedWorker(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The root of its node.
    node: ActorId,
    phase: watch::Sender<WorkerPhase>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerPhase {
    Working,
    Quiescing { since: Instant, within: Duration },
    Ended,
}

impl ElectedWorker {
    pub(crate) fn new(node: ActorId) -> Self {
        Self(Arc::new(Shared { node, phase: watch::Sender::new(WorkerPhase::Working) }))
    }

    /// The worker for which the caller runs. That of another node does not count, because a shutdown of this one never stops it.
    pub(crate) fn current(node: ActorId) -> Option<Self> {
        let worker = CURRENT.try_with(Clone::clone).ok().flatten();
        worker.filter(|worker| worker.0.node == node)
    }

    /// Makes `worker` the current one while `future` runs.
    pub(crate) fn scope<F: Future>(worker: Option<Self>, future: F) -> TaskLocalFuture<Option<Self>, F> {
        CURRENT.scope(worker, future)
    }

    /// Like [`scope`](Self::scope), for code that blocks.
    pub(super) fn sync_scope<T>(worker: Option<Self>, call: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(worker, call)
    }

    /// A worker that has ended stays so.
    pub(super) fn set_phase(&self, next: WorkerPhase) {
        self.0.phase.send_modify(|phase| {
            if *phase != WorkerPhase::Ended {
                *phase = next;
            }
        });
    }

    /// `None` unless the worker is asked to stop.
    pub(crate) fn time_to_stop(&self) -> Option<Duration> {
        let WorkerPhase::Quiescing { since, within } = *self.0.phase.borrow() else { return None };
        Some(within.saturating_sub(since.elapsed()))
    }

    pub(crate) fn is_working(&self) -> bool {
        *self.0.phase.borrow() == WorkerPhase::Working
    }

    /// Resolves when the worker is asked to stop, or has ended. Cancel safe.
    pub(crate) async fn wait_for_stop(&self) {
        let _ = self.0.phase.subscribe().wait_for(|phase| *phase != WorkerPhase::Working).await;
    }
}
