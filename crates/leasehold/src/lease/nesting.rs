//! Notices a hold that is called by the work of a hold of the same lease.
//!
//! This is only logged. The inner call may have a time limit, or its future may outlive the outer work.

use crate::{
    context::Context,
    queue::LeaseChoice,
    term::{ClaimState, Term},
};
use leasehold_core::LeaseName;
use ractor::ActorId;
use std::sync::{Arc, Weak};

tokio::task_local! {
    static ENCLOSING: Terms;
}

/// Each term with the root of its node.
type Terms = Vec<(ActorId, Weak<ClaimState>)>;

/// The terms within whose work a hold is called.
pub(super) struct Nesting {
    node: ActorId,
    terms: Terms,
}

impl Nesting {
    pub(super) fn here(ctx: &Context) -> Self {
        Self { node: ctx.root.get_id(), terms: ENCLOSING.try_with(Clone::clone).unwrap_or_default() }
    }

    /// Logs if these terms hold all places that the caller could get.
    pub(super) fn check(&self, wanted: &LeaseChoice) {
        if wanted.places.iter().all(|place| self.holds(place)) {
            tracing::warn!(
                lease = %wanted.name,
                "work waits for a lease that it holds itself; leases are not reentrant, so it cannot be granted before that work ends"
            );
        }
    }

    fn holds(&self, lease: &LeaseName) -> bool {
        let ours = self.terms.iter().filter(|(node, _)| *node == self.node);
        ours.filter_map(|(_, claim)| claim.upgrade())
            .any(|claim| claim.grant.name() == lease && claim.grant.cause().is_none())
    }

    /// The work, within these terms and its own.
    pub(super) fn enclose<Fut: Future>(
        mut self,
        term: Term,
        work: impl FnOnce(Term) -> Fut,
    ) -> tokio::task::futures::TaskLocalFuture<Terms, Fut> {
        // Work that starts the next hold before it ends would otherwise make the list ever longer.
        self.terms.retain(|(_, claim)| claim.strong_count() > 0);
        self.terms.push((self.node, Arc::downgrade(&term.claim)));
        ENCLOSING.scope(self.terms, work(term))
    }
}
