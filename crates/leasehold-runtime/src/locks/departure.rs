//! The request that a leader give up its lease. It is passed from a node, group or handle through the
//! election to the holder.

mod hedging;

pub(crate) use hedging::{BusyGuard, Hedging};

use crate::{node::stop_plan::StopPlan, support::reply::Callback};
use leasehold_core::{ReplicaId, TraceContext};
use std::{sync::Arc, time::Duration};

/// A request to give up a lease, with its deadlines and the possible successors.
#[derive(Debug, Clone)]
pub(crate) struct Departure {
    pub(crate) plan: StopPlan,
    pub(crate) successors: Successors,
    /// Who made the request, for events and spans.
    pub(crate) by: Arc<str>,
    pub(crate) reason: Arc<str>,
    pub(crate) trace: TraceContext,
}

impl Departure {
    pub(crate) fn new(plan: StopPlan, successors: Successors, by: &str, reason: &str) -> Self {
        Self { plan, successors, by: by.into(), reason: reason.into(), trace: TraceContext::NONE }
    }
}

/// Who may take over.
#[derive(Debug, Clone)]
pub(crate) enum Successors {
    /// Any candidate in the lease's roster, the store's list of the replicas that wait for it.
    Candidates,
    /// A later request will name the successors. Until then, no replica is asked.
    Undecided,
    /// These replicas, in order of preference. They might not campaign until they are invited.
    Named(Vec<ReplicaId>, Inviter),
}

/// Invites another member of a group to campaign for the lease.
#[derive(Debug, Clone)]
pub(crate) struct Inviter {
    pub(crate) invite: Callback<ReplicaId>,
    /// How long an invited replica may take to appear in the roster.
    pub(crate) timeout: Duration,
    /// Limits hedging: proposing the handoff to another member while an earlier proposal is unanswered.
    /// With `None`, a further member is asked whenever a turn ends, as in an election.
    pub(crate) hedging: Option<Hedging>,
}
