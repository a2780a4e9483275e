//! Delivers notices to a worker actor, and makes the actor known once it can take messages.

use super::Notice;
use crate::{
    observe::{spans::Origin, telemetry},
    term::Term,
};
use leasehold_core::{Grant, sync::lock};
use ractor::{ActorCell, ActorRef, ActorStatus, Message};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU8, Ordering},
    },
};
use tracing::Span;

/// The actor of an election's latest term.
#[derive(Debug, Clone, Default)]
pub(crate) struct LocalWorker(Arc<Mutex<Option<(Grant, ActorCell)>>>);

impl LocalWorker {
    pub(crate) fn get<M: Message>(&self) -> Option<ActorRef<M>> {
        let (grant, cell) = lock(&self.0).clone()?;
        let is_working = grant.check().is_ok() && cell.get_status() < ActorStatus::Stopping;
        (is_working && cell.is_message_type_of::<M>() == Some(true)).then(|| cell.into())
    }
}

/// Passes a notice to an actor. It runs code of the user.
pub(super) type OnNotice = Box<dyn Fn(ActorCell, Notice) + Send + Sync>;

/// Counts the steps of a start, which happen in either order: `post_start` returns, and `Inherited` is sent.
pub(super) struct Startup {
    steps: AtomicU8,
    local: LocalWorker,
    /// Notices wait here until the actor is made, because only then is it known whether they are intercepted.
    early: Mutex<Option<Vec<(Notice, Span)>>>,
    actor: OnceLock<(ActorCell, OnNotice)>,
    /// Set from a `Quiesce` until a `Resume`.
    stopping: Mutex<Option<Origin>>,
}

impl Startup {
    pub(super) fn new(term: &Term, local: LocalWorker) -> Arc<Self> {
        if let Some(leadership) = term.work.leadership() {
            leadership.set_actor_starting(true);
        }
        let steps = AtomicU8::new(1 + u8::from(term.claim.inherited.is_some()));
        Arc::new(Self {
            steps,
            local,
            early: Mutex::new(Some(Vec::new())),
            actor: OnceLock::new(),
            stopping: Mutex::default(),
        })
    }

    /// For the spans of `post_stop`, where many actors save their state.
    pub(super) fn stop_origin(&self, term: &Term) -> Origin {
        lock(&self.stopping).take().unwrap_or_else(|| term.work.children.origin().clone())
    }

    pub(super) fn notify(&self, term: &Term, notice: Notice) {
        if let Some(early) = &mut *lock(&self.early) {
            return early.push((notice, Span::current()));
        }
        self.deliver(term, notice);
    }

    /// The actor was made, and gets the notices that have waited for that.
    pub(super) fn on_created(&self, term: &Term, actor: ActorCell, on_notice: OnNotice) {
        let _ = self.actor.set((actor, on_notice));
        loop {
            // `Worker::notice` must not run under a lock that the renewer takes. Later notices queue up meanwhile.
            let mut early = lock(&self.early);
            let Some(notices) = early.take().filter(|notices| !notices.is_empty()) else { return };
            *early = Some(Vec::new());
            drop(early);
            for (notice, span) in notices {
                span.in_scope(|| self.deliver(term, notice));
            }
        }
    }

    fn deliver(&self, term: &Term, notice: Notice) {
        let (actor, on_notice) = self.actor.get().expect("earlier notices wait");
        let is_inherited = matches!(notice, Notice::Inherited { .. });
        match notice {
            Notice::Quiesce { .. } => *lock(&self.stopping) = Some(term.work.children.origin().or_here()),
            Notice::Resume { .. } => *lock(&self.stopping) = None,
            _ => {}
        }
        if let Notice::Quiesce { .. } | Notice::Resume { .. } = notice
            && let Some(interceptor) = term.interceptor()
        {
            interceptor.on_notice(notice);
        } else if catch_unwind(AssertUnwindSafe(|| on_notice(actor.clone(), notice))).is_err() {
            telemetry::notice_panicked(term.claim.grant.claim());
        }
        if is_inherited {
            self.step(term, actor.clone());
        }
    }

    pub(super) fn step(&self, term: &Term, cell: ActorCell) {
        if self.steps.fetch_sub(1, Ordering::AcqRel) != 1 {
            return;
        }
        let started = (term.claim.grant.grant().clone(), cell.clone());
        *lock(&self.local.0) = Some(started);
        if let Some(interceptor) = term.interceptor() {
            interceptor.on_started(cell);
        }
        if let Some(leadership) = term.work.leadership() {
            leadership.on_started.call(());
        }
    }
}
