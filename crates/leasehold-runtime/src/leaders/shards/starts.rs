//! Counts the crashes of a member in the store, because the count must outlive its processes.
//!
//! Each member has a *roster* for this: a list in the store whose entries expire. A process adds an entry
//! when it starts, and removes all entries when it leaves the group cleanly. So each entry that a new process
//! finds stands for one crash since the last clean stop.

use super::layout::hash;
use crate::node::{Node, presence::RosterEntry};
use futures_util::future::join_all;
use leasehold_core::{AttemptId, Candidacy, LeaseName, StoreError};
use std::time::Duration;
use tokio::time::Instant;

/// The ttl of an entry. It is refreshed every third of this, so an entry outlives its crashed process by at
/// least two thirds of the ttl.
const TTL: Duration = Duration::from_mins(30);
/// How many crashes are remembered. More would not lengthen the *quarantine*, during which a failing member
/// gets no new shards.
const MAX_CRASHES: usize = 6;
/// A process that has run for this long is no longer in a crash loop.
const STABLE_AFTER: Duration = Duration::from_mins(10);

/// The entries that crashed processes of this member have left, and the entry of this process.
pub(super) struct CrashHistory {
    node: Node,
    crashes: Vec<Candidacy>,
    own_entry: RosterEntry,
    started_at: Instant,
}

impl CrashHistory {
    /// Records the start of this process, and reads the earlier crashes. Withdraws all but the latest
    /// [`MAX_CRASHES`] of them. A retry must pass the same `id`.
    pub(super) async fn record(node: &Node, group: &LeaseName, id: AttemptId) -> Result<Self, StoreError> {
        let store = node.store_handle();
        let replica = node.replica().clone();
        let name = format!("starts~{:016x}", hash(format!("{}\n{}", group.as_str(), replica.as_str())));
        let name = LeaseName::new(name).expect("a short name");
        let candidacy = Candidacy { name: name.clone(), replica, id, priority: 0 };
        let ttl = TTL.min(store.capabilities().max_ttl);
        let (own_entry, crashes) =
            tokio::join!(RosterEntry::announce(node, candidacy, ttl), store.candidates(&name));
        let own_entry = own_entry?;
        let mut crashes = crashes?;

        crashes.retain(|start| start.id != id);
        let excess = crashes.len().saturating_sub(MAX_CRASHES);
        for oldest in crashes.drain(..excess) {
            store.withdraw(&oldest).await?;
        }
        Ok(Self { node: node.clone(), crashes, own_entry, started_at: Instant::now() })
    }

    /// Returns the number of crashes in a row before this process, or 0 once it has run for [`STABLE_AFTER`].
    pub(super) fn crashes(&self) -> usize {
        if self.started_at.elapsed() < STABLE_AFTER { self.crashes.len() } else { 0 }
    }

    /// Clears the history, because this process leaves cleanly. The entries are withdrawn in the background,
    /// while the shards are handed over.
    pub(super) fn clear(self) {
        let store = self.node.store_handle().clone();
        let crashes = self.crashes;
        drop(self.own_entry);
        tokio::spawn(async move { join_all(crashes.iter().map(|crash| store.withdraw(crash))).await });
    }
}
