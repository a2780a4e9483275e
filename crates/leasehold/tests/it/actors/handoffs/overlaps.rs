//! Stops that overlap: those of two replicas, and a shutdown with the drop of a handle.

use super::player::{join, player};
use crate::actors::stage::{MS, SECOND, Stage};
use futures_util::future::join_all;
use leasehold::{Node, Stopped, Term};
use tokio::time::{Instant, sleep, timeout};

async fn flush_slowly(term: Term) {
    term.quiescing().await;
    sleep(8 * SECOND).await;
}

/// Begins the shutdowns 200 ms apart. All must end with the first flush.
async fn shut_down(nodes: &[&Node]) {
    let begun = Instant::now();
    let stops = nodes.iter().zip(0u32..).map(async |(node, place)| {
        sleep(place * 200 * MS).await;
        assert_eq!(node.shutdown(20 * SECOND).await, Stopped::Clean);
    });
    join_all(stops).await;
    assert!(begun.elapsed() < 9 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_stops_does_not_take_over_without_a_warm_up() {
    let stage = Stage::new();
    let mut nodes = Vec::new();
    let mut handles = Vec::new();
    for id in ["a", "b", "c"] {
        let node = stage.node(id).await;
        let election = node.election("l").lead(flush_slowly).await.unwrap();
        handles.push((election, node.shards("g", 6).lead(|_, term| flush_slowly(term)).await.unwrap()));
        nodes.push(node);
        sleep(10 * MS).await;
    }
    sleep(40 * SECOND).await;
    shut_down(&[&nodes[0], &nodes[1]]).await;
    sleep(SECOND).await;
    let (election, group) = &handles[2];
    assert!(election.leading().is_some());
    assert_eq!(group.leading().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_warm_successor_that_stops_does_not_take_over_if_nobody_could_follow_it() {
    let stage = Stage::new();
    let players = [player(&stage, "a").await, player(&stage, "b").await, player(&stage, "c").await];
    let mut elections = Vec::new();
    for player in &players {
        elections.push(join(&player.node, Some(MS), 8 * SECOND).await);
    }
    shut_down(&players.each_ref().map(|player| &player.node)).await;
    assert_eq!(players[1].log.count("acquired"), 0);
}

#[tokio::test(start_paused = true)]
async fn dropped_handles_do_not_shorten_a_shutdown() {
    let node = Stage::new().node("a").await;
    let election = node.election("l").lead(flush_slowly).await.unwrap();
    let group = node.shards("g", 2).lead(|_, term| flush_slowly(term)).await.unwrap();
    sleep(10 * SECOND).await;
    let (stopped, ()) = tokio::join!(biased; node.shutdown(20 * SECOND), async { drop((election, group)) });
    assert_eq!(stopped, Stopped::Clean);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_node_does_not_shorten_its_shutdown() {
    let node = Stage::new().node("a").await;
    let election = node.election("l").lead(flush_slowly).await.unwrap();
    sleep(SECOND).await;
    let begun = Instant::now();
    let stopped = node.stopped();
    timeout(100 * MS, node.shutdown(20 * SECOND)).await.unwrap_err();
    drop((election, node));
    stopped.await;
    assert_eq!(begun.elapsed().as_secs(), 8);
}
