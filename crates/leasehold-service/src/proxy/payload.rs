//! The body of a request, which records whether it was sent. That decides between "not delivered" and
//! "unknown" when a call fails.

use crate::{
    CallError::{self, NotDelivered, Unknown},
    Reason, lock,
};
use bytes::Bytes;
use std::{
    ops::Range,
    sync::{Arc, Mutex},
};

/// A message that can be taken once: by the connection to send it, or by the caller to give up. If the caller
/// gets it, it was not sent and never will be.
#[derive(Clone)]
pub(super) struct Payload {
    /// The length of the message in bytes.
    pub(super) size: usize,
    message: Arc<Mutex<Option<Bytes>>>,
}

impl Payload {
    pub(super) fn new(message: Bytes) -> Self {
        Self { size: message.len(), message: Arc::new(Mutex::new(Some(message))) }
    }

    /// Takes the message, or returns `None` if it was already sent or abandoned.
    pub(super) fn take(&self) -> Option<Bytes> {
        lock(&self.message).take()
    }

    /// Returns the bytes in `range` for sending, or `None` if the message was already taken.
    ///
    /// Only the last part takes the message. A leader does not run an incomplete request, so until then the
    /// call can still be abandoned as not delivered.
    pub(super) fn part(&self, range: Range<usize>) -> Option<Bytes> {
        let is_last = range.end == self.size;
        let message = if is_last { self.take()? } else { lock(&self.message).clone()? };
        let is_whole = range.len() == self.size;
        Some(if is_whole { message } else { message.slice(range) })
    }

    /// Gives up on the request, and returns the error that says whether it may have been sent.
    pub(super) fn abandon(&self, reason: Reason) -> CallError {
        if self.take().is_some() { NotDelivered(reason) } else { Unknown(reason) }
    }
}
