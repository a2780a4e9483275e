//! A server that may have lost leases in a restart grants none until they have expired: invariant I1.

mod blind;
mod evidence;

use crate::common::{
    eventually, keep, numbered, open, poll, refused, release, request, round, settle, win, won,
};
use leasehold_core::{
    Acquire, AcquireRequest, BootClock, Clock, LeaseStore, Retry, StoreErrorKind, store::ShareMode,
};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::{Cluster, Flavour, Redis, RedisServer, Sentinels};
use std::time::Duration;

crate::common::on_each_version!(
    a_new_process_waits_after_a_crash_of_a_stock_server,
    a_replica_that_takes_over_does_not_wait,
    only_a_log_that_is_synced_at_each_write_spares_the_wait,
);

const SHORT_TTL: Duration = Duration::from_secs(1);

fn short(name: &str) -> AcquireRequest {
    AcquireRequest { ttl: SHORT_TTL, ..request(name, "other") }
}

#[track_caller]
fn assert_waits(answer: Acquire) {
    let Acquire::Refused(error) = answer else { panic!("I1: {answer:?}") };
    assert_eq!((error.kind().as_str(), error.retry()), ("restarted", Retry::Soon), "{error}");
}

/// Asks until the store has reached the server again.
async fn ask(store: &RedisStore, request: &AcquireRequest) -> Acquire {
    poll("the server answers", async || match store.acquire(request).await {
        Acquire::Unknown(_) => None,
        Acquire::Refused(error) if error.kind().as_str() == "unreachable" => None,
        answer => Some(answer),
    })
    .await
}

async fn until_saved(server: &RedisServer) {
    let is_saving = || server.cli(&["INFO", "persistence"]).text().contains("rdb_bgsave_in_progress:1");
    eventually("the snapshot is written", async || !is_saving()).await;
}

/// The server would take its first snapshot after an hour.
async fn a_new_process_waits_after_a_crash_of_a_stock_server(flavour: Flavour) {
    let mut server = Redis::new().flavour(flavour).config("save", "3600 1").start().await.unwrap();
    let holder = open(&server.url()).await;
    until_saved(&server).await;
    win(&holder, "job").await;
    let crashed_at = BootClock.now();
    server.restart().await.unwrap();

    let store = open(&server.url()).await;
    assert_waits(store.acquire(&request("job", "other")).await);
    let mut reader = request("job", "other");
    reader.attempt = reader.attempt.into_shared();
    assert_waits(store.share(&reader, ShareMode::JoinOrBegin).await);
    settle(&store, &short("short")).await;
    assert!(BootClock.now().since(crashed_at) > SHORT_TTL, "I1");
    assert_waits(store.acquire(&request("job", "other")).await);
}

#[tokio::test]
async fn a_process_that_knew_a_server_without_snapshots_waits_and_warns_new_ones() {
    let mut server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    win(&open(&server.url()).await, "job").await;
    server.restart().await.unwrap();
    assert_waits(ask(&store, &request("job", "other")).await);
    for answer in crate::common::acquire_all(&store, &numbered("batched", 20)).await {
        assert_eq!(refused(answer).as_str(), "restarted");
    }
    assert_waits(open(&server.url()).await.acquire(&request("job", "new")).await);
}

#[tokio::test]
async fn the_wait_is_that_of_the_lost_lease_if_its_ttl_is_longer() {
    let mut server = Redis::new().start().await.unwrap();
    let (holder, waiter) = (open(&server.url()).await, open(&server.url()).await);
    round(&holder, "saved").await;
    server.cli(&["SAVE"]);
    win(&holder, "saved").await;
    win(&holder, "seen").await;
    assert!(matches!(waiter.acquire(&short("seen")).await, Acquire::Held(_)));
    server.restart().await.unwrap();

    let new = open(&server.url()).await;
    for (store, name) in [(&new, "saved"), (&waiter, "seen")] {
        settle(store, &short(&format!("not {name}"))).await;
        assert_waits(store.acquire(&short(name)).await);
    }
}

