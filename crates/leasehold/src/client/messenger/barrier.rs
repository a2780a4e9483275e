//! Lets a shared term expire whose sharers all seem dead.
//!
//! Each newcomer gives such a term a new ttl, so it would keep out every writer that waits for less than that. The guess may be wrong.
//! It then holds newcomers up until the next renewal, and ends nobody's term.

use crate::client::handle::StoreHandle;
use leasehold_core::{LeaseName, StoreError, roster::Barrier, store::Sharers};

/// A barrier stays listed for so many ttls, and its term gets no other meanwhile. That limits what wrong guesses cost.
const TTLS: u32 = 5;

pub(super) async fn set_if_overdue(
    store: &StoreHandle,
    name: &LeaseName,
    sharers: &Sharers,
) -> Result<(), StoreError> {
    let Some(barrier) = sharers.overdue else { return Ok(()) };
    let listed = Barrier::latest_in(&store.candidates(name).await?);
    if listed.is_some_and(|listed| listed.has_term_of(barrier)) {
        return Ok(());
    }
    let limits = store.capabilities();
    let ttl = sharers.ttl.saturating_mul(TTLS).clamp(limits.min_ttl, limits.max_ttl);
    store.announce(&[(barrier.entry(name), ttl)]).await?;
    tracing::info!(
        lease = %name, fence = %sharers.fence, ttl = ?sharers.ttl,
        "no sharer has renewed the lease within its ttl, so new sharers wait until it is renewed or expires"
    );
    Ok(())
}
