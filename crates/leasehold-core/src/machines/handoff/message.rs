//! The messages between leader and successor.

use super::HandoffId;
use crate::{Fence, LeaseName, TraceContext};
use std::{sync::Arc, time::Duration};

/// One message of a handoff. [`wire`](super::wire) converts it to a [`Message`](crate::Message) and back.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HandoffMessage {
    /// The handoff.
    pub handoff: HandoffId,
    /// The lease.
    pub lease: LeaseName,
    /// The fencing token of the term that is to end. Messages about other terms are stale.
    pub fence: Fence,
    /// The time left until the sender gives up on this handoff, measured when the message is sent.
    ///
    /// This is a duration rather than a deadline, because the replicas' clocks may differ. The receiver
    /// counts it from the message's arrival, and so may wait longer than the sender, which is harmless.
    pub remaining: Duration,
    /// The trace of the handoff.
    pub trace: TraceContext,
    /// The content.
    pub kind: MessageKind,
}

/// The content of a message.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MessageKind {
    /// From the leader: asks a candidate to take over. The candidate warms up, then answers.
    Propose {
        /// How long leadership should stay with the successor; see [`Ask::stay`](super::Ask::stay).
        stay: Duration,
    },
    /// From the successor: it will take over as soon as the lease is released.
    Ready,
    /// From the successor: it refuses to take over, or withdraws an earlier [`Ready`](Self::Ready).
    Decline {
        /// The reason, in readable form. Cut to [`MAX_WHY_BYTES`](super::wire::MAX_WHY_BYTES) when it is
        /// sent.
        why: Arc<str>,
    },
    /// From the leader: the lease was released in favour of the receiver. This is not a grant; the receiver
    /// must acquire the lease.
    Yours,
    /// From the successor: it has acquired the lease, and its worker has started.
    Assumed {
        /// The fencing token of the new term.
        fence: Fence,
    },
    /// From the leader: it continues to lead, or has asked another candidate.
    Abort,
    /// From the successor: like [`Ready`](Self::Ready), but its worker may be slow to start, or fail to. The
    /// leader therefore waits longer for the first progress report.
    ReadyToStart,
    /// From the successor: it has acquired the lease, and its worker is still starting. Repeated while that
    /// lasts.
    Starting {
        /// The fencing token of the new term.
        fence: Fence,
    },
    /// From the successor: it acquired the lease, but its worker did not start.
    NotStarted {
        /// The fencing token of the new term.
        fence: Fence,
        /// The reason, as in [`Decline`](Self::Decline).
        why: Arc<str>,
    },
    /// From the successor: it is still warming up. Sent after a second, and then for each repetition of the
    /// proposal.
    WarmingUp,
    /// From the successor: it is still [`Ready`](Self::Ready), but asks to be let go. The leader agrees with
    /// [`Abort`](Self::Abort) as long as its worker runs. After that, the release may be under way.
    #[doc(hidden)]
    AskToWithdraw {
        /// The reason, as in [`Decline`](Self::Decline).
        why: Arc<str>,
    },
}
