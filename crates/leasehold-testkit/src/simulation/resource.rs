//! The simulated fenced resource, which refuses a write if it has seen a higher fencing token.

use super::Mutant;
use crate::history::{Event, What};
use leasehold_core::Claim;

#[derive(Debug)]
pub(super) struct Resource {
    /// The highest token so far, or 0 before the first write.
    highest: u64,
    /// The number of writes so far, by which the history orders the decisions.
    seq: u64,
    /// False only with the deliberate bug [`Mutant::FenceUnchecked`].
    checks_tokens: bool,
}

impl Resource {
    pub(super) fn new(mutant: Option<Mutant>) -> Self {
        Self { highest: 0, seq: 0, checks_tokens: mutant != Some(Mutant::FenceUnchecked) }
    }

    /// Accepts or refuses a write, and returns the event that records the decision.
    pub(super) fn write(&mut self, at: u64, claim: &Claim) -> Event {
        let fence = claim.fence.get();
        let accepted = !self.checks_tokens || fence >= self.highest;
        self.highest = self.highest.max(fence);
        self.seq += 1;
        let what = What::Wrote { resource: "resource".into(), seq: self.seq, accepted };
        Event { at, lease: claim.name.to_string(), replica: claim.replica.to_string(), fence, what }
    }
}
