//! A request that a leader hand over its lease, and the reasons for refusing one.

use super::HandoffId;
use crate::{ReplicaId, TraceContext};
use std::{sync::Arc, time::Duration};

/// A request for the leader to hand over its lease.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ask {
    /// The replica that should take over.
    pub to: To,
    /// How long the leader may take to find a successor and to let its worker finish. The later steps (join,
    /// release, takeover) are limited by the [`Plan`](super::Plan); [`Plan::longest`](super::Plan::longest)
    /// is the total. Zero leaves no time to ask candidates or to let the worker finish.
    pub within: Duration,
    /// What the leader does if no candidate takes over.
    pub otherwise: Otherwise,
    /// How long leadership then stays with the successor, even if another candidate is
    /// [preferred](super::Preference). It is zero unless an operator requested the handoff.
    pub stay: Duration,
    /// The requester, in readable form.
    pub by: Arc<str>,
    /// The reason, in readable form.
    pub reason: Arc<str>,
    /// The trace that the handoff belongs to. All its messages carry it.
    pub trace: TraceContext,
}

/// The replica that should take over.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum To {
    /// Any candidate that is ready. Candidates are asked by priority, and then by how long they have waited.
    Anyone,
    /// Only this replica.
    Replica(ReplicaId),
}

/// What the leader does if no candidate takes over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Otherwise {
    /// The leader continues to lead, if its worker can.
    LeadOn,
    /// The leader releases the lease to any candidate, because its process is about to end.
    Leave,
}

/// Why a leader refused a handoff. The lease is not affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// A handoff to another replica is in progress.
    #[error("handoff {0} to another replica is in progress; try again when it has ended")]
    Busy(
        /// The handoff in progress.
        HandoffId,
    ),
    /// The term is over, or its worker has ended.
    #[error("this replica's term is over; ask the replica that leads now")]
    Over,
}
