//! The hooks by which a service stands between a term and its actor.

use super::notice::Notice;
use leasehold_core::sync::lock;
use ractor::ActorCell;
use std::{
    any::Any,
    sync::{Arc, Mutex},
};
use tokio::sync::mpsc;
use tracing::Span;

/// What happens to the actor of a term.
#[derive(Debug)]
pub enum Intercepted {
    /// The actor has started, and `Inherited`, if there is a note, is in its mailbox.
    Started(ActorCell),
    /// A `Quiesce` or `Resume`, which the receiver must pass on.
    Notice(Notice),
}

/// Sees each message of a term's actor.
pub trait Gate: Send + Sync {
    /// The message has left the mailbox. Returns whether the actor is to handle it.
    fn enter(&self, message: &dyn Any) -> bool;

    /// The message was skipped, or handled without an error.
    fn leave(&self);
}

/// The term's end of these hooks.
pub(crate) struct Interceptor {
    pub(crate) gate: Arc<dyn Gate>,
    events: mpsc::UnboundedSender<Intercepted>,
    /// The span of a `Quiesce` that the service has not passed on yet.
    quiesce_span: Mutex<Option<Span>>,
}

impl Interceptor {
    pub(crate) fn new(gate: Arc<dyn Gate>, events: mpsc::UnboundedSender<Intercepted>) -> Self {
        Self { gate, events, quiesce_span: Mutex::new(None) }
    }

    pub(crate) fn on_started(&self, actor: ActorCell) {
        let _ = self.events.send(Intercepted::Started(actor));
    }

    pub(crate) fn on_notice(&self, notice: Notice) {
        *lock(&self.quiesce_span) = matches!(notice, Notice::Quiesce { .. }).then(Span::current);
        let _ = self.events.send(Intercepted::Notice(notice));
    }

    pub(super) fn take_quiesce_span(&self) -> Option<Span> {
        lock(&self.quiesce_span).take()
    }
}
