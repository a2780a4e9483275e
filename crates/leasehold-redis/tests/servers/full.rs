//! The server, or a proxy that drains, accepts no further connection, and serves those that are open.

use crate::common::{
    PAST_LIMIT, behind_a_proxy, drive_until, eventually, lease, numbered, open, renew, round, skip, win,
    win_all, with_session, won,
};
use leasehold_core::{LeaseStore, Renew};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    faults::{Direction, Framing, Proxy},
    redis::{Redis, RedisServer},
};
use std::pin::pin;

/// Returns a primary with a replica, a proxy in front of the primary, and a store behind it that waits for the replica.
async fn waiting_for(wait_timeout: &str) -> ([RedisServer; 2], Proxy, RedisStore) {
    let primary = Redis::new().start().await.unwrap();
    let replica = Redis::new().replica_of(&primary).start().await.unwrap();
    eventually("the replica follows", async || primary.cli(&["WAIT", "1", "1"]).number() == Some(1)).await;
    let proxy = Proxy::start(primary.addr()).await.unwrap();
    let store = open(&format!("redis://{}?wait=1&wait_timeout={wait_timeout}", proxy.addr())).await;
    ([primary, replica], proxy, store)
}

#[tokio::test]
async fn grants_take_turns_on_the_connection_that_waits_for_replicas() {
    let (_servers, proxy, store) = waiting_for("60s").await;
    win(&store, "first").await;
    proxy.refuse();
    win_all(&store, &numbered("job", 50)).await;
}

#[tokio::test]
async fn a_short_wait_for_replicas_uses_the_shared_connection() {
    let (_servers, proxy, store) = waiting_for("10s").await;
    proxy.refuse();
    win_all(&store, &numbered("job", 50)).await;
}

#[tokio::test]
async fn a_connection_on_which_a_request_has_timed_out_is_used_again() {
    let (_server, proxy, store) = behind_a_proxy(Framing::Resp).await;
    round(&store, "job").await;
    proxy.hold(Direction::Down);
    let name = lease("job");
    let mut reading = pin!(store.inspect(&name));
    let sent = proxy.commands();
    drive_until(reading.as_mut(), || proxy.commands() > sent).await;
    skip(PAST_LIMIT).await;
    reading.await.unwrap_err();

    proxy.heal();
    proxy.refuse();
    eventually("the open connection serves", async || store.inspect(&name).await.is_ok()).await;
}

#[tokio::test]
async fn a_session_whose_check_is_late_keeps_its_connection() {
    let (_server, proxy, store) = behind_a_proxy(Framing::Resp).await;
    let claim = won(store.acquire(&with_session("job")).await).claim;
    proxy.refuse();
    proxy.hold(Direction::Down);
    let sent = proxy.commands();
    eventually("the session is checked", async || proxy.commands() > sent).await;
    let made = proxy.connections();
    skip(PAST_LIMIT).await;
    eventually("another connection is tried", async || proxy.connections() > made).await;

    proxy.heal();
    proxy.refuse();
    let answer = renew(&store, &claim).await;
    assert!(matches!(answer, Renew::Renewed { .. }), "{answer:?}");
}
