//! Shards that warm up nowhere are no evidence against a member, and a quarantine for warm-ups does not skew a deploy.

use super::fleet::{Fleet, SETTLED};
use crate::actors::stage::SECOND;
use leasehold::{BoxError, LeaseName, store::Roster};
use tokio::time::sleep;

/// Returns how many shards a new member gets of its eight, if so many of them fail at once, and whether it is in quarantine.
async fn join_beside_bad_shards(count: usize) -> (usize, bool) {
    let mut healthy = Fleet::of(1, 16).await;
    healthy.join("new").await;
    sleep(SETTLED).await;
    let bad = healthy.replicas["new"].shards.leading()[..count].to_vec();
    healthy.kill(&["r0", "new"], false).await;

    let warm_up = move |shard: u32| {
        let is_bad = bad.contains(&shard);
        async move {
            if is_bad {
                return Err::<_, BoxError>("no such tenant".into());
            }
            sleep(2 * SECOND).await;
            Ok(shard)
        }
    };
    let mut fleet = Fleet::of(1, 16).await;
    fleet.join_with("new", |group| group.warm_up(warm_up)).await;
    sleep(2 * SETTLED).await;
    let members = fleet.stage.memory.candidates(&LeaseName::new("g/members").unwrap()).await.unwrap();
    (fleet.replicas["new"].shards.leading().len(), members.iter().any(|member| member.priority == -1))
}

#[tokio::test(start_paused = true)]
async fn shards_that_fail_quickly_do_not_keep_the_others_from_a_new_member() {
    assert_eq!(join_beside_bad_shards(3).await, (8, false));
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_warm_ups_all_fail_is_in_quarantine() {
    assert_eq!(join_beside_bad_shards(8).await, (0, true));
}

#[tokio::test(start_paused = true)]
async fn shards_do_not_gather_on_one_member_in_a_deploy_where_all_warm_ups_fail() {
    let fail = |_| async { Err::<u32, BoxError>("no route".into()) };
    // With the longer pause, moves for balance fail before each departure.
    for pause in [3 * SECOND, SETTLED] {
        let mut fleet = Fleet::new(24);
        for old in 0..4 {
            fleet.join_with(&format!("r{old}"), |group| group.warm_up(fail)).await;
        }
        sleep(40 * SECOND).await;
        for step in 0..4 {
            fleet.join_with(&format!("n{step}"), |group| group.warm_up(fail)).await;
            sleep(pause).await;
            let _ = fleet.exit(&format!("r{step}")).await;
            fleet.until_led().await;
            let loads = fleet.loads();
            // Cold shards go to whichever candidate is first, so the spread varies.
            assert!(loads.iter().all(|load| *load <= 15), "{loads:?} with pauses of {pause:?}");
            sleep(15 * SECOND).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_deploy_ends_balanced_if_only_departures_have_time_for_the_warm_ups() {
    for (warming, shutdown) in [(20, 120), (40, 240)] {
        let mut fleet = Fleet::of(3, 12).await;
        fleet.record().warming = warming * SECOND;
        for step in 0..3 {
            fleet.join(&format!("n{step}")).await;
            sleep(50 * SECOND).await;
            let old = fleet.replicas.remove(&format!("r{step}")).unwrap();
            let _ = old.node.shutdown(shutdown * SECOND).await;
            sleep(10 * SECOND).await;
        }
        assert_eq!(fleet.loads(), [4, 4, 4], "with warm-ups of {warming} s");
        assert!(fleet.take_terms().iter().all(|term| term.is_handed_over));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_with_the_weight_0_drains_beside_one_that_cannot_warm_up() {
    let mut fleet = Fleet::of(2, 12).await;
    fleet
        .join_with("bad", |group| group.warm_up(|_| async { Err::<u32, BoxError>("no route".into()) }))
        .await;
    fleet.replicas["r0"].shards.set_weight(0);
    sleep(2 * SETTLED).await;
    assert_eq!(fleet.loads(), [0, 0, 12]);
}
