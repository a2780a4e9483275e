//! Crashes, outages, and workers that fail.

use super::fleet::{DOWN, Fleet, SETTLED};
use crate::actors::stage::{MS, SECOND, TTL, name_of, until};
use futures_util::future::join_all;
use leasehold::{
    Stopped,
    store::{Roster, Verb},
};
use leasehold_testkit::Fault;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn standbys_take_over_in_balance() {
    for (is_witnessed, within) in [(true, 20 * MS), (false, TTL + 20 * MS)] {
        let mut fleet = Fleet::of(4, 16).await;
        fleet.kill(&["r1"], is_witnessed).await;
        assert!(fleet.until_led().await <= within);
        fleet.assert_balanced();
        sleep(TTL + SETTLED).await;
        assert_eq!(fleet.take_terms().len(), 4, "G9");
    }
}

#[tokio::test(start_paused = true)]
async fn shards_do_not_wait_for_a_standby_that_has_crashed_too() {
    let mut fleet = Fleet::of(6, 30).await;
    fleet.kill(&["r0", "r1"], true).await;
    assert!(fleet.until_led().await < 100 * MS);
    let _ = fleet.exit("r2").await;
    assert!(fleet.until_led().await < 100 * MS);
    fleet.kill(&["r3", "r4", "r5"], true).await;
    sleep(TTL / 2).await;
    fleet.join("new").await;
    assert!(fleet.until_led().await < TTL);
}

#[tokio::test(start_paused = true)]
async fn a_restart_under_the_same_id_is_the_same_member() {
    let mut fleet = Fleet::new(12);
    fleet.join_with("a", |group| group.weight(5)).await;
    fleet.join("b").await;
    sleep(SECOND).await;
    fleet.kill(&["a"], true).await;
    sleep(SECOND).await;
    fleet.join("a").await;
    sleep(2 * SECOND).await;
    assert_eq!(fleet.loads(), [6, 6], "G18");
}

