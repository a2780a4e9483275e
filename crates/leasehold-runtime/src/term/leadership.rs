//! The state that a term has only if it belongs to an election: the result of the warm-up, the progress of
//! the worker's start, and the hooks of a service.
//!
//! A *warm-up* is user code that prepares a replica before it leads. A *note* is the bytes that one term
//! leaves for the next.

use super::interception::Interceptor;
use crate::{
    health::{reachability::Monitors, unfit::Check},
    support::reply::Callback,
};
use leasehold_core::{LeaseName, TraceContext, WorkEnd, internal::sync::lock};
use std::{
    any::{Any, type_name},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::oneshot;
use tracing::Span;

/// The result of a warm-up, for the worker.
#[derive(Debug)]
pub(crate) struct WarmUpOutput {
    value: Box<dyn Any + Send>,
    type_name: &'static str,
}

impl WarmUpOutput {
    pub(crate) fn new<T: Send + 'static>(value: T) -> Self {
        Self { value: Box::new(value), type_name: type_name::<T>() }
    }
}

/// The state of the warm-up when a term begins.
pub(crate) enum Warmth {
    /// There is no result, and none to wait for.
    Cold,
    /// The worker waits for a result.
    Pending(PendingWarmUp),
    Warm(WarmUpOutput),
}

/// The warm-up that a worker waits for.
pub(crate) struct PendingWarmUp {
    /// The sender is dropped if the worker should start without a result.
    pub(crate) output_rx: oneshot::Receiver<WarmUpOutput>,
    /// Tells the election that the worker has begun to wait.
    pub(crate) on_wait: Callback<()>,
    /// Whether the election hands the term to a candidate that is warm.
    pub(crate) has_warm_successor: Arc<AtomicBool>,
}

/// Why a worker ends its term without being asked.
pub(crate) struct WorkerStopReason {
    /// Who decided to end the term, for the span of its end.
    pub(crate) by: Arc<str>,
    pub(crate) reason: Arc<str>,
}

/// The part of a term's work that is specific to elections.
pub(crate) struct Leadership {
    /// Registers a health check with the election, for a dependency that its workers need.
    pub(crate) on_need: Callback<Check>,
    /// Watches the resources that the terms of the election or group open.
    pub(super) monitors: Arc<Monitors>,
    /// The trace of the takeover. It is empty unless the term has begun by a handoff.
    pub(super) takeover_trace: TraceContext,
    /// Tells the election that the worker can do its work from now on.
    pub(crate) on_started: Callback<()>,
    /// Asks the election to hand over for this reason, and to go on if no candidate is ready.
    pub(crate) on_hand_off: Callback<Arc<str>>,
    /// Tells the holder that the root of a tree has begun to stop.
    pub(crate) on_root_stopping: OnceLock<Callback<()>>,
    /// Set if a service intercepts the messages of the worker actor.
    pub(crate) interceptor: OnceLock<Interceptor>,
    /// Set if the worker has given a reason for ending the term by itself.
    pub(crate) worker_stop_reason: OnceLock<WorkerStopReason>,
    /// The last value passed to `Term::set_load`.
    pub(super) load: Mutex<Option<f64>>,
    warm_up_output: Mutex<Option<WarmUpOutput>>,
    /// Set until the worker begins to wait for the warm-up.
    pending_warm_up: Mutex<Option<PendingWarmUp>>,
    /// Whether the worker is an actor whose `post_start` has not succeeded yet.
    is_actor_starting: AtomicBool,
    /// Whether the inherited note is passed on if the worker fails without leaving its own.
    keeps_note_after_failure: AtomicBool,
    /// Whether some work was cut short, even if the worker itself stopped in time.
    is_interrupted: AtomicBool,
}

