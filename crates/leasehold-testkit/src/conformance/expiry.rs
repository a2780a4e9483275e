//! Checks expiry against the store's own clock, for suites that otherwise run on a controlled clock.
//!
//! A *claim* is the store's record that a replica holds a lease, and a *candidacy* its record that a replica
//! waits for one.
//!
//! Invariants such as I3 are listed in `docs/invariants.md`.

use super::subject::candidacy;
use crate::{
    fixtures::won,
    steps::{eventually, poll, renew, request},
};
use leasehold_core::{Acquire, AcquireRequest, BootClock, Clock, EndReason, LeaseStore, Renew, Roster};
use std::time::Duration;

/// Checks that a claim and a candidacy expire in real time unless they are renewed, and that the claim lasts
/// for its ttl. This complements a suite that does not use [`RealTime`](super::RealTime). It asserts only a
/// lower bound on the elapsed time, so it tolerates a slow machine.
///
/// `store` and `other` are two handles to the same store.
///
/// # Panics
/// If the claim ends early, or if either does not end.
pub async fn real_expiry<S: LeaseStore + Roster>(store: &S, other: &S) {
    let ttl = Duration::from_secs(1).max(store.capabilities().min_ttl);
    store.announce(&candidacy("expiring", "a", 0), ttl).await.expect("announce");
    let requested_at = BootClock.now();
    let old_claim = won(store.acquire(&AcquireRequest { ttl, ..request("expiring", "a") }).await).claim;
    let takeover = poll("the claim expires", async || match other.acquire(&request("expiring", "b")).await {
        Acquire::Held(_) => None,
        answer => Some(won(answer)),
    })
    .await;
    let elapsed = BootClock.now().since(requested_at);
    // Allow 1% of slack, because the server uses its own clock and rounds to milliseconds.
    assert!(elapsed >= ttl * 99 / 100, "I3: a claim for {ttl:?} ended after {elapsed:?}");
    assert!(takeover.claim.fence > old_claim.fence, "I2");
    assert_eq!(takeover.predecessor.end_reason(), EndReason::Expired);
    let late_renewal = renew(store, &old_claim).await;
    assert!(matches!(late_renewal, Renew::NotHolder(_)), "{late_renewal:?}");
    let is_gone = async || other.candidates(&old_claim.name).await.expect("candidates").is_empty();
    eventually("the candidacy expires", is_gone).await;
}
