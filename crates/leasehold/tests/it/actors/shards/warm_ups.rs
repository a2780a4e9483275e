//! Shards that warm up nowhere are no evidence against a member.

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
    assert_eq!(join_beside_bad_shards(3).await, (5, false));
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_warm_ups_all_fail_is_in_quarantine() {
    assert_eq!(join_beside_bad_shards(8).await, (0, true));
}
