//! Detects nested holds that can deadlock: work that asks for a lease that it holds already, or for one whose
//! name sorts before a lease that it holds.
//!
//! An exclusive hold of one name within an exclusive hold of the same name is only logged, because the inner
//! call may have a time limit, or its future may outlive the outer work. Asking again for a held lease is an
//! error if either hold is shared, if the inner hold has several names, or if only one of the two is a semaphore.
//!
//! A task-local list records the *terms*, or periods of holding a lease, under which the current work runs.

use crate::{
    node::{
        context::Context,
        error::ConfigError,
        queue::{Access, LeaseChoice},
    },
    term::{ClaimState, Term},
};
use leasehold_core::{LeaseName, Writer};
use ractor::ActorId;
use std::sync::{Arc, Weak};

tokio::task_local! {
    static ENCLOSING: Vec<EnclosingTerm>;
}

/// A lease under which the current task runs.
#[derive(Clone)]
pub(super) struct EnclosingTerm {
    /// The root actor of the node that holds the lease.
    node: ActorId,
    claim: Weak<ClaimState>,
}

/// The terms that enclose a call, that is, the leases that the calling task already holds.
#[derive(Clone)]
pub(super) struct Nesting {
    /// The root actor of the node that is being called. Terms of other nodes are ignored.
    node: ActorId,
    terms: Vec<EnclosingTerm>,
}

impl Nesting {
    /// Captures the terms that enclose the current task's call.
    pub(super) fn here(ctx: &Context) -> Self {
        Self { node: ctx.root.get_id(), terms: ENCLOSING.try_with(Clone::clone).unwrap_or_default() }
    }

    /// Returns whether the caller holds a lease of this node already.
    pub(super) fn is_nested(&self) -> bool {
        self.claims().next().is_some()
    }

    /// Fails if an enclosing term holds the lease, or a place of the semaphore with its name.
    pub(super) fn refuse(&self, name: &LeaseName) -> Result<(), ConfigError> {
        self.refuse_lease(name).and_then(|()| self.refuse_place(name))
    }

    fn refuse_place(&self, name: &LeaseName) -> Result<(), ConfigError> {
        let has_place =
            self.claims().any(|claim| claim.place.as_ref().is_some_and(|place| place.semaphore == *name));
        if has_place { Err(ConfigError::Nested { name: name.clone() }) } else { Ok(()) }
    }

    /// Fails if an enclosing term holds the lease.
    pub(super) fn refuse_lease(&self, name: &LeaseName) -> Result<(), ConfigError> {
        if self.claim_of(name).is_some() { Err(ConfigError::Nested { name: name.clone() }) } else { Ok(()) }
    }

    /// Like [`refuse`](Self::refuse), but allows an exclusive hold within an exclusive hold of the lease. Even two
    /// sharers would deadlock if a writer queued between them.
    pub(super) fn refuse_sharing(&self, name: &LeaseName, access: Access) -> Result<(), ConfigError> {
        let is_shared =
            access.is_shared() || self.claim_of(name).is_some_and(|claim| claim.grant.is_shared());
        if is_shared { self.refuse(name) } else { self.refuse_place(name) }
    }

    /// Logs a warning if the enclosing terms hold every lease that the caller could get.
    pub(super) fn warn_if_self_deadlock(&self, choice: &LeaseChoice) {
        if choice.places.iter().all(|place| self.claim_of(place).is_some()) {
            tracing::warn!(
                target: "leasehold::lease::nesting",
                lease = %choice.name,
                "work waits for a lease that it holds itself; leases are not reentrant, \
                 so it cannot be granted before that work ends"
            );
        }
    }

    /// Returns an enclosing lease whose name sorts after `choice`, which violates the lock order.
    pub(super) fn lease_after(&self, choice: &LeaseChoice) -> Option<LeaseName> {
        // The lock order comes from holds of several names, which never include a semaphore.
        if choice.is_semaphore() {
            return None;
        }
        let outer = self.claims().find(|claim| claim.place.is_none() && *claim.grant.name() > choice.name)?;
        Some(outer.grant.name().clone())
    }

    fn claim_of(&self, lease: &LeaseName) -> Option<Arc<ClaimState>> {
        self.claims().find(|claim| claim.grant.name() == lease)
    }

    /// Returns the enclosing claims that belong to this node and have not ended.
    fn claims(&self) -> impl Iterator<Item = Arc<ClaimState>> {
        self.terms
            .iter()
            .filter(|term| term.node == self.node)
            .filter_map(|term| term.claim.upgrade())
            .filter(|claim| claim.grant.cause().is_none())
    }

    /// Wraps the work, so that holds made within it see `term` among their enclosing terms.
    pub(super) fn enclose<Fut: Future>(
        mut self,
        term: Term,
        work: impl FnOnce(Term) -> Fut,
    ) -> tokio::task::futures::TaskLocalFuture<Vec<EnclosingTerm>, Fut> {
        // Prune the terms that are gone. Otherwise the list would grow without bound in a chain of holds that
        // each start the next before they end.
        self.terms.retain(|enclosing| enclosing.claim.strong_count() > 0);
        self.terms.extend(
            term.claims().iter().map(|claim| EnclosingTerm { node: self.node, claim: Arc::downgrade(claim) }),
        );
        ENCLOSING.scope(self.terms, work(term))
    }
}
