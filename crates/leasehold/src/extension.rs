//! What `leasehold-service` needs of a node and of a term. Not for other users.

use crate::{
    Node, Notice, Term,
    observe::{Measurement, measurement::Meters, telemetry::Traces},
};
use leasehold_core::TraceContext;
use ractor::ActorCell;
use std::any::Any;
use tokio::sync::{mpsc, watch};
use tracing::Span;

/// What happens to the actor of a term.
#[derive(Debug)]
pub enum Intercepted {
    /// The actor has started, and `Inherited`, if there is a note, is in its mailbox.
    Started(ActorCell),
    /// A `Quiesce` or `Resume`, which the receiver must pass on.
    Notice(Notice),
}

/// Stands between a term and its actor. Call it once, in the closure that makes the actor. `on_dequeue` sees each
/// message just before the actor handles it.
#[must_use]
pub fn intercept(
    term: &Term,
    on_dequeue: impl Fn(&dyn Any) + Send + Sync + 'static,
) -> mpsc::UnboundedReceiver<Intercepted> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let _ = term.scope.interceptor.set(sender);
    let _ = term.scope.on_dequeue.set(Box::new(on_dequeue));
    receiver
}

/// Turns `true` when a shutdown has ended all terms. The shutdown then waits until the receiver is dropped.
#[must_use]
pub fn shutdown_hook(node: &Node) -> watch::Receiver<bool> {
    node.context().shutdown_hooks.0.subscribe()
}

#[derive(Debug, Default)]
pub(crate) struct ShutdownHooks(watch::Sender<bool>);

impl ShutdownHooks {
    pub(crate) async fn run(&self) {
        self.0.send_replace(true);
        self.0.closed().await;
    }
}

/// The meters and the propagator of a node. They do not keep it alive.
#[derive(Debug, Clone)]
pub struct Instruments {
    meters: Meters,
    traces: Traces,
}

impl Instruments {
    #[must_use]
    pub fn of(node: &Node) -> Self {
        Self { meters: node.context().meters.clone(), traces: node.context().traces.clone() }
    }

    pub fn record(&self, measurement: &Measurement<'_>) {
        self.meters.record(measurement);
    }

    #[must_use]
    pub fn context_of(&self, span: &Span) -> TraceContext {
        self.traces.of(span)
    }

    #[must_use]
    pub fn child(&self, span: Span, parent: &TraceContext) -> Span {
        self.traces.child(span, parent)
    }
}
