//! Lists the *sharers* of a lease: the replicas that hold it together, like readers of a read-write lock.
//!
//! The store has an entry, called a *seat*, for each sharer. A `LeaseRecord` does not include the seats, so
//! each shared lease needs a second read.

use super::Row;
use futures_util::future::try_join_all;
use leasehold::SharedStore;
use leasehold_core::{Claim, StoreError};
use serde::Serialize;

const MAX_CONCURRENT_READS: usize = 32;

/// The replicas that have joined a shared term. Some of them may have crashed since.
#[derive(Debug, Serialize)]
pub(crate) struct SharerList {
    /// Identifies the lease and the term.
    #[serde(skip)]
    claim: Claim,
    #[serde(rename = "seats")]
    replicas: Vec<String>,
    /// The sharers that have not written to the store within their ttl. They may still be alive.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    overdue: Vec<String>,
    /// Whether there are more sharers than the store lists.
    more: bool,
}

impl SharerList {
    /// Returns `None` for an exclusive claim. The list of sharers is empty until [`read`] fills it.
    pub(super) fn of(claim: &Claim) -> Option<Self> {
        claim.replica.is_shared().then(|| Self {
            claim: claim.clone(),
            replicas: Vec::new(),
            overdue: Vec::new(),
            more: false,
        })
    }

    /// Formats up to `limit` sharers as a comma-separated list. Returns `None` if no sharer is known.
    pub(super) fn text(&self, limit: usize) -> Option<String> {
        if self.replicas.is_empty() {
            return None;
        }
        let mut names = self.replicas[..limit.min(self.replicas.len())].to_vec();
        for overdue in &self.overdue {
            if let Some(name) = names.iter_mut().find(|name| name.as_str() == overdue.as_str()) {
                name.push_str(" (overdue)");
            }
        }
        let names = names.join(", ");
        Some(if self.more || self.replicas.len() > limit { names + ", and more" } else { names })
    }

    /// Reads the sharers from the store.
    async fn fill(&mut self, store: &SharedStore) -> Result<(), StoreError> {
        // Leave the list empty if the term has ended since its record was read.
        if let Some(sharers) = store.sharers(&self.claim.name).await?
            && sharers.fence == self.claim.fence
        {
            self.replicas = sharers.seats.iter().map(ToString::to_string).collect();
            self.overdue = sharers.overdue_seats.iter().map(ToString::to_string).collect();
            self.more = sharers.has_more;
        }
        Ok(())
    }
}

/// Reads the sharers of each shared lease.
pub(crate) async fn read(rows: &mut [Row], store: &SharedStore) -> Result<(), StoreError> {
    let mut shared = Vec::from_iter(rows.iter_mut().filter_map(|row| row.shared.as_mut()));
    for batch in shared.chunks_mut(MAX_CONCURRENT_READS) {
        let reads = Vec::from_iter(batch.iter_mut().map(|list| list.fill(store)));
        try_join_all(reads).await?;
    }
    Ok(())
}
