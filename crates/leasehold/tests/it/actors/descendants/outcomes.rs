//! What the log, the next term and a group learn when a root ends because of a child.

use super::plain::{Order, Plain};
use crate::actors::stage::{Lines, MS, SECOND, Stage, TTL, name_of, obeys};
use leasehold::{Stopped, Term, Tree, WorkEnd, store::LeaseStore};
use tokio::{sync::mpsc, time::sleep};

#[tokio::test(start_paused = true)]
async fn the_failure_of_a_grandchild_fails_the_tree_and_keeps_its_note() {
    let (lines, _capturing) = Lines::capture();
    let node = Stage::new().node("a").await;
    let (report, mut terms) = mpsc::unbounded_channel();
    let shards = node.shards("l", 1).keep_note_on_failure(true).lead_tree(move |_, term| {
        let plain = Plain::default();
        let _ = report.send((term, plain.clone()));
        Tree::new(plain, 2)
    });
    let _shards = shards.await.unwrap();
    let (first, plain) = terms.recv().await.unwrap();
    let [root, _, _] = plain.started().await;
    first.leave_note(*b"offset").unwrap();
    root.stop(None);

    let (_, plain) = terms.recv().await.unwrap();
    let [_, middle, leaf] = plain.started().await;
    leaf.cast(Order::Fail).unwrap();
    let (third, _) = terms.recv().await.unwrap();
    assert_eq!(third.predecessor().work(), WorkEnd::Failed);
    assert!(third.inherited().is_some());
    let warnings = lines.with("worker did not finish");
    assert!(warnings[0].contains(&format!("child {} ", middle.get_id())), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_root_that_is_asked_to_stop_may_end_with_its_child() {
    for (order, end) in [(None, WorkEnd::Finished), (Some(|| Order::Fail), WorkEnd::Failed)] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let tree = move |_| {
            Tree::new(Plain::default(), 1).stop_with(move |root| match order {
                Some(order) => root.get_children()[0].send_message(order()).unwrap(),
                None => root.stop_children(None),
            })
        };
        let election = node.election("l").lead_tree(tree).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(election.stop(TTL).await, Stopped::Clean);
        assert_eq!(stage.memory.inspect(&name_of("l")).await.unwrap().predecessor.work(), end);
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_with_an_unknown_outcome_does_not_count_as_an_expiry() {
    let (lines, _capturing) = Lines::capture();
    let stage = Stage::new();
    let work = async |_, term: Term| {
        if term.replica().as_str() == "a" {
            sleep(500 * MS).await;
            term.work_ended(WorkEnd::Unknown);
        } else {
            obeys(term).await;
        }
    };
    let _a = stage.node("a").await.shards("l", 2).lead(work).await.unwrap();
    let _b = stage.node("b").await.shards("l", 2).lead(work).await.unwrap();
    sleep(300 * SECOND).await;
    assert_eq!(lines.with("keep expiring"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_tree_has_not_finished_if_a_grandchild_fails_in_its_stop() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let tree = |_| {
        Tree::new(Plain::default(), 2)
            .stop_with(|root| root.get_children()[0].get_children()[0].send_message(Order::Fail).unwrap())
    };
    let election = node.election("l").lead_tree(tree).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(election.stop(TTL).await, Stopped::Clean);
    assert_eq!(stage.memory.inspect(&name_of("l")).await.unwrap().predecessor.work(), WorkEnd::Unknown);
}
