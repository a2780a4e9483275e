//! Counts the crashes of a member in the store, because the count must outlive its processes.
//!
//! Each process keeps an entry in a roster of its member, and withdraws all entries when it leaves the group. So the entries that
//! a process finds are those of crashes in a row.

use super::layout::hash;
use crate::{node::Node, presence::RosterEntry};
use futures_util::future::join_all;
use leasehold_core::{AttemptId, Candidacy, LeaseName, StoreError};
use std::time::Duration;
use tokio::time::Instant;

/// How long a crash counts: at least two thirds of this.
const TTL: Duration = Duration::from_mins(30);
/// Enough for the longest quarantine.
const MAX_CRASHES: usize = 6;
/// A process that has run for so long is no longer in a crash loop.
const STABLE_AFTER: Duration = Duration::from_mins(10);

pub(super) struct Start {
    node: Node,
    crashes: Vec<Candidacy>,
    own: RosterEntry,
    at: Instant,
}

impl Start {
    /// Records the start of this process. A repeated call has the same `id`.
    pub(super) async fn record(node: &Node, group: &LeaseName, id: AttemptId) -> Result<Self, StoreError> {
        let store = node.store_handle();
        let replica = node.replica().clone();
        let name = format!("starts~{:016x}", hash(format!("{}\n{}", group.as_str(), replica.as_str())));
        let name = LeaseName::new(name).expect("a short name");
        let own = Candidacy { name: name.clone(), replica, id, priority: 0 };
        let ttl = TTL.min(store.capabilities().max_ttl);
        let (own, crashes) = tokio::join!(RosterEntry::announce(node, own, ttl), store.candidates(&name));
        let own = own?;
        let mut crashes = crashes?;
        crashes.retain(|start| start.id != id);
        for oldest in crashes.drain(..crashes.len().saturating_sub(MAX_CRASHES)) {
            store.withdraw(&oldest).await?;
        }
        Ok(Self { node: node.clone(), crashes, own, at: Instant::now() })
    }

    /// The crashes in a row before this process, until it has proved stable.
    pub(super) fn crashes(&self) -> usize {
        if self.at.elapsed() < STABLE_AFTER { self.crashes.len() } else { 0 }
    }

    /// This process leaves in order. The entries are withdrawn in the background, while it hands its shards over.
    pub(super) fn end(self) {
        let store = self.node.store_handle().clone();
        let crashes = self.crashes;
        drop(self.own);
        tokio::spawn(async move { join_all(crashes.iter().map(|crash| store.withdraw(crash))).await });
    }
}
