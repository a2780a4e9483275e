//! The row of a stall decides between a broken replica and a bad record.

use super::{
    ledger::Worker,
    stage::{STALLED, STARTED, Stage},
};
use crate::postgres::support::{Adapter, server};
use leasehold::{LeaseName, Node, presence::Share, shards::Shards};
use leasehold_core::internal::sync::lock;
use leasehold_testkit::steps::{TTL, count_down, eventually};
use std::time::Duration;
use tokio::time::sleep;

const SHARDS: u32 = 4;

on_each_client!(
    a_replica_whose_handler_fails_gives_its_shards_away,
    extended_a_bad_record_is_tried_on_another_replica_and_quarantines_none,
    extended_a_replica_that_a_short_outage_has_blamed_gets_shards_again,
    extended_a_record_that_fails_on_one_busy_replica_is_committed_by_another,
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

async fn quarantined(node: &Node) -> usize {
    let members = node.store().candidates(&LeaseName::new("ledger/members").unwrap()).await.unwrap();
    assert!(members.len() >= 2, "{members:?}");
    members.iter().filter(|entry| matches!(Share::of(entry), Some(Share::Quarantined(_)))).count()
}

async fn extended_a_bad_record_is_tried_on_another_replica_and_quarantines_none(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    let replicas = join(&stage, [stage.worker(), stage.worker()]).await;
    let (first, group) = &replicas[0];
    let shard = group.leading()[0];
    stage.streams.add_bad_record(shard);

    let witnesses = "SELECT failed_on FROM leasehold.progress WHERE error IS NOT NULL";
    let is_balanced_again = async || {
        assert_eq!(quarantined(first).await, 0);
        let shards = group.leading();
        shards.len() == 2 && !shards.contains(&shard)
    };
    eventually("the shard moves, and another takes its place", is_balanced_again).await;
    server.until(witnesses, &format!("{}\n{}", first.replica(), replicas[1].0.replica())).await;
}

/// The outage ends before the successor tries the record. The first replica reads the row without a term.
async fn extended_a_replica_that_a_short_outage_has_blamed_gets_shards_again(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    let blamed = stage.worker();
    let replicas = join(&stage, [blamed.clone(), stage.worker()]).await;
    let group = &replicas[0].1;
    let shard = group.leading()[0];
    *lock(&blamed.ledger.shared.fails_in) = Some(shard);
    stage.streams.add(shard..shard + 1, 1).await;
    count_down("shards that have not moved", async || group.leading().len()).await;

    *lock(&blamed.ledger.shared.fails_in) = None;
    count_down("shards that have not returned", async || group.leading().len().abs_diff(2)).await;
    stage.streams.add(0..SHARDS, 1).await;
    stage.assert_copied().await;
}

async fn extended_a_record_that_fails_on_one_busy_replica_is_committed_by_another(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    let weak = stage.worker();
    let replicas = join(&stage, [weak.clone(), stage.worker()]).await;
    let group = &replicas[0].1;
    let [failing, working] = group.leading()[..] else { panic!("each replica has two shards") };
    *lock(&weak.ledger.shared.fails_in) = Some(failing);
    stage.streams.add(failing..failing + 1, 1).await;

    let has_moved = async || {
        stage.streams.add(working..working + 1, 1).await;
        sleep(Duration::from_millis(500)).await;
        !group.leading().contains(&failing)
    };
    eventually("the shard moves", has_moved).await;
    stage.assert_copied().await;
    eventually("a quarantine", async || quarantined(&replicas[0].0).await == 1).await;
    assert!(group.leading().contains(&working));
}
