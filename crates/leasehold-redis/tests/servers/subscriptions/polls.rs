//! Many who wait for one lease share the asking, and what one of them notices.

use super::{calls, crashed, watch_held};
use crate::{
    cluster::place,
    common::{eventually, lease, numbered, open, with_session, won},
};
use leasehold_core::{BootClock, Clock, LeaseStore, Scope, Watch};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::{Cluster, Redis};
use std::time::Duration;

async fn hold(address: &str) -> RedisStore {
    let store = open(address).await;
    won(store.acquire(&with_session("job")).await);
    store
}

/// As a process that waits: it shares nothing with others.
async fn wait(address: &str) -> (RedisStore, Watch) {
    let store = open(address).await;
    let watch = watch_held(&store, Scope::Names(vec![lease("job")]), 1).await;
    (store, watch)
}

/// Each of forty processes pauses for at least five times its `session_poll`.
#[tokio::test]
async fn a_crowd_asks_hardly_more_often_than_a_few() {
    const CROWD: u64 = 40;
    let server = Redis::new().start().await.unwrap();
    let holder = hold(&server.url()).await;
    let mut crowd = Vec::new();
    for _ in 0..CROWD {
        crowd.push(wait(&format!("{}?session_poll=20ms", server.url())).await);
    }
    let ended = server.cli(&["PUBSUB", "CHANNELS", "*:ended"]).text();
    assert_eq!(server.cli(&["PUBSUB", "NUMSUB", &ended]).field(&ended), Some(CROWD.to_string()));
    let began = BootClock.now();
    server.cli(&["CONFIG", "RESETSTAT"]);
    // Two polls of each may be due before it knows of the others. Five more need as many long pauses.
    eventually("they poll", async || calls(&server, "pubsub|numsub") >= CROWD * 7).await;
    let took = BootClock.now().since(began);
    assert!(took >= Duration::from_millis(500), "{took:?}");
    drop(holder);
    for (_, watch) in &mut crowd {
        crashed(watch).await;
    }
}

#[tokio::test]
async fn what_one_has_noticed_all_are_told() {
    let server = Redis::new().start().await.unwrap();
    tell_all(&server.url()).await;
}

/// One process polls every 10 ms, the other once a minute.
pub(crate) async fn tell_all(address: &str) {
    let holder = hold(address).await;
    let (_lazy, mut late) = wait(&format!("{address}?session_poll=60s")).await;
    let (_eager, mut soon) = wait(address).await;
    drop(holder);
    crashed(&mut soon).await;
    crashed(&mut late).await;
}

/// Nobody can say who is heard at a node that is down. The others are not asked for every lease at each poll instead.
#[tokio::test]
async fn a_node_that_is_down_is_no_burden_to_the_others() {
    let mut cluster = Cluster::start().await.unwrap();
    let (holder, waiter) = (open(&cluster.url()).await, open(&cluster.url()).await);
    let names: Vec<_> = numbered("job", 50).into_iter().filter(|name| place(&cluster, name) == 0).collect();
    for name in &names {
        won(holder.acquire(&with_session(name)).await);
    }
    let scope = Scope::Names(names.iter().map(|name| lease(name)).collect());
    let mut watch = watch_held(&waiter, scope, names.len()).await;
    cluster.nodes[2].kill().await;
    let began = BootClock.now();
    cluster.nodes[0].cli(&["CONFIG", "RESETSTAT"]);
    let rounds = || calls(&cluster.nodes[0], "evalsha") / names.len() as u64;
    eventually("the leases are read instead", async || rounds() >= 4).await;
    // A subscription that was lost with the node adds two rounds.
    let (rounds, took) = (rounds(), BootClock.now().since(began));
    assert!(rounds <= 3 + took.as_secs(), "{rounds} rounds in {took:?}");
    drop(holder);
    for _ in &names {
        crashed(&mut watch).await;
    }
}
