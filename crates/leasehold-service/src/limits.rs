//! The bounds of a network.

use crate::{NetworkError, Reason, wire::LARGEST_MESSAGE};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) message_bytes: usize,
    pub(crate) pending_calls: usize,
    pub(crate) queued_calls: usize,
    pub(crate) admitted_calls: usize,
    pub(crate) event_bytes: usize,
    pub(crate) connections: usize,
}

impl Limits {
    pub(crate) fn check(&self) -> Result<(), NetworkError> {
        for (name, value, most) in [
            ("max_message_bytes", self.message_bytes, LARGEST_MESSAGE),
            ("max_pending_calls", self.pending_calls, 1 << 14),
            ("max_queued_calls", self.queued_calls, 1 << 14),
            ("max_admitted_calls", self.admitted_calls, 1 << 14),
            ("event_buffer_bytes", self.event_bytes, 1 << 30),
            ("max_connections", self.connections, 1 << 16),
        ] {
            if !(1..=most).contains(&value) {
                return Err(NetworkError::Config(format!(
                    "`{name}` is {value}, but must be from 1 to {most}"
                )));
            }
        }
        Ok(())
    }
}

/// Bounds the bytes of the requests that a network is sending, or of those that it is serving.
pub(crate) struct Budget(Arc<Semaphore>);

impl Budget {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(2 * LARGEST_MESSAGE)))
    }

    pub(crate) fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Reason> {
        // Even an empty request has a task and a stream.
        let bytes = u32::try_from(bytes.max(4096)).unwrap_or(u32::MAX);
        self.0.clone().try_acquire_many_owned(bytes).map_err(|_| Reason::Overloaded)
    }
}
