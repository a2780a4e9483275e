//! The events of a successor, and the actions that it asks for.

use super::super::{HandoffId, HandoffMessage};
use crate::{Fence, LeaseRecord, Moment, ReplicaId, TraceContext};
use std::{sync::Arc, time::Duration};

/// An input to the [`Successor`](super::Successor) state machine.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// The moment of [`Action::WakeAt`] has come. Waking too early or too often does no harm.
    Wake,
    /// A message arrived. Anyone with access to the store can write any name as its sender.
    Message {
        /// The claimed sender.
        from: ReplicaId,
        /// The message.
        message: HandoffMessage,
    },
    /// The warm-up for this handoff has finished.
    WarmedUp(HandoffId),
    /// The warm-up for this handoff failed.
    Unfit {
        /// The handoff.
        handoff: HandoffId,
        /// The reason, in readable form.
        why: Arc<str>,
    },
    /// This replica is willing to lead, which is also its initial state.
    Willing,
    /// This replica is not willing to lead, or is about to stop.
    Unwilling {
        /// The reason, in readable form.
        why: Arc<str>,
    },
    /// A state of the lease was observed.
    Observed(LeaseRecord),
    /// The campaign won, and the worker has started: this replica leads under this fencing token.
    Granted(Fence),
}

/// An action for the caller to perform. Perform actions in the order in which they are returned.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Action {
    /// Warm up the worker, then answer with [`Event::WarmedUp`] or [`Event::Unfit`].
    WarmUp {
        /// The handoff.
        handoff: HandoffId,
        /// After this time, the leader no longer waits for the warm-up.
        within: Duration,
        /// The trace that the handoff belongs to.
        trace: TraceContext,
    },
    /// The handoff ended without a takeover. The warmed-up worker is not needed.
    StandDown {
        /// The handoff.
        handoff: HandoffId,
    },
    /// Make the campaign send an acquire request now, because the lease is probably reserved for this
    /// replica. Emitted for each `Yours` message, and once for each reservation seen in the record.
    Acquire,
    /// Send a message.
    Send {
        /// The receiver.
        to: ReplicaId,
        /// The message.
        message: HandoffMessage,
    },
    /// Suspend automatic handoffs to [preferred](super::super::Preference) candidates, because an operator
    /// chose this replica.
    Stay {
        /// The time, counted from now.
        at_least: Duration,
    },
    /// Send [`Event::Wake`] at this moment. A later `WakeAt` replaces an earlier one.
    WakeAt(Moment),
}
