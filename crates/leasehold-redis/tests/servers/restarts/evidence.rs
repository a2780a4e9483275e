//! Restarts after which a server looks safe by its settings or its role, but has lost a lease.

use super::{ask, assert_waits, name_on};
use crate::common::{eventually, open, request, round, win, won};
use leasehold_core::{Acquire, LeaseStore};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::{Cluster, Flavour, Redis, RedisServer};
use std::{fs, net::TcpListener, path::PathBuf};

crate::common::on_each_version!(
    a_synced_log_on_a_lost_disk_spares_no_wait,
    a_replica_of_nothing_that_is_promoted_waits,
    a_log_with_hidden_settings_spares_no_wait,
);

/// The files of the log. Redis 6.2 has only one, and no folder for it.
fn log_files(server: &RedisServer) -> Vec<PathBuf> {
    match fs::read_dir(server.dir().join("appendonlydir")) {
        Ok(files) => files.map(|file| file.unwrap().path()).collect(),
        Err(_) => vec![server.dir().join("appendonly.aof")],
    }
}

async fn lose_disk(server: &mut RedisServer) {
    server.kill().await;
    for file in log_files(server) {
        fs::remove_file(file).unwrap();
    }
    server.restart().await.unwrap();
}

/// Leaves the log as if none of its writes had reached the disk.
async fn lose_power(server: &mut RedisServer) {
    server.kill().await;
    for file in log_files(server) {
        if file.extension().is_some_and(|extension| extension == "aof") {
            fs::write(file, "").unwrap();
        }
    }
    server.restart().await.unwrap();
}

/// Returns a store that has seen another one acquire `job`.
async fn waiter(server: &RedisServer) -> RedisStore {
    win(&open(&server.url()).await, "job").await;
    let waiter = open(&server.url()).await;
    assert!(matches!(waiter.acquire(&request("job", "other")).await, Acquire::Held(_)));
    waiter
}

async fn assert_job_waits(store: &RedisStore) {
    assert_waits(ask(store, &request("job", "other")).await);
}

async fn a_synced_log_on_a_lost_disk_spares_no_wait(flavour: Flavour) {
    let mut server = Redis::new().flavour(flavour).appendonly("always").start().await.unwrap();
    let waiter = waiter(&server).await;
    lose_disk(&mut server).await;
    assert_job_waits(&waiter).await;
    assert_job_waits(&open(&server.url()).await).await;
}

#[tokio::test]
async fn a_second_restart_does_not_hide_a_lost_disk() {
    let mut server = Redis::new().appendonly("always").start().await.unwrap();
    let (early, late) = (waiter(&server).await, open(&server.url()).await);
    lose_disk(&mut server).await;
    assert_job_waits(&early).await;
    server.restart().await.unwrap();
    assert_job_waits(&early).await;
    assert_job_waits(&late).await;
}

async fn a_replica_of_nothing_that_is_promoted_waits(flavour: Flavour) {
    assert_promotion_waits(Redis::new().flavour(flavour).start().await.unwrap()).await;
}

/// Its own log lacks what its primary has granted while it was down.
#[tokio::test]
async fn a_synced_log_spares_no_wait_for_a_replica() {
    assert_promotion_waits(Redis::new().appendonly("always").start().await.unwrap()).await;
}

async fn assert_promotion_waits(mut server: RedisServer) {
    let (early, late) = (waiter(&server).await, open(&server.url()).await);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = server.dir().join("redis.conf");
    let line = format!("replicaof 127.0.0.1 {}\n", silent.local_addr().unwrap().port());
    fs::write(&config, fs::read_to_string(&config).unwrap() + &line).unwrap();
    server.restart().await.unwrap();
    let missed = request("granted-meanwhile", "other");
    let answer = ask(&early, &missed).await;
    assert!(matches!(answer, Acquire::Refused(_)), "{answer:?}");

    server.cli(&["REPLICAOF", "NO", "ONE"]);
    assert_waits(ask(&early, &missed).await);
    assert_waits(ask(&open(&server.url()).await, &missed).await);
    assert_waits(ask(&late, &missed).await);
}

async fn a_log_with_hidden_settings_spares_no_wait(flavour: Flavour) {
    let managed = Redis::new().config("rename-command", "CONFIG ''").config("rename-command", "BGSAVE ''");
    let mut server = managed.flavour(flavour).appendonly("everysec").start().await.unwrap();
    let waiter = waiter(&server).await;
    lose_power(&mut server).await;
    let new = open(&server.url()).await;
    // The log of Redis 6.2 has no base, so an empty one looks new.
    if flavour != Flavour::Redis62 {
        assert_job_waits(&new).await;
    }
    assert_job_waits(&waiter).await;
}

#[tokio::test]
async fn a_log_counts_only_if_it_was_synced_before_the_crash() {
    let mut server = Redis::new().appendonly("everysec").start().await.unwrap();
    server.cli(&["CONFIG", "SET", "appendfsync", "always"]);
    let store = open(&server.url()).await;
    round(&store, "job").await;
    // The restart undoes the setting, and the next one may lose writes.
    for _ in 0..2 {
        server.restart().await.unwrap();
    }
    assert_job_waits(&store).await;
}

#[tokio::test]
async fn a_log_that_is_turned_on_after_a_crash_does_not_end_the_wait() {
    let mut server = Redis::new().start().await.unwrap();
    open(&server.url()).await;
    server.cli(&["SAVE"]);
    server.restart().await.unwrap();
    server.cli(&["CONFIG", "SET", "appendonly", "yes", "appendfsync", "always"]);
    assert_job_waits(&open(&server.url()).await).await;
    let is_written = || server.cli(&["INFO", "persistence"]).text().contains("aof_rewrite_in_progress:0");
    eventually("the log is written", async || is_written()).await;
    assert_job_waits(&open(&server.url()).await).await;
}

/// Each node has its own settings, and none has the key that names a run.
#[tokio::test]
async fn a_node_of_a_cluster_waits_unless_it_has_loaded_a_synced_log() {
    let mut cluster = Cluster::start_as(Redis::new().appendonly("everysec")).await.unwrap();
    for node in &cluster.nodes[1..] {
        node.cli(&["CONFIG", "SET", "appendfsync", "always"]);
        node.cli(&["CONFIG", "REWRITE"]);
    }
    let requests = [0, 1, 2].map(|node| request(&name_on(&cluster, node), "other"));
    let (holder, waiter) = (open(&cluster.url()).await, open(&cluster.url()).await);
    win(&holder, &name_on(&cluster, 0)).await;
    win(&holder, &name_on(&cluster, 2)).await;
    cluster.nodes[0].cli(&["SAVE"]);
    lose_power(&mut cluster.nodes[0]).await;
    cluster.nodes[1].restart().await.unwrap();
    lose_disk(&mut cluster.nodes[2]).await;

    assert_waits(ask(&open(&cluster.url()).await, &requests[0]).await);
    won(ask(&waiter, &requests[1]).await);
    assert_waits(ask(&waiter, &requests[2]).await);
    assert_waits(ask(&waiter, &requests[0]).await);
}
