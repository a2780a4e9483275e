//! What only this store can show; the contract itself is tested by the conformance suite.

use super::MemoryStore;
use crate::{
    Acquire, AcquireRequest, AttemptId, EndReason, Granted, LeaseName, LeaseStore, ReplicaId, Scope,
    TraceContext, WatchEvent,
};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(2);

fn request(replica: &str) -> AcquireRequest {
    AcquireRequest {
        name: LeaseName::new("feed").unwrap(),
        replica: ReplicaId::new(replica).unwrap(),
        attempt: AttemptId::random(),
        ttl: TTL,
        floor: None,
        crash_witness: false,
        trace: TraceContext::NONE,
    }
}

fn expect_grant(answer: Acquire) -> Granted {
    match answer {
        Acquire::Granted(granted) => granted,
        other => panic!("not granted: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn the_default_store_follows_a_paused_clock() {
    let store = MemoryStore::default();
    let first = expect_grant(store.acquire(&request("a")).await);
    assert!(matches!(store.acquire(&request("b")).await, Acquire::Held(held) if held.remaining == TTL));
    tokio::time::advance(TTL).await;
    let second = expect_grant(store.clone().acquire(&request("b")).await);
    assert!(second.claim.fence > first.claim.fence, "I2");
    assert_eq!(second.predecessor.end_reason(), EndReason::Expired);
}

#[tokio::test(start_paused = true)]
async fn a_crash_that_was_seen_ends_the_claim_at_once_and_says_so() {
    let store = MemoryStore::default();
    let (mut plain, mut ephemeral) = (request("a"), request("a"));
    plain.name = LeaseName::new("plain").unwrap();
    ephemeral.crash_witness = true;
    let _ = expect_grant(store.acquire(&plain).await);
    let first = expect_grant(store.acquire(&ephemeral).await);
    let mut watch = store.watch(Scope::Names(vec![ephemeral.name.clone()])).await.unwrap();
    assert!(
        matches!(watch.next().await, Some(WatchEvent::State(seen)) if seen.claim() == Some(&first.claim)),
        "the present state comes first"
    );

    assert_eq!(store.crash(&ReplicaId::new("b").unwrap()), []);
    assert_eq!(store.crash(&ephemeral.replica), [ephemeral.name.clone()], "the other claim did not ask");

    assert!(matches!(watch.next().await, Some(WatchEvent::State(seen)) if seen.claim().is_none()));
    assert_eq!(expect_grant(store.acquire(&request("b")).await).predecessor.end_reason(), EndReason::Crashed);
}

#[tokio::test]
async fn a_watch_ends_with_the_last_handle_of_its_store() {
    let store = MemoryStore::default();
    let mut watch = store.watch(Scope::All).await.unwrap();
    drop(store);
    assert_eq!(watch.next().await, None);
}

/// As whoever just reads it: rule 7 lets an expiry go untold, and this tells it all the same.
#[tokio::test(start_paused = true)]
async fn an_expiry_is_told_to_whoever_watches_the_lease() {
    let store = MemoryStore::default();
    let _ = expect_grant(store.acquire(&request("a")).await);
    let mut watch = store.watch(Scope::All).await.unwrap();
    assert!(matches!(watch.next().await, Some(WatchEvent::State(seen)) if seen.claim().is_some()));
    match watch.next().await {
        Some(WatchEvent::State(seen)) => assert_eq!(seen.predecessor.end_reason(), EndReason::Expired),
        other => panic!("{other:?}"),
    }
}
