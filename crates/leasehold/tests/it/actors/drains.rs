//! A shutdown beside a server that still answers its open requests.

use super::stage::{MS, SECOND, Stage, assert_at, leads, obeys};
use futures_util::future::join_all;
use leasehold::{HoldError, Lease, Stopped, extension::shutdown_beside};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const WITHIN: Duration = Duration::from_secs(20);

async fn request(lease: Lease) -> Result<(), HoldError> {
    lease.hold(|_| sleep(500 * MS)).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn queued_and_late_requests_get_their_locks_while_elections_hand_over() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let election = node.election("leader").lead(obeys).await.unwrap();
    leads(&election).await;
    let leases = [node.lease("l"), node.lease("l"), node.lease("l").shared(), node.lease("l").and("a")];
    let queued = leases.map(|lease| tokio::spawn(request(lease)));
    sleep(100 * MS).await;
    let begun = Instant::now();
    let server = async {
        for answer in join_all(queued).await {
            answer.unwrap().unwrap();
        }
        assert_eq!(stage.holder("leader").await, None);
        sleep(3 * SECOND).await;
        request(node.lease("late")).await.unwrap();
    };
    assert_eq!(shutdown_beside(&node, WITHIN, server).await, Stopped::Clean);
    assert!(begun.elapsed() < 6 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn running_work_is_asked_to_stop_at_once_and_later_work_after_the_drain() {
    let node = Stage::new().node("a").await;
    let early = tokio::spawn(node.lease("l").hold(obeys));
    let late = tokio::spawn(node.lease("l").hold(obeys));
    sleep(SECOND).await;
    let begun = Instant::now();
    let server = async {
        drop(early.await.unwrap().unwrap());
        sleep(SECOND).await;
        assert!(!late.is_finished());
    };
    assert_eq!(shutdown_beside(&node, WITHIN, server).await, Stopped::Clean);
    assert_at(Instant::now(), begun + SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_does_not_end_is_refused_in_time_for_a_clean_stop() {
    let node = Stage::new().node("a").await;
    let begun = Instant::now();
    let server = async {
        while request(node.lease("l")).await.is_ok() {}
        assert_eq!(begun.elapsed().as_secs(), 16);
        node.stopped().await;
    };
    assert_eq!(shutdown_beside(&node, WITHIN, server).await, Stopped::Clean);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_shuts_the_node_down_does_not_wait_for_itself() {
    let node = Stage::new().node("a").await;
    let begun = Instant::now();
    let server = async { assert_eq!(node.shutdown(WITHIN).await, Stopped::Clean) };
    assert_eq!(shutdown_beside(&node, WITHIN, server).await, Stopped::Clean);
    assert_at(Instant::now(), begun);
}
