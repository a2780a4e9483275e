//! The stored state of a lease, and every change of it, as pure functions that use no clock and no store.
//!
//! ```text
//! entry ── read ──► Lease + Liveness ── acquire, renew, release, … ──► Decision ── write ──► entry
//! ```
//!
//! The remaining time is not part of a [`Lease`]. It belongs to the entry, is judged by the store, and is
//! passed to each decision. So the same decisions serve every store, and the simulation can run them in
//! virtual time.
//!
//! A *term* is one unbroken hold of the lease under one fencing token, and a *claim* is the store's record of
//! it. A term may leave a *note*, some bytes for the next term, which the store keeps as the entry's
//! attachment.

mod change;
mod forgetting;
mod semaphore;
mod sharing;
mod text;

pub use change::Raised;
pub use change::{Decision, Next};
pub(crate) use forgetting::Idleness;
pub(crate) use sharing::ChangeTime;

use crate::{
    AttemptId, Claim, Fence, LeaseName, LeaseRecord, LeaseState, NotHolder, Predecessor, ReplicaId,
    TraceContext, driver::Liveness, format::Format,
};
use forgetting::Forget;
use semaphore::Semaphore;
use serde::{Deserialize, Serialize};
use sharing::SharedTerm;
use std::{sync::Arc, time::Duration};

/// A lease as stored.
///
/// The record stays when a term ends, because the next fencing token must be higher. It is removed by
/// pruning (see [`is_unused_since`](Self::is_unused_since)), or if its last term has asked for that.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "text::StoredLease", into = "text::StoredLease")]
pub struct Lease {
    format: Format,
    /// The highest fencing token issued so far. While the lease is held, this is the holder's token. `None`
    /// if the store has no record of the lease.
    pub fence: Option<Fence>,
    /// Who holds the lease, or has it reserved, until the entry expires.
    pub owner: Owner,
    /// How the previous term ended. While the lease is held, this is the value that the holder got with its
    /// grant.
    pub predecessor: Predecessor,
    /// The attempt ids of the last two terms that ended, newest first. An acquire request with one of these
    /// ids is refused. Two are kept, because a delayed request may arrive after a very short next term has
    /// also ended.
    pub spent: Vec<AttemptId>,
    /// The fencing token of the term that wrote the attached note, while the note waits for the next term.
    pub note: Option<Fence>,
    /// The *sharers*, if several hold the term together. The holder in `owner` is then only their
    /// placeholder.
    shared: Option<Arc<SharedTerm>>,
    /// Set if the last term has asked that the lease be forgotten after its use.
    forget: Option<Forget>,
    /// Set if places of a semaphore with this name may be held. No term begins then.
    semaphore: Option<Semaphore>,
    /// A token that the next term must exceed, because the name may have been forgotten. It is not stored.
    floor: Option<Fence>,
}

/// The replica that holds a lease, or for which it is reserved.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Owner {
    /// The lease is vacant.
    #[default]
    Nobody,
    /// The successor that the last holder named. Only this replica is granted the lease until the reservation
    /// expires.
    Successor(ReplicaId),
    /// The holder.
    Holder(Holder),
}

/// A claim, without the lease's name and fencing token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Holder {
    /// The replica.
    pub replica: ReplicaId,
    /// The attempt that acquired the lease.
    pub attempt: AttemptId,
    /// When the replica acquired the lease, in milliseconds of the store's clock. For display only, never
    /// compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Whether the claim ends with the holder's process.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub crash_witness: bool,
    /// The trace of the acquire request.
    #[serde(default, skip_serializing_if = "TraceContext::is_none")]
    pub trace: TraceContext,
    /// The fencing token of the term that wrote the attached note, if this term inherited it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited: Option<Fence>,
}

impl Owner {
    const fn is_nobody(&self) -> bool {
        matches!(self, Self::Nobody)
    }
}

impl Lease {
    /// Returns the holder, even if its claim has expired.
    #[must_use]
    pub const fn holder(&self) -> Option<&Holder> {
        match &self.owner {
            Owner::Holder(holder) => Some(holder),
            Owner::Successor(_) | Owner::Nobody => None,
        }
    }

    /// Returns whether the lease is held exclusively, under exactly this claim.
    #[must_use]
    pub fn is_held_by(&self, claim: &Claim) -> bool {
        self.holder().is_some_and(|holder| {
            self.shared.is_none()
                && holder.attempt == claim.attempt
                && holder.replica == claim.replica
                && self.fence == Some(claim.fence)
        })
    }

    /// Returns whether the lease can be pruned by age, which requires all of the following:
    ///
    /// - It is neither held nor reserved.
    /// - It has no note for the next holder.
    /// - Its last term began before `cutoff_ms`, in milliseconds of the store's clock.
    ///
    /// The fencing token serves as the term's start time, so call this only for a store whose tokens follow
    /// its clock.
    #[must_use]
    pub fn is_unused_since(&self, liveness: Liveness, cutoff_ms: u64) -> bool {
        let settled = self.settled(liveness);
        settled.owner.is_nobody()
            && settled.note.is_none()
            && settled.fence.is_none_or(|fence| fence.get() < cutoff_ms)
    }

    /// Converts the lease to the [`LeaseRecord`] that reads and watches return.
    ///
    /// `now` is the store's clock in milliseconds. If it is `None`, `held_for` is reported as zero.
    #[must_use]
    pub fn shown(&self, name: &LeaseName, liveness: Liveness, now: Option<u64>) -> LeaseRecord {
        let settled = self.settled(liveness);
        let remaining = liveness.left();
        let state = match (settled.owner, settled.fence) {
            (Owner::Holder(holder), Some(fence)) => {
                let held_for_ms = match (now, holder.since) {
                    (Some(now), Some(since)) => now.saturating_sub(since),
                    _ => 0,
                };
                LeaseState::Held {
                    remaining,
                    held_for: Duration::from_millis(held_for_ms),
                    crash_witness: holder.crash_witness,
                    claim: Claim {
                        name: name.clone(),
                        replica: holder.replica,
                        attempt: holder.attempt,
                        fence,
                    },
                }
            }
            (Owner::Successor(successor), _) => LeaseState::Reserved { successor, remaining },
            (Owner::Nobody | Owner::Holder(_), _) => LeaseState::Vacant,
        };
        let counter = self.issued_counter();
        LeaseRecord { name: name.clone(), counter, state, predecessor: settled.predecessor }
    }

    /// Returns the answer to a claim that no longer holds the lease.
    fn not_holder(&self, liveness: Liveness) -> NotHolder {
        let holder = match (self.holder(), self.fence) {
            (Some(holder), Some(fence)) if liveness.is_live() => Some((holder.replica.clone(), fence)),
            _ => None,
        };
        NotHolder { holder, highest: self.fence }
    }
}

#[cfg(test)]
mod tests;
