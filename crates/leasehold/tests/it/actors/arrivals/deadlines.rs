//! How long a call and the end of a hold take if the store is silent or slow.

use super::{Limit, arrive, start_nodes};
use crate::actors::{
    metered::Metered,
    sharing::start,
    stage::{MS, SECOND, Stage, TTL},
};
use futures_util::future::join_all;
use leasehold::{Node, Release};
use leasehold_testkit::Fault;
use std::time::Duration;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn on_a_silent_store_a_call_ends_with_its_wait_or_the_time_for_one_answer() {
    for wait in [Duration::ZERO, 100 * MS, 1_900 * MS, 3 * SECOND] {
        let stage = Stage::new();
        let nodes = [stage.node("a").await];
        stage.faults.everything(&Fault::Hang);
        let mut number = 0;
        let call = |node: &Node| {
            number += 1;
            let lease = match number % 3 {
                0 if !wait.is_zero() => node.lease("exclusive"),
                1 => node.lease("first").shared().and("second"),
                _ => node.lease("shared").shared(),
            };
            async move {
                let begun = Instant::now();
                assert_eq!(Limit::Wait(wait).hold(lease, MS).await, None);
                begun.elapsed()
            }
        };
        let longest = arrive(&nodes, 5, 12 * SECOND, call).await.into_iter().max().unwrap();
        assert!(longest <= wait.max(2 * SECOND) + 2 * MS, "{longest:?} for a wait of {wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn on_a_slow_store_the_shortest_waits_of_readers_succeed() {
    for wait in [Duration::ZERO, MS, SECOND] {
        for latency in [500 * MS, 1_600 * MS] {
            let stage = Stage::new();
            let nodes = [stage.node("a").await];
            stage.faults.everything(&Fault::Late(latency));
            let read = |node: &Node| Limit::Wait(wait).hold(node.lease("l").shared(), SECOND);
            let reads = arrive(&nodes, 3, TTL, read).await;
            assert!(reads.iter().all(Option::is_some), "I19: {wait:?}, {latency:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn forty_distant_nodes_that_try_together_all_join() {
    let stage = Stage::new();
    let nodes = start_nodes(&stage, &Metered::new(&stage).distant(60 * MS), 40).await;
    let read = |node: &Node| Limit::Wait(Duration::ZERO).hold(node.lease("l").shared(), SECOND);
    let reads = join_all(nodes.iter().map(read)).await;
    assert_eq!(reads.iter().flatten().count(), 40, "I19");
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_releases_nothing_waits_a_second_for_a_silent_store() {
    for other_works in [TTL, 2_500 * MS] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let _other = start(node.lease("l").shared(), other_works).await;
        let read = node.lease("l").shared().hold_scoped(async |_| {
            sleep(SECOND).await;
            stage.faults.everything(&Fault::Hang);
            Ok::<_, ()>(Instant::now())
        });
        let read = read.await.unwrap();
        assert_eq!(read.output.unwrap().elapsed(), SECOND);
        assert!(matches!(read.release, Some(Release::Unknown(_))));
    }
}