impl Leadership {
    pub(crate) fn new(
        on_need: Callback<Check>,
        monitors: Arc<Monitors>,
        warmth: Warmth,
        takeover_trace: TraceContext,
        on_started: Callback<()>,
        on_hand_off: Callback<Arc<str>>,
    ) -> Self {
        let (warm_up_output, pending_warm_up) = match warmth {
            Warmth::Cold => (None, None),
            Warmth::Pending(pending) => (None, Some(pending)),
            Warmth::Warm(value) => (Some(value), None),
        };
        Self {
            on_need,
            monitors,
            takeover_trace,
            on_started,
            on_hand_off,
            on_root_stopping: OnceLock::new(),
            interceptor: OnceLock::new(),
            worker_stop_reason: OnceLock::new(),
            load: Mutex::new(None),
            warm_up_output: Mutex::new(warm_up_output),
            pending_warm_up: Mutex::new(pending_warm_up),
            is_actor_starting: AtomicBool::new(false),
            keeps_note_after_failure: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
        }
    }

    pub(crate) fn has_pending_warm_up(&self) -> bool {
        lock(&self.pending_warm_up).is_some()
    }

    pub(crate) fn take_pending_warm_up(&self) -> Option<PendingWarmUp> {
        lock(&self.pending_warm_up).take()
    }

    pub(crate) fn set_warm_up_output(&self, output: Option<WarmUpOutput>) {
        *lock(&self.warm_up_output) = output;
    }

    /// Takes the result of the warm-up if it is a `T`. A value of another type is kept, and a warning is
    /// logged.
    pub(super) fn take_warmed<T: 'static>(&self, lease: &LeaseName) -> Option<T> {
        let output = lock(&self.warm_up_output).take_if(|output| output.value.is::<T>());
        let Some(output) = output else {
            self.warn_type_mismatch(lease, type_name::<T>());
            return None;
        };
        Some(*output.value.downcast().ok()?)
    }

    /// Logs that the stored result is not of the type named `wanted`. Does nothing if there is no result.
    fn warn_type_mismatch(&self, lease: &LeaseName, wanted: &str) {
        let Some(returned) = lock(&self.warm_up_output).as_ref().map(|output| output.type_name) else {
            return;
        };
        tracing::warn!(
            target: "leasehold::term",
            %lease,
            wanted,
            returned,
            "`take_warmed` gives nothing, because the warm-up has returned another type"
        );
    }

    pub(crate) fn set_actor_starting(&self, is_starting: bool) {
        self.is_actor_starting.store(is_starting, Ordering::Relaxed);
    }

    pub(crate) fn is_actor_starting(&self) -> bool {
        self.is_actor_starting.load(Ordering::Relaxed)
    }

    pub(super) fn keep_note_after_failure(&self, keeps: bool) {
        self.keeps_note_after_failure.store(keeps, Ordering::Relaxed);
    }

    /// Returns whether the inherited note is passed to the next term if the worker has left none.
    ///
    /// The note is passed on if the worker failed and `keeps_note_after_failure` is set, or if the worker is
    /// an actor that never finished starting. A failed start still does not mark the term as unused: the
    /// actor may have written something, and shard groups use such failures to avoid a replica.
    pub(crate) fn keeps_note(&self, end: WorkEnd) -> bool {
        self.is_actor_starting()
            || (end == WorkEnd::Failed && self.keeps_note_after_failure.load(Ordering::Relaxed))
    }

    /// Records that some work was cut short, even if the worker itself stopped in time.
    pub(crate) fn mark_interrupted(&self) {
        self.is_interrupted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed)
    }

    /// Records why the worker ends the term by itself. Only the first call has an effect.
    pub(crate) fn set_worker_stop_reason(&self, by: &str, reason: &str) {
        self.worker_stop_reason.get_or_init(|| WorkerStopReason { by: by.into(), reason: reason.into() });
    }

    /// Takes the span of a request to stop that the service has not yet passed on to the actor.
    pub(crate) fn take_quiesce_span(&self) -> Option<Span> {
        self.interceptor.get()?.take_quiesce_span()
    }
}
