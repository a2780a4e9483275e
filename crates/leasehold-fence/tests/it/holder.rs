//! Holders that do not know of each other, like a paused one and its successor.

use leasehold::{LeaseGuard, Node, Term};
use leasehold_testkit::steps::within;
use std::time::Duration;

pub(crate) const LEASE: &str = "l";

/// A term of [`LEASE`] in a store of its own, so that only a resource can stop it.
pub(crate) struct Holder {
    node: Node,
    guard: LeaseGuard,
}

pub(crate) async fn acquire(node: &Node, lease: &str) -> LeaseGuard {
    within(node.lease(lease).ttl(Duration::from_secs(600)).acquire()).await.unwrap()
}

impl Holder {
    pub(crate) async fn with_token(token: u64) -> Self {
        let node = Node::connect("memory:").await.unwrap();
        let mut holder = Self { guard: acquire(&node, LEASE).await, node };
        while holder.term().fence().get() < token {
            holder = holder.next_term().await;
        }
        holder
    }

    pub(crate) fn term(&self) -> &Term {
        self.guard.term()
    }

    pub(crate) async fn next_term(self) -> Self {
        // The term may have been lost.
        let _ = self.guard.release().await;
        Self { guard: acquire(&self.node, LEASE).await, node: self.node }
    }
}
