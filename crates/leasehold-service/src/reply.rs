//! How an actor answers.

use crate::{Reason, wire};
use bytes::Bytes;
use leasehold::store::Grant;
use serde::Serialize;
use std::{fmt, marker::PhantomData};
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

pub(crate) struct Port {
    pub(crate) answer: oneshot::Sender<Result<Bytes, Reason>>,
    pub(crate) grant: Grant,
    pub(crate) max_bytes: usize,
    // Not held by the caller, because its message stays in the mailbox when it leaves.
    pub(crate) _held: (OwnedSemaphorePermit, OwnedSemaphorePermit, Span),
}

impl<T: Serialize> Reply<T> {
    pub(crate) const fn new(port: Port) -> Self {
        Self { port, value: PhantomData }
    }

    /// Answers. If the lease is lost by now, or the value is too large, the caller is told that instead.
    pub fn send(self, value: T) {
        let trusted = self.port.grant.check().map_err(|_| Reason::LeaderLost);
        let _ = self.port.answer.send(trusted.and_then(|_| wire::encode(&value, self.port.max_bytes)));
    }

    /// Whether nobody waits for the answer: the caller has given up, or the request is a cast. If you keep replies, as for long
    /// polls, drop the closed ones.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.port.answer.is_closed()
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reply({})", self.port.grant.name())
    }
}
