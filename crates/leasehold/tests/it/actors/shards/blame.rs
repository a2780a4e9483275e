//! A member is blamed only for what fails with different shards, and a penalty ends soon after its cause.

use super::fleet::{Fleet, SETTLED};
use crate::actors::stage::{SECOND, TTL, name_of};
use leasehold::{shards::ShardsBuilder, store::Roster};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
};
use tokio::time::sleep;

async fn assert_no_quarantine_for(fleet: &Fleet, seconds: u32) {
    for _ in 0..seconds / 5 {
        sleep(5 * SECOND).await;
        let members = fleet.stage.memory.candidates(&name_of("g/members")).await.unwrap();
        assert!(members.iter().all(|member| member.priority != -1), "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn shards_that_have_lost_one_term_are_balanced() {
    let mut fleet = Fleet::of(1, 6).await;
    fleet.kill(&["r0"], false).await;
    sleep(2 * TTL).await;
    for id in ["a", "b"] {
        fleet.join_with(id, |group| group.pause_after_crashes(true)).await;
        sleep(3 * SECOND).await;
    }
    fleet.assert_balanced();
}

#[tokio::test(start_paused = true)]
async fn a_member_gives_other_shards_away_before_its_suspects() {
    let mut fleet = Fleet::new(8);
    for id in ["a", "b"] {
        fleet.join_with(id, |group| group.pause_after_crashes(true)).await;
    }
    sleep(SETTLED).await;
    let suspects = fleet.replicas["b"].shards.leading();
    fleet.kill(&["b"], true).await;
    fleet.until_led().await;
    fleet.join_with("c", |group| group.pause_after_crashes(true)).await;
    sleep(TTL + SETTLED).await;
    assert_eq!(fleet.replicas["a"].shards.leading(), suspects);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_new_member_gets_its_share_soon_after_a_long_failure_of_warm_ups() {
    let mut fleet = Fleet::of(1, 6).await;
    let is_down = Arc::new(AtomicBool::new(true));
    let source = is_down.clone();
    let warm_up = move |shard| std::future::ready(if source.load(Relaxed) { Err("down") } else { Ok(shard) });
    fleet.join_with("new", |group| group.warm_up(warm_up)).await;
    sleep(600 * SECOND).await;
    is_down.store(false, Relaxed);
    sleep(60 * SECOND + SETTLED).await;
    fleet.assert_balanced();
}

#[tokio::test(start_paused = true)]
async fn members_that_all_warm_up_slowly_share_the_vacant_shards() {
    // The crash comes during their quarantine, and during the probation after it.
    for seconds in [70, 130] {
        let mut fleet = Fleet::of(1, 12).await;
        fleet.record().warming = 20 * SECOND;
        fleet.join("a").await;
        fleet.join("b").await;
        sleep(seconds * SECOND).await;
        fleet.kill(&["r0"], true).await;
        assert!(fleet.until_led().await < SECOND, "after {seconds} s");
        assert!(fleet.loads().iter().all(|load| *load <= 9), "{:?} after {seconds} s", fleet.loads());
    }
}

#[tokio::test(start_paused = true)]
async fn another_shard_moves_in_place_of_one_that_warms_up_too_slowly() {
    let mut fleet = Fleet::of(1, 3).await;
    let slow = AtomicU32::new(u32::MAX);
    let warm_up = move |shard| {
        let first = slow.compare_exchange(u32::MAX, shard, Relaxed, Relaxed).err().unwrap_or(shard);
        sleep(if shard == first { 20 * SECOND } else { SECOND })
    };
    fleet.join_with("new", |group| group.warm_up(warm_up)).await;
    assert_no_quarantine_for(&fleet, 100).await;
    assert_eq!(fleet.loads(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_last_shard_of_a_draining_member_blames_nobody_and_tries_each_member() {
    let mut fleet = Fleet::of(1, 1).await;
    for id in ["a", "b"] {
        fleet.join_with(id, |group| group.warm_up(|_| async { Err::<(), _>("damaged") })).await;
    }
    fleet.replicas["r0"].shards.set_weight(0);
    assert_no_quarantine_for(&fleet, 70).await;
    // The plan still names a member that cannot take the shard.
    fleet.replicas["a"].shards.set_weight(2);
    fleet.join("c").await;
    sleep(190 * SECOND).await;
    assert_eq!(fleet.loads(), [0, 0, 1, 0]);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_suspect_without_a_substitute_stays_beside_a_healthy_shard() {
    let with = |group: ShardsBuilder| group.pause_after_crashes(true).balance_by_load(true);
    let mut fleet = Fleet::new(2);
    fleet.report(&[40.0, 100.0]);
    for id in ["a", "b"] {
        fleet.join_with(id, with).await;
    }
    sleep(120 * SECOND).await;
    let [victim, survivor] =
        if fleet.replicas["a"].shards.leading() == [0] { ["a", "b"] } else { ["b", "a"] };
    fleet.kill(&[victim], true).await;
    fleet.until_led().await;
    fleet.join_with("c", with).await;
    sleep(100 * SECOND).await;
    assert!(fleet.replicas[survivor].shards.leading().contains(&0));
}
