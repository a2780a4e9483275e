//! How long a call and the end of a hold take if the store is silent or slow.

use super::{Limit, arrive, start_nodes};
use crate::actors::{
    metered::Metered,
    sharing::start,
    stage::{MS, SECOND, Stage, TTL, name_of},
};
use futures_util::{FutureExt, future::join_all};
use leasehold::{Node, Release, store::Verb};
use leasehold_core::{Candidacy, Roster};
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
    for (latency, wait) in [(60 * MS, Duration::ZERO), (200 * MS, Duration::ZERO), (120 * MS, SECOND)] {
        let stage = Stage::new();
        let nodes =
            start_nodes(&stage, &Metered::new(&stage).distant(latency).with_time_limit(TTL), 40).await;
        let read = |node: &Node| Limit::Wait(wait).hold(node.lease("l").shared(), SECOND);
        // The second caller of a node waits for the join of the first.
        let reads = join_all(nodes.iter().chain(&nodes).map(read)).await;
        assert_eq!(reads.iter().flatten().count(), 80, "I19: {latency:?}, {wait:?}");
    }
}

/// A server has 5 s for an answer. Callers that stayed for so long would load it long after the peak.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn in_a_lasting_overload_a_caller_leaves_at_the_end_of_its_wait() {
    let stage = Stage::new();
    let nodes = start_nodes(&stage, &Metered::new(&stage).with_cost_and_limit(10 * MS, TTL), 1).await;
    let mut number = 0;
    let call = |node: &Node| {
        number += 1;
        let hold = Limit::Wait(2 * SECOND).hold(node.lease(format!("order/{number}")), MS);
        let begun = Instant::now();
        hold.map(move |_| begun.elapsed())
    };
    let calls = arrive(&nodes, 200, 12 * SECOND, call).await;
    let longest = calls.iter().rev().take(600).max().unwrap();
    assert!(*longest < 3 * SECOND, "{longest:?}");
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

#[tokio::test(start_paused = true)]
async fn a_contended_join_outlives_readers_that_keep_leaving() {
    let stage = Stage::new();
    let nodes = [stage.node("a").await];
    stage.memory.announce(&Candidacy::lull(&name_of("l")), 60 * SECOND).await.unwrap();
    stage.faults.always(Verb::Candidates, Fault::Late(120 * MS));
    stage.faults.always(Verb::Acquire, Fault::Slow(3 * SECOND));
    let read = |node: &Node| Limit::Cancel(SECOND).hold(node.lease("l").shared(), 10 * MS);
    let reads = arrive(&nodes, 50, 12 * SECOND, read).await;
    assert!(reads.iter().flatten().count() >= 40, "I19");
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_ends_during_its_own_join_still_joins() {
    for wait in [3 * SECOND, 5 * SECOND] {
        let stage = Stage::new();
        let _other = start(stage.sound("b").await.lease("l").shared(), 3 * TTL).await;
        let node = stage.node("a").await;
        stage.faults.everything(&Fault::Late(1_600 * MS));
        assert!(Limit::Wait(wait).hold(node.lease("l").shared(), MS).await.is_some(), "{wait:?}");
    }
}
