//! Groups that are so large that each replica watches only some of the shards.

use super::fleet::Fleet;
use crate::actors::{
    metered::Metered,
    stage::{MS, SECOND, TTL, name_of},
};
use leasehold::{Stopped, store::Roster};
use std::time::Duration;
use tokio::time::sleep;

const SHARDS: usize = 120;
const REPLICAS: usize = 12;
const SETTLE: Duration = Duration::from_secs(2);

async fn join(fleet: &mut Fleet, store: &Metered, id: &str) {
    fleet.join_on(store.store(), id, |group| group.settle(SETTLE)).await;
}

/// Replicas that have started one after the other, at rest. The first `old` of them have no digests.
async fn start(old: usize) -> (Fleet, Metered) {
    let mut fleet = Fleet::new(SHARDS as u32);
    let store = Metered::new(&fleet.stage);
    for replica in 0..REPLICAS {
        let store = if replica < old { store.clone().without_digests() } else { store.clone() };
        join(&mut fleet, &store, &format!("r{replica}")).await;
        sleep(100 * MS).await;
    }
    sleep(TTL).await;
    fleet.assert_balanced();
    assert_eq!(fleet.take_terms().len(), SHARDS, "replicas that start together move nothing");
    (fleet, store)
}

/// Each shard has one standby only if all replicas have the same plan.
async fn assert_agreed(fleet: &Fleet) {
    fleet.assert_balanced();
    for shard in 0..SHARDS {
        let waiting = fleet.stage.memory.candidates(&name_of(&format!("g/shard/{shard}"))).await.unwrap();
        let is_alive = |replica: &str| fleet.replicas.contains_key(replica);
        assert_eq!(waiting.iter().filter(|entry| is_alive(entry.replica.as_str())).count(), 1, "{waiting:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn only_a_few_replicas_hear_of_a_term() {
    let (mut fleet, store) = start(0).await;
    let counts = store.take_counts();
    // The holder, the standby, and on average less than two others. Each reads a shard when it begins to watch it.
    assert!(counts.of("subscribe") < 4 * SHARDS && counts.of("hear lease") < 4 * SHARDS, "{counts:?}");
    assert!(counts.of("get lease") < 7 * SHARDS, "{counts:?}");

    for id in ["a", "b", "c"] {
        join(&mut fleet, &store, id).await;
    }
    sleep(SETTLE + TTL).await;
    let (terms, counts) = (fleet.take_terms(), store.take_counts());
    assert_eq!(terms.iter().map(|term| term.is_handed_over).collect::<Vec<_>>(), [true; SHARDS / 5]);
    // A move is a release and an acquisition. Its target and its next standby hear of it too.
    assert!(counts.of("hear lease") < 2 * 6 * terms.len(), "{counts:?}");
    assert_agreed(&fleet).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_reads_only_the_members_and_the_shards_of_standbys() {
    let (_fleet, store) = start(0).await;
    store.take_counts();
    sleep(3 * TTL).await;
    let counts = store.take_counts();
    // The members and their digests, three times in a ttl.
    assert!(counts.of("list candidate") <= 2 * 10 * REPLICAS, "G15: {counts:?}");
    // A standby and its watch look at a lease when it may have expired.
    assert!(counts.of("get lease") <= 3 * 4 * SHARDS, "G15: {counts:?}");
    assert_eq!(counts.of("hear lease") + counts.of("subscribe"), 0, "{counts:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn shards_of_crashed_replicas_are_taken_over_also_if_their_standbys_are_gone() {
    for (is_witnessed, within) in [(true, 200 * MS), (false, TTL * 3 / 2)] {
        let (mut fleet, _store) = start(0).await;
        fleet.kill(&["r0"], is_witnessed).await;
        assert!(fleet.until_led().await <= if is_witnessed { 20 * MS } else { TTL + 20 * MS });
        sleep(TTL + SETTLE).await;
        assert_eq!(fleet.take_terms().len(), SHARDS / REPLICAS, "G9");
        fleet.kill(&["r1", "r2", "r3", "r4"], is_witnessed).await;
        let took = fleet.until_led().await;
        assert!(took <= within, "{took:?}");
        sleep(2 * TTL).await;
        assert_agreed(&fleet).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_rolling_restart_hands_each_shard_over_also_beside_replicas_without_digests() {
    for old in [0, REPLICAS / 2] {
        let (mut fleet, store) = start(old).await;
        for replica in (0..REPLICAS).step_by(3) {
            join(&mut fleet, &store, &format!("new{replica}")).await;
            assert_eq!(fleet.exit(&format!("r{replica}")).await, Stopped::Clean);
        }
        sleep(SETTLE + TTL).await;
        let terms = fleet.take_terms();
        assert_eq!(terms.iter().map(|term| term.is_handed_over).collect::<Vec<_>>(), [true; SHARDS / 3]);
        assert_agreed(&fleet).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn all_replicas_learn_of_changes_that_no_plan_has() {
    let (mut fleet, store) = start(REPLICAS / 4).await;
    for shard in 0..SHARDS / 4 {
        fleet.stage.force(&format!("g/shard/{shard}")).await;
    }
    sleep(TTL).await;
    assert_agreed(&fleet).await;
    // The newcomer has just read all shards, so it expects the same moves only if the others know as much.
    fleet.take_terms();
    join(&mut fleet, &store, "new").await;
    sleep(SETTLE + SECOND).await;
    fleet.assert_balanced();
    assert_eq!(fleet.take_terms().len(), SHARDS / (REPLICAS + 1));
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_replica_that_just_misses_the_start_gets_its_share_and_no_shard_moves_twice() {
    let mut fleet = Fleet::new(SHARDS as u32);
    let store = Metered::new(&fleet.stage);
    for replica in 1..REPLICAS {
        join(&mut fleet, &store, &format!("r{replica}")).await;
    }
    fleet.until_led().await;
    join(&mut fleet, &store, "late").await;
    sleep(TTL).await;
    assert_agreed(&fleet).await;
    assert_eq!(fleet.take_terms().len(), SHARDS + SHARDS / REPLICAS, "G11");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_replica_whose_workers_fail_is_left_out() {
    let (mut fleet, store) = start(0).await;
    fleet.record().fails = Some(|replica, _| replica == "sick");
    join(&mut fleet, &store, "sick").await;
    sleep(2 * TTL).await;
    assert!(fleet.take_terms().iter().any(|term| term.replica == "sick"));
    sleep(2 * TTL).await;
    assert!(fleet.take_terms().iter().all(|term| term.replica != "sick"));
    assert_eq!(fleet.loads().iter().sum::<usize>(), SHARDS);
}

#[tokio::test(start_paused = true)]
async fn a_stop_withdraws_the_digest() {
    let (mut fleet, _store) = start(0).await;
    // The first eight bytes of the SHA-256 of `g`. The name is a stored format.
    let roster = name_of("holdings~cd0aa9856147b6c5");
    assert_eq!(fleet.stage.memory.candidates(&roster).await.unwrap().len(), REPLICAS);
    let first = fleet.replicas.remove("r0").unwrap();
    assert_eq!(first.shards.stop(10 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    assert_eq!(fleet.stage.memory.candidates(&roster).await.unwrap().len(), REPLICAS - 1, "I11");
}
