//! Tells a hold for which elected worker it is made.
//!
//! In a shutdown, such a worker goes on until its successor has warmed up (I31). It could not if its holds ended first.

use ractor::ActorId;
use std::sync::Arc;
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
    state: watch::Sender<State>,
}

#[derive(Debug)]
struct State {
    phase: WorkerPhase,
    /// Whether a service admits calls for it, or still drains them.
    is_serving: bool,
    /// Whether a shutdown has refused a hold while it was serving.
    has_cut_call: bool,
}

impl State {
    /// A worker that is asked to stop is refused, because its loop may end only by that error. The calls that it drains go first.
    const fn may_hold(&self) -> bool {
        match self.phase {
            WorkerPhase::Working => true,
            WorkerPhase::Quiescing { .. } => self.is_serving,
            WorkerPhase::Ended => false,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerPhase {
    Working,
    Quiescing { until: Instant },
    Ended,
}

impl ElectedWorker {
    pub(crate) fn new(node: ActorId) -> Self {
        let state = State { phase: WorkerPhase::Working, is_serving: false, has_cut_call: false };
        Self(Arc::new(Shared { node, state: watch::Sender::new(state) }))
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
        self.0.state.send_modify(|state| {
            if state.phase != WorkerPhase::Ended {
                state.phase = next;
            }
        });
    }

    pub(crate) fn set_serving(&self, is_serving: bool) {
        self.0.state.send_modify(|state| state.is_serving = is_serving);
    }

    pub(crate) fn on_hold_refused(&self) {
        self.0.state.send_modify(|state| state.has_cut_call |= state.is_serving);
    }

    pub(crate) fn has_cut_call(&self) -> bool {
        self.0.state.borrow().has_cut_call
    }

    /// `None` unless the worker is asked to stop.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if let WorkerPhase::Quiescing { until } = self.0.state.borrow().phase { Some(until) } else { None }
    }

    /// Whether a shutdown leaves its holds alone.
    pub(crate) fn may_hold(&self) -> bool {
        self.0.state.borrow().may_hold()
    }

    /// Resolves when it [may hold](Self::may_hold) no longer. Cancel safe.
    pub(crate) async fn wait_until_refused(&self) {
        let _ = self.0.state.subscribe().wait_for(|state| !state.may_hold()).await;
    }
}
