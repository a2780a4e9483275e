//! Slow handlers, many shards and long backlogs need no more connections, requests or memory than stated.

use super::stage::{STALLED, STARTED, Stage};
use crate::postgres::support::{ADAPTERS, Adapter, server};
use futures_util::future::join_all;
use leasehold_core::internal::sync::lock;
use leasehold_testkit::steps::{TTL, count_down, eventually};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const BATCH: usize = 100;

on_each_client!(a_relay_on_64_shards_keeps_committing_with_a_pool_of_8);

async fn a_relay_on_64_shards_keeps_committing_with_a_pool_of_8(adapter: Adapter) {
    const SLOW_SHARDS: u32 = 16;
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    let worker = stage.worker();
    let _running = join_all((0..64).map(async |shard| {
        let mut worker = worker.clone();
        worker.ledger.call = Duration::from_millis(if shard < SLOW_SHARDS { 10_000 } else { 200 });
        stage.spawn(&worker, shard).await
    }))
    .await;
    server.until(STARTED, "64").await;

    let gate = worker.ledger.shared.gate.write().await;
    stage.streams.add(0..64, 1).await;
    count_down("shards that wait for a connection", async || 64 - worker.prepared().len()).await;
    drop(gate);
    stage.streams.add(SLOW_SHARDS..64, 20).await;
    stage.assert_copied().await;
    assert_eq!(worker.prepared().iter().sum::<usize>(), 64 + 48 * 20, "no call was repeated");
    assert_eq!(server.sql(STALLED), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_backlog_is_read_one_batch_at_a_time() {
    const BACKLOG: usize = 5_000;
    /// An entry has about 45 bytes in an answer.
    const MAX_BYTES_OF_BATCH: u64 = 70 * BATCH as u64;
    let server = server().await;
    let stage = Stage::new(&server, Adapter::Tokio).await;
    let worker = stage.worker();
    stage.streams.add(0..1, BACKLOG).await;
    server.sql("INSERT INTO leasehold.progress VALUES ('ledger', 'events:0', '')");
    stage.streams.server.cli(&["CONFIG", "RESETSTAT"]);

    let gate = worker.ledger.shared.gate.write().await;
    let _running = stage.spawn(&worker, 0).await;
    eventually("a batch", async || !worker.prepared().is_empty()).await;
    let bytes = stage.streams.statistic("total_net_output_bytes").await;
    assert!(bytes < MAX_BYTES_OF_BATCH, "{bytes}");
    drop(gate);

    stage.assert_copied().await;
    assert_eq!(worker.prepared(), [BATCH; BACKLOG / BATCH]);
    let steps = stage.streams.statistic("cmdstat_xrange").await;
    // The reads of the quiet stream have sent a few too.
    assert!(steps <= ((BACKLOG / BATCH + 1) * (BATCH / 8 + 2)) as u64, "a step has eight entries: {steps}");
}

/// A busy machine only lowers these counts.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn extended_1024_quiet_shards_share_one_connection_and_ask_no_more_than_stated() {
    const SHARDS: u32 = 1024;
    const POLL: Duration = Duration::from_secs(5);
    const RELOAD: Duration = Duration::from_secs(10);
    let server = server().await;
    let stage = Stage::new(&server, ADAPTERS[ADAPTERS.len() - 1]).await;
    let connections = stage.streams.statistic("total_connections_received").await;
    let worker = stage.worker();
    let shared = worker.ledger.shared.clone();
    let group = stage.node.shards("ledger", SHARDS).ttl(TTL).settle(Duration::from_secs(1));
    let _group = group.lead(move |shard, term| worker.clone().consume(shard, term)).await.unwrap();
    server.until(STARTED, &SHARDS.to_string()).await;
    stage.streams.add(0..SHARDS, 1).await;
    stage.assert_copied().await;
    assert_eq!(lock(&shared.resumed_at).len(), SHARDS as usize);

    let mut session = server.session();
    let mut count = async || {
        let transactions = session.sql("SELECT sum(xact_commit + xact_rollback) FROM pg_stat_database").await;
        let [reads, scripts, commands] =
            stage.streams.statistics(["cmdstat_xrange", "cmdstat_evalsha", "total_commands_processed"]).await;
        [reads, scripts, commands, transactions.parse().unwrap()]
    };
    // Polls slow down after a batch, and the server publishes its statistics up to ten seconds late.
    sleep(RELOAD).await;
    let begun = Instant::now();
    let before = count().await;
    sleep(2 * RELOAD).await;
    let after = count().await;
    let elapsed = begun.elapsed();

    let [reads, scripts, commands, transactions] = [0, 1, 2, 3].map(|index| after[index] - before[index]);
    let rates = [reads, commands, transactions].map(|count| count / elapsed.as_secs());
    println!("reads, commands and transactions each second: {rates:?}");
    let at_most = |interval: Duration| {
        u64::from(SHARDS) * u64::try_from(elapsed.as_millis() / interval.as_millis() + 2).unwrap()
    };
    assert!((1..=at_most(POLL)).contains(&reads), "{reads}");
    assert!(scripts <= elapsed.as_secs() + 2, "a replica probes its source once a second: {scripts}");
    // Beside its XRANGE, a probe is EVALSHA, TYPE and XINFO.
    assert_eq!(commands, reads + 3 * scripts + 1, "the other command is this test's INFO");
    assert!((1..=at_most(RELOAD)).contains(&transactions), "{transactions}");
    assert_eq!(stage.streams.statistic("total_connections_received").await - connections, 1);
}
