//! Consumers that keep a running sum in memory. Each record takes effect once and in order (I36).

mod health;
mod ledger;
mod other_work;
mod scripts;
mod trees;
mod withdrawals;

use crate::{MS, SECOND, seeds, support::waits::with_faults};
use leasehold::{BoxError, Tree};
use leasehold_test_cluster::{
    Cluster, Replica,
    extension::{Moment, cut_off_database, disturb_at, search},
    run,
};
use ledger::{Ledger, PARTITIONS};
use tokio::time::sleep;

#[test]
#[ignore = "takes long"]
fn records_take_effect_once_beside_faults_rewinds_and_a_broken_replica() {
    run(seeds(8), async |cluster| simulate(cluster, Ledger::new(cluster)).await);
}

/// In this seed, a record that has failed on the broken replica fails once more on a healthy one, whose answers are lost.
#[test]
#[ignore = "takes long"]
fn work_leaves_a_broken_replica_although_its_successor_has_stumbled() {
    let seed = 1_799_129_886_107;
    run(seed..seed + 1, async |cluster| simulate(cluster, Ledger::new(cluster)).await);
}

#[test]
#[ignore = "takes long"]
fn the_seeds_find_a_handler_that_does_not_resume_backwards() {
    let findings = search(0..4, async |cluster| {
        let mut ledger = Ledger::new(cluster);
        ledger.only_catches_up = true;
        simulate(cluster, ledger).await
    });
    let failure = findings.failure.unwrap();
    assert!(failure.contains("I36"), "{failure}");
}

async fn simulate(cluster: &Cluster, ledger: Ledger) -> Result<(), BoxError> {
    let shared = ledger.clone();
    cluster.start(3, async move |replica| start(&replica, shared.clone()).await).await;
    ledger.until_started().await;

    let broken = format!("r{}", rand::random_range(1..=3));
    let faults = async {
        cluster.stop(format!("r{}", rand::random_range(1..=3))).await;
        cluster.heal().await;
        cluster.disturb().await;
        disturb_at(cluster, Moment::HandoffQuiescing).await;
        ledger.break_handlers(&[&broken]);
        with_faults(cluster, 30 * SECOND, sleep(30 * SECOND)).await;
    };
    tokio::select! {
        () = faults => {}
        never = produce_and_lose_commits(&ledger) => never,
    }

    // One replica is alive, and stays unable to serve in one way or in two.
    if rand::random() {
        cut_off_database(cluster, &broken, rand::random());
    }
    ledger.produce(5);
    ledger.until_complete(90 * SECOND).await?;
    ledger.check()
}

/// Commits are lost as in a failover to a standby that is behind: the data and the offset go back together.
async fn produce_and_lose_commits(ledger: &Ledger) -> ! {
    loop {
        ledger.produce(rand::random_range(1..=4));
        if rand::random_ratio(1, 15) {
            ledger.lose_commits(rand::random_range(0..PARTITIONS), rand::random_range(1..=6));
        }
        sleep(rand::random_range(100..1500) * MS).await;
    }
}

/// The last partition has an election, and the others are shards. Each process has its own settings.
async fn start(replica: &Replica, ledger: Ledger) -> Result<(), BoxError> {
    let ttl = rand::random_range(4..=10) * SECOND;
    let batch = [1, 3, 100][rand::random_range(0..3)];
    let consumer = move |partition, term| ledger.consumer(partition, term).batch(batch).poll(SECOND);

    let of_election = consumer.clone();
    let election = replica.node.election("leader").ttl(ttl).crash_witness(rand::random());
    replica.keep(election.lead(move |term| of_election(PARTITIONS - 1, term).run()).await?);
    let group = replica.node.shards("shards", PARTITIONS - 1).ttl(ttl);
    replica.keep(if rand::random() {
        group.lead(move |shard, term| consumer(shard, term).run()).await?
    } else {
        group.lead_tree(move |shard, term| Tree::new(trees::Parent, consumer(shard, term))).await?
    });
    Ok(())
}
