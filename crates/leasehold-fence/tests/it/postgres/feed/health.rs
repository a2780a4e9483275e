//! The row of a stall decides between a broken replica and a bad record.

use super::{
    ledger::Worker,
    stage::{STALLED, STARTED, Stage},
};
use crate::postgres::support::{Adapter, server};
use leasehold::{Node, shards::Shards};
use leasehold_testkit::steps::{TTL, count_down, eventually};
use std::time::Duration;

const SHARDS: u32 = 4;

on_each_client!(
    a_replica_whose_handler_fails_gives_its_shards_away,
    extended_a_replica_is_fit_again_once_its_record_has_failed_elsewhere,
);

/// Starts two replicas, and waits until each has half of the shards.
async fn join(stage: &Stage<'_>, workers: [Worker; 2]) -> Vec<(Node, Shards)> {
    let store = leasehold::connect("memory:").await.unwrap();
    let mut replicas = Vec::new();
    for worker in workers {
        let node = Node::builder(store.clone()).start().await.unwrap();
        let group = node.shards("ledger", SHARDS).ttl(TTL).settle(Duration::from_secs(1));
        let group = group.lead(move |shard, term| worker.clone().consume(shard, term)).await.unwrap();
        replicas.push((node, group));
    }
    eventually("a balance", async || replicas.iter().all(|(_, group)| group.leading().len() == 2)).await;
    stage.server.until(STARTED, &SHARDS.to_string()).await;
    replicas
}

async fn a_replica_whose_handler_fails_gives_its_shards_away(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    let mut broken = stage.worker();
    broken.ledger.is_broken = true;
    let replicas = join(&stage, [broken.clone(), stage.worker()]).await;
    stage.streams.add(0..SHARDS, 3).await;
    stage.assert_copied().await;
    count_down("shards that have not moved", async || replicas[0].1.leading().len()).await;

    let attempts = broken.prepared().len();
    stage.streams.add(0..SHARDS, 3).await;
    stage.assert_copied().await;
    assert_eq!(broken.prepared().len(), attempts);
    assert_eq!(server.sql(STALLED), "0");
}

/// The first replica has no term by then, and reads the row without one.
async fn extended_a_replica_is_fit_again_once_its_record_has_failed_elsewhere(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    let replicas = join(&stage, [stage.worker(), stage.worker()]).await;
    let (first, group) = &replicas[0];
    let shard = group.leading()[0];
    stage.streams.add_bad_record(shard);

    let witnesses = "SELECT failed_on FROM leasehold.progress WHERE error IS NOT NULL";
    server.until(witnesses, &format!("{}\n{}", first.replica(), replicas[1].0.replica())).await;
    count_down("shards that have not moved", async || group.leading().len()).await;
    count_down("shards that have not returned", async || group.leading().len().abs_diff(2)).await;
    assert_eq!(server.sql(STALLED), "1");
}
