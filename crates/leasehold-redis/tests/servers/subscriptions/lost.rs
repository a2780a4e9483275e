//! What was not heard.

use super::{calls, next, trouble, until};
use crate::common::{
    PAST_LIMIT, ends_in, eventually, lease, open, release, request, skip, two_stores, win, won,
};
use futures_util::FutureExt;
use leasehold_core::{AcquireRequest, LeaseState, LeaseStore, Scope, WatchEvent};
use leasehold_testkit::redis::Redis;
use std::time::Duration;

/// B98: the lease is free, and nothing was published. A watch reads it when the claim would have ended, and not later.
#[tokio::test]
async fn a_change_that_nobody_tells_costs_the_ttl_and_no_more() {
    // Below the store's time limits: a timeout would also make it read the lease.
    let ttl = Duration::from_secs(50);
    let (server, holder, waiter) = two_stores().await;
    let held = won(holder.acquire(&AcquireRequest { ttl, ..request("job", "me") }).await);
    let mut watch = waiter.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    until(&mut watch, |record| record.claim().is_some()).await;
    ends_in(&server, "job", -1);
    server.cli(&["CONFIG", "RESETSTAT"]);
    eventually("the subscription is checked", async || calls(&server, "publish") > 0).await;
    assert!(watch.next().now_or_never().is_none(), "nothing was told");
    skip(ttl).await;
    until(&mut watch, |record| record.claim().is_none()).await;
    assert!(won(waiter.acquire(&request("job", "waiter")).await).claim.fence > held.claim.fence);
}

/// The store forgot the lease while nobody could hear of it.
#[tokio::test]
async fn a_lease_that_the_store_has_lost_is_vacant_when_it_is_read_again() {
    let (server, store, other) = two_stores().await;
    let granted = win(&other, "job").await;
    let mut watches = Vec::new();
    for scope in [Scope::All, Scope::Names(vec![lease("job"), lease("never there")])] {
        let mut watch = store.watch(scope).await.unwrap();
        until(&mut watch, |record| record.claim() == Some(&granted.claim)).await;
        watches.push(watch);
    }
    server.cli(&["FLUSHALL"]);
    server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    for watch in &mut watches {
        trouble(watch).await;
        let WatchEvent::State(seen) = next(watch).await else { panic!("trouble once") };
        assert_eq!((seen.name, seen.state, seen.counter), (lease("job"), LeaseState::Vacant, None));
    }
    // Its counter begins anew: the story goes on from below, and is told all the same.
    let again = win(&other, "job").await;
    for watch in &mut watches {
        until(watch, |record| record.claim() == Some(&again.claim)).await;
    }
}

/// B34: the address leads to another server by now, and the requests go there. The old one is up, keeps its connections
/// and answers, and has nothing to tell any more.
#[tokio::test]
async fn a_subscription_that_stayed_with_the_old_server_is_found_out() {
    let (old, new) =
        (Redis::new().socket().start().await.unwrap(), Redis::new().socket().start().await.unwrap());
    let address = old.socket().unwrap();
    let store = open(&format!("redis+unix://{}", address.display())).await;
    let mut watch = store.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let before = win(&store, "job").await;
    until(&mut watch, |record| record.claim() == Some(&before.claim)).await;
    std::fs::rename(new.socket().unwrap(), address).unwrap();
    old.cli(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    eventually("the test message goes to the new server", async || calls(&new, "publish") > 0).await;
    // Answers come in order. After these, the subscription has its own, and waits for the message.
    for _ in 0..2 {
        store.inspect(&lease("job")).await.unwrap();
    }
    let other = open(&new.url()).await;
    let granted = win(&other, "job").await;
    skip(PAST_LIMIT).await;
    trouble(&mut watch).await;
    until(&mut watch, |record| record.claim() == Some(&granted.claim)).await;
    release(&other, &granted.claim).await;
    until(&mut watch, |record| record.state == LeaseState::Vacant).await;
}
