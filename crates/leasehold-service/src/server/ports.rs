//! How an actor answers and publishes.

use super::admission::Admission;
use crate::{Protocol, PublishError, Reason, wire};
use bytes::Bytes;
use serde::Serialize;
use std::{fmt, marker::PhantomData, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tracing::Span;

/// Takes the answer to one call, like ractor's `RpcReplyPort`. If it is dropped, the outcome of the call is unknown.
///
/// The call counts as [admitted](crate::NetworkBuilder::max_admitted_calls) while this exists. You can pass it to a task or
/// another actor: `Quiesce` waits for it for half of the time to stop, and at most 2 s.
pub struct Reply<T> {
    port: Port,
    value: PhantomData<fn(T)>,
}

pub(super) struct Port {
    pub(super) answer: oneshot::Sender<Result<Bytes, Reason>>,
    pub(super) admission: Arc<Admission>,
    // Not held by the caller, because its message stays in the mailbox when it leaves.
    pub(super) _held: (OwnedSemaphorePermit, OwnedSemaphorePermit, Span),
}

impl<T: Serialize> Reply<T> {
    pub(super) const fn new(port: Port) -> Self {
        Self { port, value: PhantomData }
    }

    /// Answers. If the lease is lost by now, or the value is too large, the caller is told that instead.
    pub fn send(self, value: T) {
        let Admission { grant, limits, .. } = &*self.port.admission;
        let trusted = grant.check().map_err(|_| Reason::LeaderLost);
        let _ = self.port.answer.send(trusted.and_then(|_| wire::encode(&value, limits.message_bytes)));
    }

    /// Whether nobody waits for the answer: the caller has given up, or the request is a cast.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.port.answer.is_closed()
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reply({})", self.port.admission.grant.name())
    }
}

/// Publishes the events of one term to all [subscribers](crate::Proxy::subscribe). Clones share the same sequence.
pub struct Publisher<P> {
    admission: Arc<Admission>,
    protocol: PhantomData<fn(P)>,
}

impl<P: Protocol> Publisher<P> {
    pub(super) const fn new(admission: Arc<Admission>) -> Self {
        Self { admission, protocol: PhantomData }
    }

    /// Publishes an event. This never waits: a subscriber that falls too far behind gets a [`Gap`](crate::Gap). Events are
    /// kept in memory only.
    ///
    /// # Errors
    /// [`PublishError`] if the term is over, or the event is too large or cannot be written as JSON.
    pub fn publish(&self, event: &P::Event) -> Result<(), PublishError> {
        let Admission { grant, limits, events, .. } = &*self.admission;
        let event = wire::encode(event, limits.message_bytes).map_err(PublishError::Invalid)?;
        let size = event.len();
        if grant.check().is_ok() && events.push([(event, size)]) {
            Ok(())
        } else {
            Err(PublishError::TermOver)
        }
    }
}

impl<P> Clone for Publisher<P> {
    fn clone(&self) -> Self {
        Self { admission: self.admission.clone(), protocol: PhantomData }
    }
}

impl<P> fmt::Debug for Publisher<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Publisher({}, fence {})", self.admission.grant.name(), self.admission.grant.fence())
    }
}
