//! Joins, exits and weights.

use super::fleet::{Fleet, SETTLED};
use crate::actors::stage::{MS, SECOND, name_of};
use leasehold::{Stopped, store::Roster};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_first_start_is_balanced_within_seconds() {
    for apart in [10 * MS, 4 * SECOND] {
        let mut fleet = Fleet::new(16);
        for id in ["a", "b", "c"] {
            sleep(apart).await;
            fleet.join(id).await;
        }
        sleep(2 * SECOND).await;
        fleet.assert_balanced();
        assert!(
            apart > SECOND || fleet.take_terms().len() == 16,
            "replicas that start together move nothing"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_fourth_replica_gets_a_quarter_by_handoffs_and_gives_it_back() {
    let mut fleet = Fleet::of(3, 16).await;
    fleet.join("new").await;
    sleep(29 * SECOND).await;
    assert_eq!(fleet.take_terms().len(), 0, "G10");
    sleep(3 * SECOND).await;
    assert_eq!(fleet.loads(), [4; 4], "G12");
    assert_eq!(
        fleet.take_terms().iter().map(|term| term.is_handed_over).collect::<Vec<_>>(),
        [true; 4],
        "G13"
    );
    for shard in 0..16 {
        let waiting = fleet.stage.memory.candidates(&name_of(&format!("g/shard/{shard}"))).await.unwrap();
        assert_eq!(waiting.len(), 1, "one standby: {waiting:?}");
    }

    let led = fleet.replicas["new"].shards.leading();
    assert_eq!(fleet.exit("new").await, Stopped::Clean);
    sleep(10 * MS).await;
    fleet.assert_balanced();
    sleep(SETTLED).await;
    let mut moved: Vec<_> = fleet.take_terms().iter().map(|term| (term.shard, term.is_handed_over)).collect();
    moved.sort_unstable();
    assert_eq!(moved, led.into_iter().map(|shard| (shard, true)).collect::<Vec<_>>(), "G9");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_rolling_restart_moves_each_shard_about_once() {
    for (starts_first, prefix, most) in [(true, "new", 20), (false, "r", 28)] {
        let mut fleet = Fleet::of(5, 20).await;
        for replica in 0..5 {
            for starts in [starts_first, !starts_first] {
                match starts {
                    true => fleet.join(&format!("{prefix}{replica}")).await,
                    false => assert_eq!(fleet.exit(&format!("r{replica}")).await, Stopped::Clean),
                }
            }
        }
        sleep(SETTLED).await;
        fleet.assert_balanced();
        let terms = fleet.take_terms();
        assert!(terms.len() <= most, "G10: {} moves", terms.len());
        assert!(terms.iter().all(|term| term.is_handed_over), "G13");
    }
}

#[tokio::test(start_paused = true)]
async fn shares_follow_weights_and_zero_drains_at_once() {
    let mut fleet = Fleet::new(24);
    for (id, weight) in [("a", 1), ("b", 1), ("c", 2), ("d", 0)] {
        fleet.join_with(id, |group| group.weight(weight)).await;
    }
    sleep(SETTLED).await;
    assert_eq!(fleet.loads(), [6, 6, 12, 0]);
    for (id, loads) in [("a", [0, 8, 16, 0]), ("b", [0, 0, 24, 0]), ("c", [0, 0, 24, 0])] {
        fleet.replicas[id].shards.set_weight(0);
        sleep(SECOND).await;
        assert_eq!(fleet.loads(), loads);
    }
    fleet.replicas["d"].shards.set_weight(5);
    sleep(SECOND).await;
    assert_eq!(fleet.loads(), [0, 0, 0, 24]);
}

#[tokio::test(start_paused = true)]
async fn moves_are_paced_but_slow_workers_all_finish_in_a_shutdown() {
    let mut fleet = Fleet::new(80);
    fleet.join("r0").await;
    fleet.until_led().await;
    fleet.record().finishing = 5 * SECOND;
    fleet.join("s").await;
    sleep(8 * SECOND).await;
    assert_eq!(fleet.loads(), [72, 8]);
    assert_eq!(fleet.exit("r0").await, Stopped::Clean);
    sleep(10 * MS).await;
    assert_eq!(fleet.take_terms().iter().filter(|term| term.is_handed_over).count(), 80);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_replica_that_keeps_restarting_delays_balancing_only_so_long() {
    let mut fleet = Fleet::of(1, 6).await;
    fleet.join("steady").await;
    for _ in 0..16 {
        fleet.join("unsteady").await;
        sleep(10 * SECOND).await;
        assert_eq!(fleet.exit("unsteady").await, Stopped::Clean);
        sleep(10 * SECOND).await;
    }
    assert_eq!(fleet.loads(), [3, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_reports_its_worst_worker_and_leaves_nothing_behind() {
    let mut fleet = Fleet::of(2, 4).await;
    fleet.record().finishing = 60 * SECOND;
    let first = fleet.replicas.remove("r0").unwrap();
    assert_eq!(first.shards.stop(SECOND).await, Stopped::Interrupted);
    let ended = fleet.replicas["r1"].node.stopped();
    fleet.replicas.clear();
    tokio::time::timeout(10 * SECOND, ended).await.expect("the node ends with its last handle");
    assert_eq!(fleet.stage.memory.candidates(&name_of("g/members")).await.unwrap(), []);
    assert_eq!(fleet.stage.holder("g/shard/0").await, None);
    let requests = first.faults.total();
    sleep(600 * SECOND).await;
    assert_eq!(first.faults.total(), requests, "I11");
}

#[tokio::test(start_paused = true)]
async fn a_replica_adds_no_idle_requests_for_the_shards_of_others() {
    let idle = async |replicas| {
        let fleet = Fleet::of(replicas, 20).await;
        let total = || fleet.replicas.values().map(|replica| replica.faults.total()).sum::<u64>();
        let before = total();
        sleep(60 * SECOND).await;
        total() - before
    };
    let (three, ten) = (idle(3).await, idle(10).await);
    // Three times in a ttl, it renews its leases, announces itself, and reads the roster: 54 requests.
    assert!(ten <= three + 7 * 80, "G15: {three} and {ten}");
}
