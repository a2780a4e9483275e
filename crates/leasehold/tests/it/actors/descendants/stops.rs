//! The stop of a tree: how long it waits for whom, what it allows meanwhile, and what it costs.

use super::{
    ENTRIES, Entry, LONG, Scene,
    entry::elect,
    plain::{Order, Plain, drain_for},
};
use crate::actors::stage::{Lines, MS, SECOND, Stage, TTL};
use leasehold::{Stopped, Tree};
use std::time::Duration;
use tokio::{
    runtime::Handle,
    sync::mpsc,
    time::{Instant, sleep},
};

#[tokio::test(start_paused = true)]
async fn the_time_of_a_descendant_counts_from_when_it_began_to_stop() {
    for entry in ENTRIES {
        for awaits_children in [false, true] {
            // A worker has 18 s, and the leaf is seen within a second.
            for (hangs_for, waits) in [(20, 0..=0), (10, 8..=9)] {
                let scene = Scene::new(entry, Plain { awaits_children, ..Plain::default() }).await;
                drain_for(&scene.leaf, LONG);
                sleep(hangs_for * SECOND).await;
                let begun = Instant::now();
                assert_eq!(scene.node.shutdown(20 * SECOND).await, Stopped::Interrupted, "{entry:?}");
                assert!(waits.contains(&begun.elapsed().as_secs()), "{entry:?}: {:?}", begun.elapsed());
                scene.assert_silent_since(scene.worker_end().0, entry).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_descendant_that_is_overdue_does_not_cut_the_flush_of_another() {
    let scene = Scene::new(Entry::Tree, Plain::default()).await;
    let stuck = ractor::call!(scene.root, Order::Spawn).unwrap();
    stuck.cast(Order::Hang).unwrap();
    drain_for(&stuck, Duration::ZERO);
    sleep(3 * TTL).await;
    drain_for(&scene.leaf, 3 * SECOND);
    let begun = Instant::now();
    assert_eq!(scene.node.shutdown(20 * SECOND).await, Stopped::Interrupted);
    assert_eq!(begun.elapsed().as_secs(), 3);
    assert_eq!(scene.plain.writes().len(), 30);
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_runs_out_of_time_names_the_leaves_that_still_run() {
    for levels in [1, 2] {
        let (lines, _capturing) = Lines::capture();
        let node = Stage::new().node("a").await;
        let plain = Plain { awaits_children: true, ..Plain::default() };
        let _election = elect(&node, &plain, levels).await;
        let [root] = plain.started().await;
        let listener = plain.journal.borrow().actors[usize::from(levels)].clone();
        listener.cast(Order::Hang).unwrap();
        ractor::call!(root, Order::Spawn).unwrap();
        sleep(MS).await;
        assert_eq!(node.shutdown(TTL).await, Stopped::Interrupted);
        assert_eq!(lines.with(&format!("count=1 leaves=[\"{}\"]", listener.get_id())).len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_descendant_that_drains_can_make_blocking_calls() {
    let node = Stage::new().node("a").await;
    let plain = Plain::default();
    let root = plain.clone();
    let (report, mut terms) = mpsc::unbounded_channel();
    let election = node.election("l").lead_tree(move |term| {
        let _ = report.send(term);
        Tree::new(root.clone(), 1)
    });
    let _election = election.await.unwrap();
    let term = terms.recv().await.unwrap();
    let [_, writer] = plain.started().await;
    for _ in 0..10 {
        writer.cast(Order::WriteBlocking(term.clone())).unwrap();
    }
    drain_for(&writer, Duration::ZERO);
    assert_eq!(node.shutdown(TTL).await, Stopped::Clean);
    assert_eq!(plain.writes().len(), 10);
    assert!(term.spawn_blocking(drop).await.is_err(), "I6");
}

/// The runtime parks once for each moment at which trees are walked.
#[tokio::test(start_paused = true)]
async fn many_small_trees_are_walked_no_more_often_than_one_of_their_total_size() {
    let mut parks = Vec::new();
    for trees in [1, 10] {
        let node = Stage::new().node("a").await;
        let mut elections = Vec::new();
        for number in 0..trees {
            let plain = Plain::default();
            let root = plain.clone();
            let election = node.election(format!("l{number}")).lead_tree(move |_| Tree::new(root.clone(), 0));
            elections.push(election.await.unwrap());
            let [root] = plain.started().await;
            root.cast(Order::SetFlush(2 * SECOND)).unwrap();
            for _ in 0..2000 / trees {
                ractor::call!(root, Order::Spawn).unwrap();
            }
        }
        sleep(2 * SECOND).await;
        let metrics = Handle::current().metrics();
        let before = metrics.worker_park_count(0);
        assert_eq!(node.shutdown(TTL).await, Stopped::Clean);
        parks.push(metrics.worker_park_count(0) - before);
    }
    assert!(parks[1] < 2 * parks[0], "{parks:?}");
}

#[tokio::test(start_paused = true)]
async fn an_idle_tree_does_not_let_the_writer_of_another_escape() {
    let node = Stage::new().node("a").await;
    let idle = Plain::default();
    let tree = idle.clone();
    let _large = node.election("large").lead_tree(move |_| Tree::new(tree.clone(), 0)).await.unwrap();
    let [idle_root] = idle.started().await;
    for _ in 0..1000 {
        ractor::call!(idle_root, Order::Spawn).unwrap();
    }
    let plain = Plain::default();
    let small = elect(&node, &plain, 1).await;
    let [root, middle] = plain.started().await;
    root.cast(Order::SetFlush(SECOND)).unwrap();
    sleep(3 * SECOND).await;
    let (stopped, writer) = tokio::join!(small.stop(20 * SECOND), async {
        sleep(5 * MS).await;
        let writer = ractor::call!(middle, Order::Spawn).unwrap();
        sleep(25 * MS).await;
        drain_for(&writer, 5 * SECOND);
        middle.stop(None);
        writer
    });
    assert_eq!(stopped, Stopped::Clean);
    assert_eq!(writer.get_status(), ractor::ActorStatus::Stopped, "I6");
}

#[tokio::test(start_paused = true)]
async fn a_slow_warm_up_does_not_cut_a_drain_that_fits() {
    let scene = Scene::new(Entry::Tree, Plain::default()).await;
    let successor = scene.stage.node("b").await.election("l").warm_up(|| sleep(8 * SECOND));
    let _successor = successor.lead(|_| sleep(LONG)).await.unwrap();
    sleep(2 * SECOND).await;
    drain_for(&scene.leaf, 16 * SECOND);
    assert_eq!(scene.node.shutdown(20 * SECOND).await, Stopped::Clean);
}
