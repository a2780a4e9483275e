//! Delivers notices to a worker actor, and publishes the actor in [`LocalWorker`] once it has started.
//!
//! A *notice* is a message from the lease to its worker, such as the request to stop. The user's actor is
//! created on another task, so notices can arrive before it exists. They are queued, and delivered in order.

use super::Notice;
use crate::{
    observe::{spans::Origin, telemetry},
    term::Term,
};
use leasehold_core::{Grant, internal::sync::lock};
use ractor::{ActorCell, ActorRef, ActorStatus, Message};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU8, Ordering},
    },
};
use tracing::Span;

/// A shared slot with the worker actor of an election's latest term, for `Election::worker`.
#[derive(Debug, Clone, Default)]
pub(crate) struct LocalWorker {
    latest: Arc<Mutex<Option<StartedWorker>>>,
}

#[derive(Debug, Clone)]
struct StartedWorker {
    grant: Grant,
    cell: ActorCell,
}

impl LocalWorker {
    /// Returns the actor if its term is still trusted, it is not stopping, and its message type is `M`.
    pub(crate) fn get<M: Message>(&self) -> Option<ActorRef<M>> {
        let StartedWorker { grant, cell } = lock(&self.latest).clone()?;
        let is_working = grant.check().is_ok() && cell.get_status() < ActorStatus::Stopping;
        if is_working && cell.is_message_type_of::<M>() == Some(true) { Some(cell.into()) } else { None }
    }
}

/// Passes a notice to an actor. The function calls user code, so it may block or panic.
pub(super) type OnNotice = Box<dyn Fn(ActorCell, Notice) + Send + Sync>;

/// Calls `on_notice`, and logs its panic.
pub(super) fn call_on_notice(term: &Term, on_notice: &OnNotice, actor: ActorCell, notice: Notice) {
    let has_panicked = catch_unwind(AssertUnwindSafe(|| on_notice(actor, notice))).is_err();
    if has_panicked {
        telemetry::notice_panicked(term.claim.grant.claim());
    }
}

/// The worker actor, and the function that passes notices to it.
struct Recipient {
    actor: ActorCell,
    on_notice: OnNotice,
}

/// A notice that waits for the actor, and the span in which it was sent.
struct QueuedNotice {
    notice: Notice,
    span: Span,
}

/// Tracks the start of a worker actor, and delivers its notices.
pub(super) struct Startup {
    /// The number of steps left until the actor counts as started. There are up to two, in either order:
    /// `post_start` returns, and the previous term's note, if any, is delivered.
    steps_left: AtomicU8,
    local_worker: LocalWorker,
    /// Notices that arrived before the actor was created. Only then is it known whether a service intercepts
    /// them. `None` once the queue has been drained, and notices are delivered directly.
    queued_notices: Mutex<Option<Vec<QueuedNotice>>>,
    recipient: OnceLock<Recipient>,
    /// The trace of the request to stop. Set by a `Quiesce`, and cleared by a `Resume`.
    stop_request_origin: Mutex<Option<Origin>>,
}

impl Startup {
    /// Creates the tracker, and marks the worker of an election as starting.
    pub(super) fn new(term: &Term, local_worker: LocalWorker) -> Arc<Self> {
        if let Some(leadership) = term.work.leadership() {
            leadership.set_actor_starting(true);
        }
        let steps_left = AtomicU8::new(if term.claim.inherited.is_some() { 2 } else { 1 });
        Arc::new(Self {
            steps_left,
            local_worker,
            queued_notices: Mutex::new(Some(Vec::new())),
            recipient: OnceLock::new(),
            stop_request_origin: Mutex::default(),
        })
    }

    /// Returns the origin for the spans of `post_stop`, where many actors save their state.
    /// This takes the origin of the request to stop, or falls back to that of the term.
    pub(super) fn stop_origin(&self, term: &Term) -> Origin {
        lock(&self.stop_request_origin).take().unwrap_or_else(|| term.work.children.origin().clone())
    }

    /// Delivers a notice, or queues it if the actor does not exist yet.
    pub(super) fn notify(&self, term: &Term, notice: Notice) {
        if let Some(queued_notices) = &mut *lock(&self.queued_notices) {
            queued_notices.push(QueuedNotice { notice, span: Span::current() });
            return;
        }
        self.deliver(term, notice);
    }

    /// Registers the newly created actor, and delivers the queued notices.
    pub(super) fn on_created(&self, term: &Term, actor: ActorCell, on_notice: OnNotice) {
        let _ = self.recipient.set(Recipient { actor, on_notice });
        // Delivery calls user code, which must not block the senders of notices, so it runs without the lock.
        // Notices that arrive meanwhile form the next batch.
        while let Some(batch) = self.take_batch() {
            for QueuedNotice { notice, span } in batch {
                span.in_scope(|| self.deliver(term, notice));
            }
        }
    }

    /// Takes the queued notices. If there are none, closes the queue and returns `None`.
    fn take_batch(&self) -> Option<Vec<QueuedNotice>> {
        let mut queued_notices = lock(&self.queued_notices);
        let batch = queued_notices.take()?;
        if batch.is_empty() {
            return None;
        }
        *queued_notices = Some(Vec::new());
        Some(batch)
    }

    /// Passes a notice to the actor, or to the service that intercepts its requests to stop and resume.
    /// Also tracks the origin of a request to stop. Delivering the inherited note completes a startup step.
    fn deliver(&self, term: &Term, notice: Notice) {
        let Recipient { actor, on_notice } =
            self.recipient.get().expect("notices are queued until the actor exists");
        let is_inherited_note = matches!(notice, Notice::Inherited { .. });
        match notice {
            Notice::Quiesce { .. } => {
                *lock(&self.stop_request_origin) = Some(term.work.children.origin().or_here());
            }
            Notice::Resume { .. } => *lock(&self.stop_request_origin) = None,
            _ => {}
        }

        if let Notice::Quiesce { .. } | Notice::Resume { .. } = notice
            && let Some(interceptor) = term.interceptor()
        {
            interceptor.on_notice(notice);
        } else {
            call_on_notice(term, on_notice, actor.clone(), notice);
        }

        if is_inherited_note {
            self.complete_step(term, actor.clone());
        }
    }

    /// Completes one step of the start. After the last, publishes the actor and tells the election that it
    /// has started.
    pub(super) fn complete_step(&self, term: &Term, cell: ActorCell) {
        let is_last_step = self.steps_left.fetch_sub(1, Ordering::AcqRel) == 1;
        if !is_last_step {
            return;
        }
        let worker = StartedWorker { grant: term.claim.grant.grant().clone(), cell: cell.clone() };
        *lock(&self.local_worker.latest) = Some(worker);
        if let Some(interceptor) = term.interceptor() {
            interceptor.on_started(cell);
        }
        if let Some(leadership) = term.work.leadership() {
            leadership.on_started.call(());
        }
    }
}
