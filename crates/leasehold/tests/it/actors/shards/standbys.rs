//! Groups that keep warm, with warm-ups of 20 s. The tests print the figures of the guide.

use super::fleet::{DOWN, Fleet, SETTLED};
use crate::actors::stage::{MS, SECOND, TTL, name_of};
use leasehold::{BoxError, shards::ShardsBuilder, store::Roster};
use leasehold_testkit::Fault;
use std::{future::pending, sync::Arc, time::Duration};
use tokio::time::sleep;

const WARM_UP: Duration = Duration::from_secs(20);

fn warm(group: ShardsBuilder) -> ShardsBuilder {
    group.keep_warm(true)
}

async fn at_rest(replicas: usize, count: u32, with: fn(ShardsBuilder) -> ShardsBuilder) -> Fleet {
    let mut fleet = Fleet::new(count);
    fleet.record().warming = WARM_UP;
    for replica in 0..replicas {
        fleet.join_with(&format!("r{replica}"), with).await;
    }
    until_at_rest(&fleet).await;
    fleet.take_terms();
    fleet
}

/// Returns how many warm-ups have begun since the last call.
async fn until_at_rest(fleet: &Fleet) -> usize {
    for _ in 0..20 {
        let before = fleet.record().warm_ups;
        sleep(SETTLED + TTL).await;
        if fleet.record().warm_ups == before {
            fleet.assert_balanced();
            return std::mem::take(&mut fleet.record().warm_ups);
        }
    }
    panic!("G11: the warm-ups never end");
}

#[track_caller]
fn assert_warm(fleet: &Fleet) {
    let terms = fleet.take_terms();
    assert!(!terms.is_empty() && terms.iter().all(|term| term.is_warm), "{terms:?}");
}