#[tokio::test(start_paused = true)]
async fn all_shards_are_led_again_after_an_outage() {
    let fleet = Fleet::of(5, 20).await;
    fleet.replicas.values().for_each(|replica| replica.faults.everything(&DOWN));
    sleep(3 * TTL).await;
    assert_eq!(fleet.loads(), [0; 5]);
    fleet.replicas.values().for_each(|replica| replica.faults.heal());
    assert!(fleet.until_led().await < TTL);
    assert!(
        fleet.loads().iter().all(|load| *load <= 14),
        "the first one back takes all: {:?}",
        fleet.loads()
    );
    sleep(SETTLED).await;
    fleet.assert_balanced();
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn shards_that_always_fail_disturb_no_other() {
    let mut fleet = Fleet::new(8);
    fleet.record().fails = Some(|_, shard| shard == 7);
    for id in ["a", "b", "c"] {
        fleet.join(id).await;
    }
    sleep(300 * SECOND).await;
    let (failing, others): (Vec<_>, Vec<_>) =
        fleet.take_terms().into_iter().partition(|term| term.shard == 7);
    assert_eq!(others.len(), 7);
    assert!((8..80).contains(&failing.len()), "{} attempts", failing.len());
    fleet.join("d").await;
    sleep(3 * SETTLED).await;
    assert!(fleet.loads().iter().all(|load| *load >= 1), "{:?}", fleet.loads());
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_workers_fail_gets_no_shards_for_a_while() {
    let mut fleet = Fleet::of(2, 9).await;
    fleet.record().fails = Some(|replica, _| replica == "sick");
    fleet.join("sick").await;
    sleep(SETTLED + 15 * SECOND).await;
    assert_eq!(fleet.loads().iter().sum::<usize>(), 9);
    assert!(fleet.take_terms().iter().any(|term| term.replica == "sick"));
    // Neither those of a replica that leaves.
    let _ = fleet.exit("r0").await;
    sleep(SETTLED).await;
    assert!(fleet.take_terms().iter().all(|term| term.replica == "r1"));
    sleep(150 * SECOND).await;
    let attempts = fleet.take_terms().iter().filter(|term| term.replica == "sick").count();
    assert!((1..=15).contains(&attempts), "{attempts}");
    fleet.record().fails = None;
    sleep(120 * SECOND).await;
    fleet.assert_balanced();
}

#[tokio::test(start_paused = true)]
async fn a_failed_warm_up_leaves_its_shard_in_place_and_blocks_no_other() {
    let mut fleet = Fleet::of(1, 40).await;
    let warm_up = |shard| async move { if shard < 20 { Err("cold") } else { Ok(()) } };
    fleet.join_with("s", |group| group.warm_up(warm_up)).await;
    fleet.replicas["r0"].shards.set_weight(0);
    sleep(SETTLED).await;
    assert_eq!(fleet.replicas["s"].shards.leading(), (20..40).collect::<Vec<_>>());
    assert_eq!(fleet.take_terms().len(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_failing_replica_passes_notes_on_if_it_is_told_to() {
    for keep in [false, true] {
        let mut fleet = Fleet::of(1, 4).await;
        fleet.record().fails = Some(|replica, _| replica == "sick");
        fleet.join_with("sick", |group| group.keep_note_on_failure(keep)).await;
        sleep(SETTLED).await;
        let back: Vec<_> = fleet.take_terms().into_iter().filter(|term| term.replica == "r0").collect();
        assert!(!back.is_empty() && back.iter().all(|term| term.has_note == keep), "I9: {back:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn planned_moves_are_no_flapping() {
    let mut fleet = Fleet::of(1, 2).await;
    for _ in 0..4 {
        fleet.join("other").await;
        sleep(SETTLED).await;
        let _ = fleet.exit("other").await;
    }
    sleep(SECOND).await;
    assert_eq!(fleet.take_terms().len(), 8);
    assert!(!fleet.record().has_flapped);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_replica_in_a_crash_loop_gets_no_shards_under_one_id() {
    // Restarts within the ttl and after it; lives that are shorter and longer than the settle time.
    // The first goes on for longer than changes can delay balancing.
    for (life, pause, lives) in [(14, 1, 23), (14, 40, 4), (50, 1, 4)] {
        let (life, pause) = (life * SECOND, pause * SECOND);
        let mut fleet = Fleet::of(3, 12).await;
        for crashes in 1..=lives {
            fleet.kill(&["r2"], false).await;
            sleep(pause).await;
            fleet.join("r2").await;
            sleep(life).await;
            let terms = fleet.take_terms();
            assert!(
                crashes < 2 || terms.iter().all(|term| term.replica != "r2"),
                "{life:?}, {crashes}: {terms:?}"
            );
        }
        assert_eq!(fleet.loads(), [6, 6, 0]);
        // It is repaired, and deployed like any other.
        let _ = fleet.exit("r2").await;
        fleet.join("r2").await;
        sleep(SETTLED).await;
        fleet.assert_balanced();
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_under_one_id_waits_for_the_settle_time() {
    let mut fleet = Fleet::of(2, 6).await;
    fleet.join("c").await;
    sleep(20 * SECOND).await;
    fleet.kill(&["c"], false).await;
    fleet.join("c").await;
    sleep(25 * SECOND).await;
    assert_eq!(fleet.loads(), [0, 3, 3]);
    sleep(10 * SECOND).await;
    fleet.assert_balanced();
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_failure_that_all_share_quarantines_nobody() {
    for outage in [50 * MS, 40 * SECOND, 90 * SECOND] {
        let mut fleet = Fleet::new(30);
        fleet.record().fails = Some(|_, _| true);
        for id in ["a", "b", "c"] {
            fleet.join(id).await;
        }
        until("a term begins", || !fleet.record().terms.is_empty()).await;
        sleep(outage).await;
        fleet.record().fails = None;
        sleep(25 * SECOND).await;
        assert_eq!(fleet.loads().iter().sum::<usize>(), 30, "{outage:?}");
        let members = fleet.stage.memory.candidates(&name_of("g/members")).await.unwrap();
        assert!(members.iter().all(|member| member.priority != -1), "{outage:?}: {members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_in_quarantine_takes_the_shards_that_no_other_can_run() {
    let mut fleet = Fleet::of(1, 8).await;
    for _ in 0..5 {
        fleet.join("crashed").await;
        fleet.kill(&["crashed"], true).await;
    }
    fleet.join("crashed").await;
    fleet.record().fails = Some(|replica, _| replica == "r0");
    for shard in 0..8 {
        fleet.stage.force(&format!("g/shard/{shard}")).await;
    }
    sleep(30 * SECOND).await;
    assert_eq!(fleet.loads(), [8, 0]);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn members_that_stop_together_do_not_wait_for_each_other() {
    let mut slow = Vec::new();
    for apart in [0, 2, 5, 10, 15, 20, 25, 30, 40].map(|ms| ms * MS) {
        let fleet = Fleet::of(3, 6).await;
        let begun = Instant::now();
        let stops = fleet.replicas.values().zip(0..).map(async |(replica, at)| {
            replica.faults.everything(&Fault::Late(2 * MS));
            replica.faults.always(Verb::Withdraw, Fault::Slow(5 * MS));
            sleep(apart * at).await;
            assert_eq!(replica.node.shutdown(19 * SECOND).await, Stopped::Clean);
        });
        join_all(stops).await;
        assert_eq!(fleet.loads(), [0; 3]);
        slow.extend(Some((apart, begun.elapsed())).filter(|(_, took)| *took > 500 * MS));
    }
    assert_eq!(slow, [], "how far apart they stopped, and how long all took");
}
