//! The facts that the view records, and by which members are judged.

use leasehold_core::{LeaseName, ReplicaId};
use std::time::Duration;

/// A worker that has run for so long has shown that its shard works on its member.
pub(super) const PROBATION: Duration = Duration::from_secs(30);

/// A shard has a new state.
pub(super) struct Change {
    pub(super) shard: LeaseName,
    /// The replica that holds the shard now, or for which it is reserved.
    pub(super) holder: Option<ReplicaId>,
    /// The holder of the previous term, if that has expired.
    pub(super) expired_on: Option<ReplicaId>,
    /// Set in the first change that shows the end of a term.
    pub(super) end: Option<TermEnd>,
    /// False before the first plan. Such terms are long past, or those of an earlier process.
    pub(super) is_current: bool,
}

pub(super) struct TermEnd {
    pub(super) replica: ReplicaId,
    pub(super) lasted: Duration,
    /// Whether the worker has failed within [`PROBATION`].
    pub(super) has_failed_early: bool,
    /// Whether the worker has failed, and none on another replica has since the shard last worked.
    pub(super) has_failed_alone: bool,
    /// Whether the replica should have kept the shard.
    pub(super) is_against_plan: bool,
}

/// How many of the other members have each share.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Peers {
    pub(super) active: usize,
    pub(super) quarantined: usize,
}
