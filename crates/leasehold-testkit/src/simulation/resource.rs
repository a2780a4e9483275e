//! The simulated fenced resource, which refuses a write if it has seen a higher fencing token.

use super::Mutant;
use crate::history::{Event, What};
use leasehold_core::Claim;

#[derive(Debug)]
pub(super) struct Resource {
    /// The highest token so far, or 0 before the first write.
    highest_fence: u64,
    /// The number of writes so far, by which the history orders the decisions.
    seq: u64,
    /// False only with the deliberate bug [`Mutant::FenceUnchecked`].
    checks_fence: bool,
}

impl Resource {
    pub(super) fn new(mutant: Option<Mutant>) -> Self {
        Self { highest_fence: 0, seq: 0, checks_fence: mutant != Some(Mutant::FenceUnchecked) }
    }

    /// Accepts or refuses a write, and returns the event that records the decision.
    pub(super) fn write(&mut self, at: u64, claim: &Claim) -> Event {
        let fence = claim.fence.get();
        let accepted = !self.checks_fence || fence >= self.highest_fence;
        self.highest_fence = self.highest_fence.max(fence);
        self.seq += 1;
        let what = What::Wrote { resource: "resource".into(), seq: self.seq, accepted };
        Event { at, lease: claim.name.to_string(), replica: claim.replica.to_string(), fence, what }
    }
}
