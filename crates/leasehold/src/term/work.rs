//! The part of a term that concerns the user's code. It knows of no lease.

use super::{
    children::Children,
    elected::{ElectedWorker, WorkerPhase},
    leadership::Leadership,
    liveness::Liveness,
    quiesce::Quiesce,
    supervised::EndRecord,
};
use leasehold_core::{Clock, WorkEnd, sync::lock};
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};
use tokio::runtime::Handle;

/// What the worker has started, whether it runs, and whether it should stop.
pub(crate) struct WorkState {
    pub(crate) children: Children,
    pub(crate) liveness: Liveness,
    pub(crate) quiesce: Quiesce,
    leadership: Option<Box<Leadership>>,
    has_begun: AtomicBool,
    /// How the work has ended, if its result does not show that.
    end: Mutex<Option<WorkEnd>>,
}

impl WorkState {
    /// The work of a hold, which `worker` has made. Its children run on `app`.
    pub(crate) fn new(clock: Arc<dyn Clock>, app: Handle, worker: Option<ElectedWorker>) -> Self {
        Self {
            children: Children::new(app, worker),
            liveness: Liveness::new(clock),
            quiesce: Quiesce::default(),
            leadership: None,
            has_begun: AtomicBool::new(false),
            end: Mutex::default(),
        }
    }

    /// The work of an election.
    pub(crate) fn elected(
        clock: Arc<dyn Clock>,
        app: Handle,
        worker: ElectedWorker,
        leadership: Leadership,
    ) -> Self {
        let work = Self::new(clock, app, Some(worker));
        Self { leadership: Some(Box::new(leadership)), ..work }
    }

    /// Tells the holds of an elected worker its phase. The work of such a hold does not speak for the worker.
    pub(crate) fn set_phase(&self, phase: WorkerPhase) {
        if self.leadership.is_some()
            && let Some(worker) = self.children.elected_worker()
        {
            worker.set_phase(phase);
        }
    }

    /// `None` unless the work is that of an election.
    pub(crate) fn leadership(&self) -> Option<&Leadership> {
        self.leadership.as_deref()
    }

    /// The user's code is given its term now.
    pub(crate) fn begin(&self) {
        self.has_begun.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    pub(super) fn set_end(&self, how: WorkEnd) {
        *lock(&self.end) = Some(how);
    }

    /// How work has ended that has returned without an error.
    pub(crate) fn end(&self) -> WorkEnd {
        lock(&self.end).unwrap_or_default()
    }

    /// Ends all that the work has started, and tells code under a guard to stop.
    pub(crate) fn abort(&self) {
        self.children.abort();
        self.quiesce.on_kill();
    }

    /// Ends what a worker that has ended has left behind, and waits for that. Linked descendants that stop or drain go on
    /// until somebody calls [`Children::abort`].
    pub(crate) async fn join(&self) {
        self.set_phase(WorkerPhase::Ended);
        self.children.join().await;
        if let Some(leadership) = self.leadership() {
            // A term that its user keeps must not keep a span open.
            drop(leadership.take_quiesce_span());
        }
    }
}

impl EndRecord for WorkState {
    fn doubt_end(&self) {
        lock(&self.end).get_or_insert(WorkEnd::Unknown);
    }

    fn has_end(&self) -> bool {
        lock(&self.end).is_some()
    }
}
