//! The observations from which [`MemberHealth`](super::MemberHealth) decides whether a member of a group is faulty.
//!
//! They come from the leases of the shards, and from the *plan*, which says who should lead each shard. A
//! faulty member goes into *quarantine*, where it gets no new shards.

use leasehold_core::{LeaseName, ReplicaId};
use std::time::Duration;

/// A worker that has run for this long has shown that its shard works on its member.
pub(crate) const WORKS_AFTER: Duration = Duration::from_secs(30);
/// Allows for a slower start on the next member, and for the time that members take to see a change.
const COMPARISON_MARGIN: Duration = Duration::from_secs(2);

/// A change of a shard's lease.
pub(crate) struct Change {
    pub(crate) shard: LeaseName,
    /// The replica that holds the shard now, or for which it is reserved.
    pub(crate) holder: Option<ReplicaId>,
    /// The holder of the previous term, if that term has expired.
    pub(crate) expired_on: Option<ReplicaId>,
    /// How the previous term ended. Set only on the first change that shows its end.
    pub(crate) end: Option<TermEnd>,
    /// Whether the change was seen after the first plan. Earlier records show terms that are long past, or
    /// belong to an earlier process.
    pub(crate) is_current: bool,
}

/// How a term of a shard has ended.
pub(crate) struct TermEnd {
    pub(crate) replica: ReplicaId,
    pub(crate) lasted: Duration,
    /// Whether the worker has failed within [`WORKS_AFTER`].
    pub(crate) has_failed_early: bool,
    /// Whether the worker has failed, and no other replica's worker has failed since the shard last worked.
    pub(crate) has_failed_alone: bool,
    /// Whether the plan wanted the replica to keep the shard.
    pub(crate) is_against_plan: bool,
}

impl TermEnd {
    /// Returns how long the shard must run on another member to show that this failure was its holder's fault.
    /// For example, after a failure at 3 s it must run for 8 s.
    pub(crate) fn comparison_time(&self) -> Duration {
        self.lasted * 2 + COMPARISON_MARGIN
    }

    /// Returns how long the shard stays with its next holder after a failure. If it went back before the
    /// comparison is complete, a member whose workers fail late would never go into quarantine.
    pub(crate) fn next_stay(&self) -> Duration {
        if self.has_failed_early {
            WORKS_AFTER.max(self.comparison_time() + COMPARISON_MARGIN)
        } else {
            WORKS_AFTER
        }
    }
}

/// How many of the other members are active, and how many are in quarantine.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Peers {
    pub(crate) active: usize,
    pub(crate) quarantined: usize,
}
