//! The state of a lease, as operators and candidates see it.
//!
//! A *term* is the time during which one replica holds the lease under one fencing token, and a *claim* is
//! the store's record of that.

use crate::{Claim, Fence, LeaseName, Predecessor, ReplicaId};
use std::time::Duration;

/// The state of a lease at one instant of the store's clock.
#[derive(Debug, Clone, PartialEq)]
pub struct LeaseRecord {
    /// The name of the lease.
    pub name: LeaseName,
    /// The highest fencing token that the store knows for the lease; `None` if the store knows of no term.
    pub counter: Option<Fence>,
    /// Whether the lease is held, and by which replica.
    pub state: LeaseState,
    /// How the term before the present one ended; for a vacant lease, how the last term ended.
    pub predecessor: Predecessor,
}

/// Whether a lease is held, reserved, or vacant, by the store's clock.
#[derive(Debug, Clone, PartialEq)]
pub enum LeaseState {
    /// A replica holds the lease.
    Held {
        /// The whole claim, including the attempt id, by which a caller can tell whether an acquire with an
        /// unknown outcome succeeded.
        claim: Claim,
        /// The time until the claim expires, unless it is renewed.
        remaining: Duration,
        /// The time since the claim was granted. Zero if the store does not report its time.
        held_for: Duration,
        /// Whether the claim ends as soon as the holder's process ends.
        crash_witness: bool,
    },
    /// The lease was released in favour of a successor that has not acquired it yet.
    Reserved {
        /// The only replica that can acquire the lease now.
        successor: ReplicaId,
        /// The time until any replica can acquire the lease.
        remaining: Duration,
    },
    /// Any replica can acquire the lease.
    Vacant,
}

impl LeaseRecord {
    /// Returns the record of a lease that the store does not know.
    #[must_use]
    pub const fn unknown(name: LeaseName) -> Self {
        Self { name, counter: None, state: LeaseState::Vacant, predecessor: Predecessor::None }
    }

    /// Returns the claim, if the lease is held.
    #[must_use]
    pub const fn claim(&self) -> Option<&Claim> {
        match &self.state {
            LeaseState::Held { claim, .. } => Some(claim),
            LeaseState::Reserved { .. } | LeaseState::Vacant => None,
        }
    }

    /// Returns the time until the lease can be granted to any replica, unless it is renewed or released
    /// earlier; zero if it is vacant.
    #[must_use]
    pub const fn remaining(&self) -> Duration {
        match &self.state {
            LeaseState::Held { remaining, .. } | LeaseState::Reserved { remaining, .. } => *remaining,
            LeaseState::Vacant => Duration::ZERO,
        }
    }

    /// Returns whether two records show the same lease in the same term and state.
    ///
    /// This compares the name, the counter, the claim's token and attempt id, the successor, and the
    /// predecessor's token and end reason. A renewed lease therefore matches its earlier record, but a lease
    /// with a new term does not.
    #[must_use]
    pub fn same_standing(&self, other: &Self) -> bool {
        let claim_id = |record: &Self| record.claim().map(|claim| (claim.fence, claim.attempt));
        self.name == other.name
            && self.counter == other.counter
            && claim_id(self) == claim_id(other)
            && self.reserved_for() == other.reserved_for()
            && self.predecessor.fence() == other.predecessor.fence()
            && self.predecessor.end_reason() == other.predecessor.end_reason()
    }

    /// Returns the successor, if the lease is reserved for one.
    const fn reserved_for(&self) -> Option<&ReplicaId> {
        match &self.state {
            LeaseState::Reserved { successor, .. } => Some(successor),
            LeaseState::Held { .. } | LeaseState::Vacant => None,
        }
    }
}
