//! The part of a term that concerns the user's code. It is independent of the lease, so work that runs under
//! several leases has one such state.
//!
//! The work belongs to an election or to a *hold*, a single use of a lease. An elected worker may itself take
//! holds.

use super::{
    children::Children,
    elected::{ElectedWorker, WorkerPhase},
    guards::Guards,
    leadership::Leadership,
    liveness::Liveness,
    notice::Notice,
    quiesce::Quiesce,
    resources::Resources,
    supervised::EndRecord,
};
use crate::{health::reachability::Monitors, support::reply::Recipient};
use leasehold_core::{Clock, WorkEnd, internal::sync::lock};
use std::sync::{
    Arc, Mutex, OnceLock,
    atomic::{AtomicBool, Ordering},
};
use tokio::runtime::Handle;

/// What the worker has spawned, whether it makes progress, and whether it is asked to stop.
pub(crate) struct WorkState {
    pub(crate) children: Children,
    pub(crate) liveness: Liveness,
    /// The request to finish the current work and return.
    pub(crate) quiesce: Quiesce,
    pub(crate) resources: Resources,
    pub(crate) guards: Guards,
    /// Set for a shard of a group with a fixed count.
    pub(crate) shard_count: OnceLock<usize>,
    leadership: Option<Box<Leadership>>,
    /// Set for the run of a schedule that is led by an election.
    lent_monitors: OnceLock<Box<LentMonitors>>,
    /// Whether the user's code has been called. If not, the term is released as unused.
    has_begun: AtomicBool,
    /// How the work has ended, if its result does not show that.
    end: Mutex<Option<WorkEnd>>,
    /// Why the work has failed, if its result does not show that.
    error: OnceLock<Arc<str>>,
}

/// The parts of an election's [`Leadership`] that make the resources of a hold count for its health.
struct LentMonitors {
    monitors: Arc<Monitors>,
    /// Returns whether this replica led the election when the hold began, and no longer does.
    has_lost_lead: Box<dyn Fn() -> bool + Send + Sync>,
}

impl WorkState {
    /// Creates the state for a hold. `worker` is the elected worker that takes the hold, if any. Children run
    /// on `worker_runtime`.
    pub(crate) fn new(clock: Arc<dyn Clock>, worker_runtime: Handle, worker: Option<ElectedWorker>) -> Self {
        Self {
            children: Children::new(worker_runtime, worker),
            liveness: Liveness::new(clock),
            quiesce: Quiesce::default(),
            resources: Resources::default(),
            guards: Guards::default(),
            shard_count: OnceLock::new(),
            leadership: None,
            lent_monitors: OnceLock::new(),
            has_begun: AtomicBool::new(false),
            end: Mutex::default(),
            error: OnceLock::new(),
        }
    }

    /// Creates the state for a term of an election.
    pub(crate) fn elected(
        clock: Arc<dyn Clock>,
        worker_runtime: Handle,
        worker: ElectedWorker,
        leadership: Leadership,
    ) -> Self {
        let work = Self::new(clock, worker_runtime, Some(worker));
        Self { leadership: Some(Box::new(leadership)), ..work }
    }

    /// Publishes the phase of an elected worker to its holds. Does nothing for a hold, whose end must not
    /// change the phase of the worker that took it.
    pub(crate) fn set_phase(&self, phase: WorkerPhase) {
        if self.leadership.is_some()
            && let Some(worker) = self.children.elected_worker()
        {
            worker.set_phase(phase);
        }
    }

    /// Returns the state that is specific to elections, or `None` for a hold.
    pub(crate) fn leadership(&self) -> Option<&Leadership> {
        self.leadership.as_deref()
    }

    /// Lets an election watch the resources that this hold opens from now on.
    pub(crate) fn lend_monitors(
        &self,
        monitors: Arc<Monitors>,
        has_lost_lead: Box<dyn Fn() -> bool + Send + Sync>,
    ) {
        self.lent_monitors.get_or_init(|| Box::new(LentMonitors { monitors, has_lost_lead }));
    }

    /// Returns whether this is a run under `led_by`, and the replica has since lost the lead.
    pub(super) fn has_lost_lead(&self) -> bool {
        self.lent_monitors.get().is_some_and(|lent| (lent.has_lost_lead)())
    }

    /// Returns what watches the work's resources, if they count for an election.
    pub(crate) fn monitors(&self) -> Option<&Monitors> {
        if let Some(leadership) = self.leadership() {
            return Some(&leadership.monitors);
        }
        Some(&self.lent_monitors.get()?.monitors)
    }

    /// Records that the user's code is about to be called.
    pub(crate) fn begin(&self) {
        self.has_begun.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    pub(super) fn set_end(&self, end: WorkEnd) {
        *lock(&self.end) = Some(end);
    }

    /// Records that the work has failed, although it returns no error. The first `error` is kept.
    pub(crate) fn fail(&self, error: &str) {
        self.error.get_or_init(|| error.into());
        self.set_end(WorkEnd::Failed);
    }

    /// Returns the error that was passed to [`Self::fail`].
    pub(crate) fn error(&self) -> Option<&str> {
        self.error.get().map(|error| &**error)
    }

    /// Returns the recorded end, or else [`WorkEnd::Finished`]. Applies only if the work returned without an
    /// error.
    pub(crate) fn end(&self) -> WorkEnd {
        lock(&self.end).unwrap_or_default()
    }

    /// Ends all that the work has started. Code that holds a lease guard cannot be aborted, and is asked to
    /// stop instead.
    pub(crate) fn abort(&self) {
        self.children.abort();
        self.quiesce.on_kill();
    }

    /// Marks an elected worker as ended, and ends and joins everything that the work has left running. Linked
    /// descendants that are stopping or draining may finish, unless [`Children::abort`] is called.
    pub(crate) async fn join(&self) {
        self.set_phase(WorkerPhase::Ended);
        self.children.join().await;
        if let Some(leadership) = self.leadership() {
            // A `Term` that the user keeps must not keep the span open.
            drop(leadership.take_quiesce_span());
        }
    }
}

/// Work that is not an actor has no mailbox, so its notices go to [`Quiesce`].
impl Recipient<Notice> for WorkState {
    fn receive(&self, notice: Notice) {
        self.quiesce.on_notice(notice);
    }
}

impl EndRecord for WorkState {
    fn mark_end_unknown(&self) {
        lock(&self.end).get_or_insert(WorkEnd::Unknown);
    }

    fn has_end(&self) -> bool {
        lock(&self.end).is_some()
    }
}
