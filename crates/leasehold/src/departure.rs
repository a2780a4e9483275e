//! The request that a leader leave: by when, why, and to whom.

mod hedging;

pub(crate) use hedging::Hedging;

use crate::{stop_plan::StopPlan, support::reply::Callback};
use leasehold_core::{ReplicaId, TraceContext};
use std::{sync::Arc, time::Duration};

#[derive(Debug, Clone)]
pub(crate) struct Departure {
    pub(crate) plan: StopPlan,
    pub(crate) successors: Successors,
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
    /// The candidates of the lease.
    Candidates,
    /// A later request names them. Until then, nobody is asked.
    Undecided,
    /// These replicas, the best first. They may campaign only after an invitation.
    Named(Vec<ReplicaId>, Inviter),
}

/// Makes a replica campaign for the lease.
#[derive(Debug, Clone)]
pub(crate) struct Inviter {
    pub(crate) invite: Callback<ReplicaId>,
    /// How long the replica may take to follow.
    pub(crate) timeout: Duration,
    pub(crate) hedging: Hedging,
}
