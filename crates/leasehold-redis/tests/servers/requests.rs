//! How many requests and round trips a store needs.

use crate::common::{TTL, behind_a_proxy, calls, fresh, lease, numbered, open, request, win, won};
use leasehold_core::{AcquireRequest, LeaseState, LeaseStore, ReleaseOptions, Roster, Scope};
use leasehold_testkit::{
    faults::Framing,
    steps::{candidacy, requests_of_a_turn, until},
};
use std::time::Duration;

#[tokio::test]
async fn a_watcher_reads_at_the_expiry_of_the_last_term_and_not_of_those_before() {
    const TERMS: u64 = 40;
    let (server, proxy, watcher) = behind_a_proxy(Framing::Resp).await;
    let holder = open(&server.url()).await;
    let mut watch = watcher.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let before = proxy.commands();
    let acquire = async |term| {
        // Terms that expire together would share a read.
        let ttl = Duration::from_millis(1_000 + 10 * term);
        won(holder.acquire(&AcquireRequest { ttl, ..request("job", "me") }).await).claim
    };
    for term in 0..TERMS {
        // After a stall, the term has expired instead.
        let _ = holder.release(&acquire(term).await, &ReleaseOptions::default()).await;
    }
    let last = acquire(TERMS).await;
    until(&mut watch, |record| record.counter == Some(last.fence) && record.state == LeaseState::Vacant)
        .await;
    // The watcher also checks its connection once a second.
    let requests = proxy.commands() - before;
    assert!(requests < TERMS / 2, "{requests} requests for {TERMS} released terms");
}

#[tokio::test]
async fn a_turn_in_a_line_costs_seven_requests() {
    let (_server, proxy, store) = behind_a_proxy(Framing::Resp).await;
    assert_eq!(requests_of_a_turn(&store, || proxy.commands()).await, 7);
}

/// Each process that meets `NOSCRIPT` sends the text, perhaps over a saturated link.
#[tokio::test]
async fn a_script_is_sent_without_its_comments() {
    let (server, store) = fresh().await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    win(&store, "job").await;
    let stats = server.cli(&["INFO", "stats"]).text();
    let bytes = stats.lines().find_map(|line| line.strip_prefix("total_net_input_bytes:")).unwrap();
    assert!(bytes.parse::<u32>().unwrap() < 7_000, "{bytes} bytes");
}

/// Waiters leave their rosters with one call each, and in a peak many at once.
#[tokio::test]
async fn callers_that_meet_noscript_together_send_the_text_once() {
    let (server, store) = fresh().await;
    let leavers: Vec<_> = numbered("job", 20).iter().map(|name| (candidacy(name, "me"), 4)).collect();
    // In the second round, the first upload has ended.
    for _ in 0..2 {
        for (candidacy, _) in &leavers {
            store.announce(candidacy, TTL).await.unwrap();
        }
        server.cli(&["SCRIPT", "FLUSH"]);
        let before = calls(&server, "eval");
        store.withdraw_and_wake(&leavers).await.unwrap();
        assert_eq!(calls(&server, "eval") - before, 1);
        for (candidacy, _) in &leavers {
            assert!(store.candidates(&candidacy.name).await.unwrap().is_empty());
        }
    }
}

/// The store and the proxy share one thread, so commands that are sent together arrive as one chunk.
#[tokio::test]
async fn the_opening_checks_share_a_round_trip() {
    // The first store also records the layout.
    let (_server, proxy, _first) = behind_a_proxy(Framing::Chunks).await;
    let before = proxy.commands();
    let _second = open(&format!("redis://{}", proxy.addr())).await;
    assert_eq!(proxy.commands() - before, 2, "the time, and the checks");
}

/// The answer about the layout is lost with that connection.
#[tokio::test]
async fn a_store_opens_although_a_proxy_closes_the_connection_at_a_check() {
    let (_server, proxy, _first) = behind_a_proxy(Framing::Chunks).await;
    proxy.lose_reply_to(1, "CONFIG");
    let store = open(&format!("redis://{}", proxy.addr())).await;
    assert_eq!(proxy.broken(), 1);
    won(store.acquire(&request("job", "me")).await);
}
