//! Distinguishes a pause of this replica from an outage that all members share.
//!
//! Both make terms expire. This replica is the cause if the member that took its shards has had no expiry
//! itself.
//!
//! The release of a term whose worker was killed counts like an expiry, because a paused holder that wakes
//! up within its margin can still release the lease.

use leasehold_core::ReplicaId;
use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;

/// Expiries on two members within this time suggest an outage.
const OUTAGE_WINDOW: Duration = Duration::from_secs(30);
/// How long to wait after a loss before judging it. After an outage, the records of the shards arrive in any
/// order, so the expiries of other members may show up later.
const EVALUATION_DELAY: Duration = Duration::from_secs(1);

/// The recent expiries of terms in the group.
pub(super) struct Expiries {
    /// Losses within this time count as one.
    ttl: Duration,
    /// When a term of each replica was last seen to have expired.
    last_expiry_at: HashMap<ReplicaId, Instant>,
    /// When this replica last lost shards. One pause loses many shards, but counts once.
    lost_at: Option<Instant>,
    /// The member that took the first of the lost shards, until the loss is judged.
    taken_by: Option<ReplicaId>,
}

impl Expiries {
    pub(super) fn new(ttl: Duration) -> Self {
        Self { ttl, last_expiry_at: HashMap::new(), lost_at: None, taken_by: None }
    }

    /// Records that a term of `holder`, which may be any member, has expired.
    pub(super) fn on_expiry(&mut self, holder: &ReplicaId, now: Instant) {
        self.last_expiry_at.insert(holder.clone(), now);
    }

    /// Records that the member `to` has taken a shard whose term had expired on this replica.
    pub(super) fn on_loss(&mut self, to: &ReplicaId, now: Instant) {
        if self.lost_at.is_none_or(|at| now >= at + self.ttl) {
            self.lost_at = Some(now);
            self.taken_by = Some(to.clone());
        }
    }

    /// Returns whether this replica alone has lost terms since the last call.
    pub(super) fn take_own_expiry(&mut self, now: Instant) -> bool {
        self.last_expiry_at.retain(|_, at| now < *at + OUTAGE_WINDOW);
        if self.lost_at.is_none_or(|at| now < at + EVALUATION_DELAY) {
            return false;
        }
        self.taken_by.take().is_some_and(|successor| !self.last_expiry_at.contains_key(&successor))
    }
}