/// Returns the number of warm-ups that the crash has caused.
async fn crash(replicas: usize, count: u32, is_witnessed: bool) -> usize {
    let mut fleet = at_rest(replicas, count, warm).await;
    fleet.kill(&["r1"], is_witnessed).await;
    let gap = fleet.until_led().await;
    let warm_ups = until_at_rest(&fleet).await;
    println!(
        "a crash, {count} on {replicas}, witnessed: {is_witnessed}: {gap:?} unserved, {warm_ups} warm-ups"
    );
    assert!(gap <= if is_witnessed { 500 * MS } else { TTL + SECOND }, "{gap:?}");
    assert_warm(&fleet);
    warm_ups
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_standbys_of_a_crashed_member_start_warm() {
    crash(4, 16, true).await;
    crash(4, 16, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_a_crash_in_a_large_group_changes_few_standbys() {
    assert!(crash(30, 256, true).await <= 40);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_standbys_win_against_the_former_holders_after_an_outage() {
    // A request that hangs is not answered when the store returns, and must first time out.
    for (fault, seconds, limit) in [(DOWN, 15, 5 * SECOND), (DOWN, 60, 5 * SECOND), (Fault::Hang, 15, TTL)] {
        let fleet = at_rest(4, 16, warm).await;
        fleet.replicas.values().for_each(|replica| replica.faults.everything(&fault));
        sleep(seconds * SECOND).await;
        fleet.replicas.values().for_each(|replica| replica.faults.heal());
        let gap = fleet.until_led().await;
        println!("{fault:?} for {seconds} s: {gap:?} unserved afterwards");
        assert!(gap <= limit + 20 * MS, "{gap:?}");
        assert_warm(&fleet);
    }
}

async fn deploy(replicas: usize, count: u32) {
    for shutdown in [20 * SECOND, 60 * SECOND] {
        let mut fleet = at_rest(replicas, count, warm).await;
        let mut busiest = 0;
        for step in 0..replicas {
            let id = format!("n{step}");
            fleet.join_with(&id, warm).await;
            fleet.replicas[&id].shards.warmed_up().await;
            sleep(5 * SECOND).await;
            let _ = fleet.replicas.remove(&format!("r{step}")).unwrap().node.shutdown(shutdown).await;
            fleet.until_led().await;
            busiest = fleet.loads().into_iter().fold(busiest, usize::max);
        }
        let each = until_at_rest(&fleet).await as f64 / f64::from(count);
        println!(
            "a deploy of {count} on {replicas}, stops of {shutdown:?}: {each:.2} warm-ups for each shard"
        );
        assert!(
            each <= 4.5 && busiest <= 2 * count as usize / replicas,
            "{each}, and {busiest} on one member"
        );
        assert_warm(&fleet);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_deploy_that_waits_for_readiness_gives_no_member_more_than_twice_its_share() {
    deploy(4, 16).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_a_large_deploy_loads_each_shard_about_four_times() {
    deploy(8, 64).await;
}

#[tokio::test(start_paused = true)]
async fn a_leaver_turns_to_the_standby_if_the_planned_member_hangs() {
    let mut fleet = at_rest(2, 4, warm).await;
    fleet.join_with("hung", |group| warm(group).warm_up(|_| pending::<()>())).await;
    let _ = fleet.replicas.remove("r0").unwrap().node.shutdown(60 * SECOND).await;
    assert!(fleet.until_led().await < SECOND);
    assert_warm(&fleet);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_standby_takes_over_while_the_new_one_is_cold() {
    let mut fleet = at_rest(2, 6, warm).await;
    fleet.join_with("new", warm).await;
    sleep(5 * SECOND).await;
    fleet.kill(&["r0"], true).await;
    assert!(fleet.until_led().await < 500 * MS);
    assert_warm(&fleet);
}

#[tokio::test(start_paused = true)]
async fn a_member_loads_four_copies_at_once_and_keeps_twice_its_share() {
    let mut fleet = Fleet::new(12);
    let copies = Arc::new(());
    let counted = Arc::downgrade(&copies);
    let warm_up = move |_| {
        let copy = counted.upgrade();
        async move {
            sleep(WARM_UP).await;
            Ok::<_, BoxError>(copy)
        }
    };
    fleet.join_with("large", |group| warm(group).weight(3)).await;
    fleet.join_with("small", |group| warm(group).warm_up(warm_up)).await;
    for expected in [4, 6, 6, 6] {
        sleep(15 * SECOND).await;
        assert_eq!(Arc::strong_count(&copies) - 1, expected);
    }
    fleet.replicas["small"].shards.set_weight(0);
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&copies), 1);
}

#[tokio::test(start_paused = true)]
async fn standbys_that_cannot_warm_up_are_not_in_quarantine_and_start_cold() {
    let mut fleet = at_rest(2, 8, |group| warm(group).warm_up(|_| async { Err::<(), _>("no route") })).await;
    let members = fleet.stage.memory.candidates(&name_of("g/members")).await.unwrap();
    assert!(members.iter().all(|member| member.priority == 1), "{members:?}");
    fleet.kill(&["r0"], true).await;
    assert!(fleet.until_led().await < 3 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn no_standby_loads_a_suspect() {
    let mut fleet = at_rest(3, 1, |group| warm(group).pause_after_crashes(true)).await;
    let holder = fleet.loads().iter().position(|load| *load == 1).unwrap();
    fleet.kill(&[&format!("r{holder}")], true).await;
    sleep(110 * SECOND).await;
    assert_warm(&fleet);
    assert_eq!(fleet.record().warm_ups, 0);
    sleep(30 * SECOND).await;
    assert_eq!(fleet.record().warm_ups, 1);
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_kills_its_standbys_is_loaded_by_no_third() {
    let mut fleet = Fleet::new(1);
    let (sender, mut loaders) = tokio::sync::mpsc::unbounded_channel();
    for id in ["a", "b", "c", "d", "e"] {
        let sender = sender.clone();
        let warm_up = move |_| {
            sender.send(id).unwrap();
            pending::<()>()
        };
        fleet.join_with(id, |group| warm(group).pause_after_crashes(true).warm_up(warm_up)).await;
    }
    while let Ok(Some(loader)) = tokio::time::timeout(60 * SECOND, loaders.recv()).await {
        fleet.kill(&[loader], false).await;
    }
    assert_eq!(fleet.replicas.len(), 3);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_standby_that_has_crashed_twice_loads_nothing_in_advance() {
    let with = |group| warm(group).pause_after_crashes(true);
    let mut fleet = at_rest(1, 1, with).await;
    for warm_ups in [1, 2, 2] {
        fleet.join_with("victim", with).await;
        sleep(70 * SECOND).await;
        assert_eq!(fleet.record().warm_ups, warm_ups);
        fleet.kill(&["victim"], false).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_member_drains_beside_one_that_hangs() {
    let mut fleet = at_rest(2, 4, warm).await;
    fleet.join_with("hung", |group| warm(group).warm_up(|_| pending::<()>())).await;
    fleet.replicas["r0"].shards.set_weight(0);
    sleep(120 * SECOND).await;
    assert_eq!(fleet.loads(), [0, 0, 4]);
}
