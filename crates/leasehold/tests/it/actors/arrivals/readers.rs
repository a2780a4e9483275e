//! The join of a node outlives the reader that has begun it.

use super::{Limit, arrive, start_nodes};
use crate::actors::{
    metered::Metered,
    sharing::start,
    stage::{MS, SECOND, Stage, TTL},
};
use leasehold::{Node, Stopped};
use leasehold_core::Verb;
use leasehold_testkit::Fault;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn readers_with_a_limit_are_served_again_after_a_writer_that_has_outlasted_it() {
    for limit in [Limit::Cancel(SECOND), Limit::Wait(2 * SECOND)] {
        for ttls in [1, 2] {
            let stage = Stage::new();
            let nodes = start_nodes(&stage, &Metered::new(&stage).distant(60 * MS), 1).await;
            let _writer = start(stage.sound("w").await.lease("l"), 3_500 * MS).await;
            let mut number = 0;
            let read = |node: &Node| {
                number += 1;
                limit.hold(node.lease("l").shared().ttl(TTL + number % ttls * SECOND), 10 * MS)
            };
            let reads = arrive(&nodes, 100, 6 * SECOND, read).await;
            let failed = reads[270..].iter().filter(|read| read.is_none()).count();
            assert_eq!(failed, 0, "I20: {limit:?}, {ttls} ttls");
            assert_eq!(nodes[0].shutdown(SECOND).await, Stopped::Clean);
            assert_eq!(stage.holder("l").await, None, "I7");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn an_outage_leaves_no_backlog_of_joins_to_undo() {
    let stage = Stage::new();
    let nodes = [stage.node("a").await];
    stage.faults.everything(&Fault::LoseReply);
    let read = |node: &Node| Limit::Cancel(SECOND).hold(node.lease("l").shared(), 10 * MS);
    let outage = async {
        sleep(7 * SECOND).await;
        stage.faults.everything(&Fault::Late(20 * MS));
        stage.faults.count(Verb::Inspect)
    };
    let (reads, searches) = tokio::join!(arrive(&nodes, 50, 9 * SECOND, read), outage);
    assert!(searches < 20, "{searches} searches");
    assert!(reads[360..].iter().all(Option::is_some), "I20");
    assert_eq!(stage.holder("l").await, None, "I7");
}

#[tokio::test(start_paused = true)]
async fn a_reader_behind_a_writer_does_not_inherit_a_join() {
    let stage = Stage::new();
    let _sharer = start(stage.sound("b").await.lease("l").shared(), TTL).await;
    let node = stage.node("a").await;
    stage.faults.next(Verb::Acquire, [Fault::Slow(4 * SECOND)]);
    let leaving = start(node.lease("l").shared(), MS).await;
    let writer = start(stage.sound("w").await.lease("l"), MS).await;
    let reader = start(node.lease("l").shared(), MS).await;
    leaving.abort();
    assert!(writer.await.unwrap().0 < reader.await.unwrap().0);
}

#[tokio::test(start_paused = true)]
async fn a_join_that_hangs_is_inherited_only_for_the_time_of_an_answer() {
    let stage = Stage::new();
    let nodes = [stage.node("a").await];
    stage.faults.next(Verb::Acquire, [Fault::Hang]);
    let read = |node: &Node| Limit::Cancel(SECOND).hold(node.lease("l").shared(), 10 * MS);
    let reads = arrive(&nodes, 20, 6 * SECOND, read).await;
    assert!(reads[60..].iter().all(Option::is_some), "I20");
}
