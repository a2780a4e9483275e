//! A pending call to an entity, with the timing information that load shedding needs.

use super::{CallId, machine::QueuedCall};
use leasehold_service::extension::{Header, KeyedCall};
use std::time::Duration;
use tokio::time::Instant;
use tracing::Span;

pub(super) struct Call {
    /// The request, and the channel for its answer.
    pub(super) inner: KeyedCall,
    pub(super) header: Header,
    pub(super) id: CallId,
    pub(super) timing: Timing,
    /// The span in which the call has arrived. It becomes the parent of the turn's span.
    pub(super) parent: Span,
}

/// The inputs from which load shedding computes how long a call may wait.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// The name of the request's enum variant. Handler durations are estimated per variant.
    pub(super) variant: Option<&'static str>,
    pub(super) arrived: Instant,
    /// The time from the arrival to the caller's deadline.
    pub(super) timeout: Duration,
}

impl Call {
    pub(super) fn new(variant: Option<&'static str>, header: Header, inner: KeyedCall) -> Self {
        let arrived = Instant::now();
        let timing = Timing { variant, arrived, timeout: inner.deadline() - arrived };
        Self { inner, id: CallId::of_header(&header), header, timing, parent: Span::current() }
    }

    /// Whether the call must wait because its caller has too many unread replies. The result is only a
    /// snapshot, so check it again after each wait.
    pub(super) fn is_parked(&self) -> bool {
        !self.inner.has_room_for_reply()
    }
}

impl QueuedCall for Box<Call> {
    fn header(&self) -> &Header {
        &self.header
    }

    fn header_mut(&mut self) -> &mut Header {
        &mut self.header
    }

    fn id(&self) -> &CallId {
        &self.id
    }

    fn variant(&self) -> Option<&'static str> {
        self.timing.variant
    }
}
