//! Hooks that let `leasehold::service` intercept the notices and messages of a worker actor.
//!
//! A *notice* is a message from the lease to its worker: `Quiesce` asks it to stop, and `Resume` withdraws
//! that request. A service receives these two first, so that it can drain its calls before the actor stops.

use super::notice::Notice;
use leasehold_core::internal::sync::lock;
use ractor::ActorCell;
use std::{
    any::Any,
    fmt,
    sync::{Arc, Mutex},
};
use tokio::sync::mpsc;
use tracing::Span;

/// An event of a worker actor, sent to the intercepting service.
#[derive(Debug)]
pub enum Intercepted {
    /// The actor has started. If the previous term left a note, [`Notice::Inherited`] has already been sent
    /// to it.
    Started(ActorCell),
    /// A `Quiesce` or `Resume`, which the service must forward to the actor.
    Notice(Notice),
    /// The actor is the root of a [`Tree`](crate::Tree). This comes before `Started`.
    Tree(StopTree),
}

/// Asks the root of a tree to stop, in the way that its user has chosen.
pub struct StopTree(Box<dyn Fn(ActorCell, Notice) + Send + Sync>);

impl StopTree {
    /// Passes a `Quiesce` on to the tree.
    pub fn call(&self, root: ActorCell, quiesce: Notice) {
        (self.0)(root, quiesce);
    }
}

impl fmt::Debug for StopTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StopTree")
    }
}

/// A filter that is called before and after each message of a worker actor.
pub trait Gate: Send + Sync {
    /// Called when a message leaves the mailbox. Returns whether the actor should handle it.
    fn enter(&self, message: &dyn Any) -> bool;

    /// Called after the message was skipped, or handled without an error.
    fn leave(&self);
}

/// The hooks that a service has installed in a term.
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

    pub(crate) fn on_tree(&self, stop: impl Fn(ActorCell, Notice) + Send + Sync + 'static) {
        let _ = self.events.send(Intercepted::Tree(StopTree(Box::new(stop))));
    }

    pub(crate) fn on_started(&self, actor: ActorCell) {
        let _ = self.events.send(Intercepted::Started(actor));
    }

    /// Diverts a notice to the service. The span of a `Quiesce` is kept, so that the service can later pass
    /// the notice on in the same span.
    pub(crate) fn on_notice(&self, notice: Notice) {
        *lock(&self.quiesce_span) = matches!(notice, Notice::Quiesce { .. }).then(Span::current);
        let _ = self.events.send(Intercepted::Notice(notice));
    }

    pub(super) fn take_quiesce_span(&self) -> Option<Span> {
        lock(&self.quiesce_span).take()
    }
}
