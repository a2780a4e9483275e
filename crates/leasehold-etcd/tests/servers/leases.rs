//! Leases and the etcd leases below them.

use crate::common::{
    etcd_leases, eventually, lease, open, renew, replica, request, revision, win, within, won,
};
use leasehold_core::{
    Acquire, AcquireRequest, Force, LeaseState, LeaseStore, Renew, Renewal, Scope, WatchEvent,
};
use leasehold_testkit::etcd::Etcd;
use std::time::Duration;

/// The shortest that the server keeps.
const SHORT: Duration = Duration::from_secs(2);

#[tokio::test]
async fn a_renewal_writes_nothing_and_wakes_nobody() {
    let server = Etcd::new().start().await.unwrap();
    let (store, other) = (open(&server.url()).await, open(&server.url()).await);
    let claim = win(&store, "feed").await.claim;
    let mut watch = other.watch(Scope::All).await.unwrap();
    assert!(matches!(watch.next().await, Some(WatchEvent::State(seen)) if seen.claim() == Some(&claim)));
    let before = revision(&server);
    for _ in 0..5 {
        assert!(matches!(renew(&store, &claim).await, Renew::Renewed { .. }));
    }
    assert_eq!(revision(&server), before);
    crate::common::release(&store, &claim).await;
    assert!(matches!(watch.next().await, Some(WatchEvent::State(seen)) if seen.state == LeaseState::Vacant));
}

/// An etcd lease is a write of the whole cluster.
#[tokio::test]
async fn whoever_comes_too_late_costs_the_cluster_nothing() {
    let server = Etcd::new().start().await.unwrap();
    let (store, other) = (open(&server.url()).await, open(&server.url()).await);
    let claim = win(&store, "feed").await.claim;
    let before = (revision(&server), etcd_leases(&server));
    for _ in 0..5 {
        assert!(matches!(other.acquire(&request("feed", "b")).await, Acquire::Held(_)));
    }
    assert_eq!((revision(&server), etcd_leases(&server)), before);

    // A claim that was forced to end is over, though its etcd lease lives.
    let forced = other.force_release(&lease("feed"), &replica("ops"), "test").await;
    assert!(matches!(forced, Force::Forced { .. }), "{forced:?}");
    assert!(matches!(renew(&store, &claim).await, Renew::NotHolder(_)));
    assert!(etcd_leases(&server) > 0);
}

/// Each keeps an etcd lease of its own alive: the claim goes with the one that was attached last.
#[tokio::test]
async fn two_processes_renew_one_claim_in_turns() {
    let server = Etcd::new().start().await.unwrap();
    let (store, other) = (open(&server.url()).await, open(&server.url()).await);
    let ttl = 2 * SHORT;
    let claim = won(store.acquire(&AcquireRequest { ttl, ..request("feed", "me") }).await).claim;
    let renewal = [Renewal { claim, ttl }];
    for turn in 0..6 {
        tokio::time::sleep(ttl / 4).await;
        let renewed = if turn % 2 == 0 { &other } else { &store }.renew(&renewal).await;
        assert!(matches!(renewed[..], [Renew::Renewed { .. }]), "{turn}: {renewed:?}");
    }
    // The other one is gone, and has left its etcd lease: ours is attached again.
    for _ in 0..5 {
        tokio::time::sleep(ttl / 4).await;
        assert!(matches!(store.renew(&renewal).await[..], [Renew::Renewed { .. }]));
    }
}

/// The process of the holder has its etcd lease at hand, and asks again and again for what nobody renews.
#[tokio::test]
async fn whoever_waits_for_the_end_of_a_claim_does_not_prolong_it() {
    let server = Etcd::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let first = won(store.acquire(&AcquireRequest { ttl: SHORT, ..request("feed", "a") }).await).claim;
    let next = AcquireRequest { ttl: SHORT, ..request("feed", "b") };
    eventually("the claim ends", async || match store.acquire(&next).await {
        Acquire::Granted(granted) => granted.claim.fence > first.fence,
        _ => false,
    })
    .await;
}

/// A process that watches is told of a crash when the server notices it, and need not ask.
#[tokio::test]
async fn the_end_of_a_claim_that_nobody_renews_is_told() {
    let server = Etcd::new().start().await.unwrap();
    let (store, other) = (open(&server.url()).await, open(&server.url()).await);
    let claim = won(store.acquire(&AcquireRequest { ttl: SHORT, ..request("feed", "a") }).await).claim;
    let mut watch = other.watch(Scope::Names(vec![lease("feed")])).await.unwrap();
    assert!(matches!(watch.next().await, Some(WatchEvent::State(seen)) if seen.claim() == Some(&claim)));
    let next = within(watch.next()).await;
    assert!(matches!(next, Some(WatchEvent::State(seen)) if seen.state == LeaseState::Vacant));
}

#[tokio::test]
async fn a_reservation_that_is_shorter_than_a_round_trip_is_made() {
    use leasehold_testkit::{Proxy, faults::Direction};
    let server = Etcd::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&format!("etcd://{}?response_timeout=30s", proxy.addr())).await;
    let request = leasehold_core::AcquireRequest { ttl: Duration::from_secs(60), ..request("feed", "a") };
    let claim = crate::common::won(store.acquire(&request).await).claim;
    proxy.delay(Direction::Down, Duration::from_secs(3));
    let successor = Some((crate::common::replica("b"), Duration::from_secs(2)));
    let options = leasehold_core::ReleaseOptions { successor, ..Default::default() };
    assert_eq!(store.release(&claim, &options).await, leasehold_core::Release::Released);
}
