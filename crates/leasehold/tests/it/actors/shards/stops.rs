//! The times and the results of a group's stop.

use super::fleet::Fleet;
use crate::actors::{
    stage::{MS, SECOND, Stage, until},
    threads::{Gate, OtherRuntime, frozen},
};
use leasehold::{Stopped, store::Verb};
use leasehold_testkit::Fault;
use std::future::ready;
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn a_group_whose_worker_blocks_its_thread_is_killed_at_its_deadline() {
    let (stage, workers, gate) = (Stage::new(), OtherRuntime::new(2), Gate::default());
    let (node, _events) = workers.node(&stage).await;
    let blocks = gate.clone();
    let group = node.shards("g", 1).lead(move |_, _| {
        blocks.block();
        ready(())
    });
    let group = frozen(group).await.unwrap();
    until("it leads", || !group.leading().is_empty()).await;
    gate.reached().await;
    let stopped = timeout(20 * SECOND, group.stop(SECOND)).await;
    gate.open();
    assert_eq!(stopped, Ok(Stopped::Killed));
}

#[tokio::test(start_paused = true)]
async fn a_group_that_is_dropped_hands_over_within_five_seconds() {
    let mut fleet = Fleet::of(2, 2).await;
    let replica = fleet.replicas.remove("r0").unwrap();
    drop(replica.shards);
    sleep(SECOND).await;
    assert!((4 * SECOND..=5 * SECOND).contains(&fleet.record().promised));
    assert!(matches!(&fleet.take_terms()[..], [term] if term.is_handed_over));
}

#[tokio::test(start_paused = true)]
async fn a_leaver_that_cannot_announce_itself_begins_its_moves_after_a_second() {
    let mut fleet = Fleet::of(2, 2).await;
    let replica = fleet.replicas.remove("r0").unwrap();
    replica.faults.next(Verb::Candidates, [Fault::Hang]);
    let _stop = tokio::spawn(replica.shards.stop(60 * SECOND));
    sleep(900 * MS).await;
    assert_eq!(fleet.loads(), [1]);
    sleep(300 * MS).await;
    assert!(matches!(&fleet.take_terms()[..], [term] if term.is_handed_over));
}

#[tokio::test(start_paused = true)]
async fn the_last_member_does_not_wait_for_the_one_that_has_just_handed_over() {
    let mut fleet = Fleet::of(2, 2).await;
    assert_eq!(fleet.exit("r0").await, Stopped::Clean);
    let begun = Instant::now();
    assert_eq!(fleet.exit("r1").await, Stopped::Clean);
    assert!(begun.elapsed() < 100 * MS, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_member_is_asked_beside_one_that_hangs_once_its_own_share_has_warmed_up() {
    let mut fleet = Fleet::of(1, 4).await;
    fleet.join_with("hung", |group| group.warm_up(|_| sleep(600 * SECOND))).await;
    fleet.join("sound").await;
    fleet.record().warming = 4 * SECOND;
    let replica = fleet.replicas.remove("r0").unwrap();
    let begun = Instant::now();
    assert_eq!(replica.shards.stop(20 * SECOND).await, Stopped::Clean);
    assert_eq!(begun.elapsed().as_secs(), 8);
    fleet.until_led().await;
    assert_eq!(fleet.loads(), [0, 4]);
    assert!(fleet.take_terms().iter().all(|term| term.is_handed_over));
}
