//! The *roster* of a lease: an ordered list of its candidates, whose entries expire in the store.

mod head;
mod hint;

pub use head::{NODES_AWAKE, QueuePrefix, RosterHead, Tail, WakeUp, WakeUps};
pub use hint::{Barrier, LULL_TTL};

use crate::{AttemptId, LeaseName, ReplicaId};

/// A replica's announcement that it wants to lead. It expires unless it is announced again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidacy {
    /// The lease.
    pub name: LeaseName,
    /// The replica that wants the lease.
    pub replica: ReplicaId,
    /// A random id for this candidacy: two processes with the same replica id are two candidates.
    pub id: AttemptId,
    /// Higher values are preferred. Default 0.
    pub priority: i32,
}

/// Sorts candidates by priority, highest first; then by the time of their announcement; then by id, so that
/// all replicas agree. The number beside each candidacy orders the announcements: lower is earlier.
///
/// Stores return [`Roster::candidates`](crate::Roster::candidates) in this order.
pub fn rank(candidates: &mut [(Candidacy, u64)]) {
    candidates.sort_by(|(a, a_joined), (b, b_joined)| {
        b.priority.cmp(&a.priority).then(a_joined.cmp(b_joined)).then(a.id.cmp(&b.id))
    });
}