#[tokio::test]
async fn a_standby_forgets_a_long_ttl_that_has_long_been_replaced() {
    const LONG_TTL: Duration = Duration::from_secs(5);
    let mut server = Redis::new().start().await.unwrap();
    let (holder, standby) = (open(&server.url()).await, open(&server.url()).await);
    for ttl in [LONG_TTL, SHORT_TTL] {
        poll("the lease is granted", async || {
            let answer = holder.acquire(&AcquireRequest { ttl, ..request("job", "me") }).await;
            matches!(answer, Acquire::Granted(_)).then_some(())
        })
        .await;
        standby.list("").await.unwrap();
    }
    let replaced_at = BootClock.now();
    eventually("the long term has expired", async || BootClock.now().since(replaced_at) > LONG_TTL).await;
    server.restart().await.unwrap();

    match ask(&standby, &short("job")).await {
        Acquire::Refused(error) => {
            assert!(
                matches!(error.kind(), StoreErrorKind::Restarted(wait) if *wait <= 2 * SHORT_TTL),
                "{error}"
            );
        }
        answer => drop(won(answer)),
    }
}

/// A hosted server or a proxy may answer `INFO`, but not to a script.
#[tokio::test]
async fn a_restart_that_only_scripts_cannot_see_is_waited_for() {
    let mut server = Redis::new().start().await.unwrap();
    open(&server.url()).await;
    server.cli(&["SAVE"]);
    server.restart().await.unwrap();
    let store = open(&server.url()).await;
    server.cli(&["ACL", "SETUSER", "default", "-info"]);
    assert_waits(store.acquire(&request("job", "other")).await);
    settle(&store, &short("short")).await;
}

async fn a_replica_that_takes_over_does_not_wait(flavour: Flavour) {
    let mut primary = Redis::new().flavour(flavour).start().await.unwrap();
    round(&open(&primary.url()).await, "job").await;
    let replica = Redis::new().flavour(flavour).replica_of(&primary).start().await.unwrap();
    let is_in_sync = async || replica.cli(&["INFO", "replication"]).text().contains("link_status:up");
    eventually("the replica has the data", is_in_sync).await;
    primary.kill().await;
    replica.cli(&["REPLICAOF", "NO", "ONE"]);
    won(open(&replica.url()).await.acquire(&request("job", "other")).await);
}

#[tokio::test]
async fn a_holder_keeps_a_lease_that_was_saved() {
    let mut server = Redis::new().config("save", "3600 1").start().await.unwrap();
    let store = open(&server.url()).await;
    let claim = win(&store, "job").await.claim;
    server.stop().await;
    server.restart().await.unwrap();
    keep(&store, &claim).await;
    assert!(matches!(store.acquire(&request("job", "other")).await, Acquire::Held(_)));
    release(&store, &claim).await;
}

async fn only_a_log_that_is_synced_at_each_write_spares_the_wait(flavour: Flavour) {
    for sync in ["always", "everysec"] {
        let mut server = Redis::new().flavour(flavour).appendonly(sync).start().await.unwrap();
        let old = open(&server.url()).await;
        round(&old, "job").await;
        // Beside a slow sync, Redis puts its writes off, and would come back as empty as a new server.
        let is_written = || server.cli(&["INFO", "persistence"]).text().contains("aof_buffer_length:0");
        eventually("the log is written", async || is_written()).await;
        server.restart().await.unwrap();
        for (store, name) in [(&open(&server.url()).await, "new"), (&old, "old")] {
            let answer = ask(store, &request(name, "me")).await;
            if sync == "always" {
                won(answer);
            } else {
                assert_waits(answer);
            }
        }
    }
}

#[tokio::test]
async fn a_primary_that_restarts_before_its_sentinels_replace_it_grants_nothing() {
    let mut sentinels = Sentinels::start_manual(false).await.unwrap();
    let store = open(&sentinels.url()).await;
    win(&open(&sentinels.url()).await, "job").await;
    sentinels.servers[0].restart().await.unwrap();
    assert_waits(ask(&store, &request("job", "other")).await);
}

#[tokio::test]
async fn only_the_restarted_server_of_a_cluster_waits() {
    let mut cluster = Cluster::start().await.unwrap();
    let store = open(&cluster.url()).await;
    cluster.nodes[1].cli(&["SET", &name_on(&cluster, 1), "data"]);
    cluster.nodes[1].cli(&["SAVE"]);
    cluster.nodes[1].restart().await.unwrap();
    cluster.nodes[2].restart().await.unwrap();
    let request_on = |node| request(&name_on(&cluster, node), "me");
    won(ask(&store, &request_on(0)).await);
    assert_waits(ask(&store, &request_on(2)).await);
    assert_waits(ask(&open(&cluster.url()).await, &request_on(1)).await);
}

fn name_on(cluster: &Cluster, node: usize) -> String {
    numbered("job", 100).into_iter().find(|name| cluster.owner(cluster.slot(name)) == node).unwrap()
}
