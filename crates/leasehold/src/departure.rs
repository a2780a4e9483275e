//! The request that a leader leave: by when, why, and to whom.

use crate::{stop_plan::StopPlan, support::reply::Callback};
use leasehold_core::{ReplicaId, TraceContext, sync::lock};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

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
    pub(crate) first_choices: FirstChoices,
}

/// The replicas that warm up as the only candidate for some lease. The elections that leave together share it.
///
/// Such a replica is not asked beside another. Its warm-ups compete with each other, so one more could make all of them late.
#[derive(Debug, Clone, Default)]
pub(crate) struct FirstChoices(Arc<Mutex<BTreeMap<ReplicaId, Arc<()>>>>);

impl FirstChoices {
    /// The replica is one of them until the result is dropped.
    pub(crate) fn add(&self, replica: &ReplicaId) -> Arc<()> {
        lock(&self.0).entry(replica.clone()).or_default().clone()
    }

    pub(crate) fn contains(&self, replica: &ReplicaId) -> bool {
        lock(&self.0).get(replica).is_some_and(|marks| Arc::strong_count(marks) > 1)
    }
}
