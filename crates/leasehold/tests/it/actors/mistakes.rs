//! Usual mistakes explain themselves, and what is no mistake logs no warning.

use super::stage::{Lines, MS, SECOND, Stage, obeys};
use leasehold::{BoxError, Node, schedule::AtMostOnce};
use std::{any::Any, future::pending};
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn an_error_that_main_returns_prints_its_message() {
    let node = Stage::new().node("a").await;
    let ended = node.lease("l").hold(async |term| Ok::<_, BoxError>(term)).await.unwrap().output;
    let errors: [BoxError; 6] = [
        node.lease("l").hold(async |_| Err::<(), _>("the disk is full")).await.unwrap_err().into(),
        node.election("l").ttl(SECOND).grace(SECOND).lead(obeys).await.unwrap_err().into(),
        node.shards("g", 0).lead(|_, term| obeys(term)).await.unwrap_err().into(),
        Node::connect("nowhere:").await.unwrap_err().into(),
        leasehold::connect("nowhere:").await.unwrap_err().into(),
        ended.check().unwrap_err().into(),
    ];
    for error in errors {
        assert_eq!(format!("{error:?}"), error.to_string());
    }
}

async fn handles(node: &Node) -> impl Any {
    let schedule = node.schedule("s", AtMostOnce).every(60 * SECOND);
    (
        node.election("l").lead(obeys).await.unwrap(),
        node.election("m").campaign().await.unwrap(),
        node.shards("g", 2).lead(|_, term| obeys(term)).await.unwrap(),
        schedule.run(|_| async { Ok::<_, BoxError>(()) }).await.unwrap(),
    )
}

#[tokio::test(start_paused = true)]
async fn only_a_handle_that_is_dropped_at_once_warns() {
    let (lines, _capture) = Lines::capture();
    let node = Stage::new().node("a").await;
    let _ = node.election("l").lead(obeys).await.unwrap().stop(SECOND).await;
    let kept = handles(&node).await;
    sleep(SECOND).await;
    drop(kept);
    sleep(10 * SECOND).await;
    assert_eq!(lines.with("right after its start"), [""; 0]);

    let _ = node.election("l").lead(obeys).await.unwrap();
    let _ = node.election("m").campaign().await.unwrap();
    let _ = node.shards("g", 2).lead(|_, term| obeys(term)).await.unwrap();
    let schedule = node.schedule("s", AtMostOnce).every(60 * SECOND);
    let _ = schedule.run(|_| async { Ok::<_, BoxError>(()) }).await.unwrap();
    sleep(10 * SECOND).await;
    assert_eq!(lines.with("right after its start").len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_its_caller_gives_up_logs_no_warning_but_one_that_is_cut_off_does() {
    let (lines, _capture) = Lines::capture();
    let node = Stage::new().node("a").await;
    let busy = node.lease("z").acquire().await.unwrap();
    let lease = || node.lease("l");
    let leases = || [lease(), lease().shared(), lease().and("m"), lease().and("z")];
    for lease in leases() {
        timeout(100 * MS, lease.hold(|_| pending::<()>())).await.unwrap_err();
    }
    for lease in leases() {
        timeout(100 * MS, lease.hold_scoped(|_| pending::<Result<(), ()>>())).await.unwrap_err();
    }
    assert!(lease().and("z").wait(SECOND).hold(obeys).await.unwrap_err().is_busy());
    drop(busy);
    tokio::spawn(lease().hold(|_| pending::<()>()));
    sleep(10 * SECOND).await;
    assert_eq!(lines.with("WARN"), [""; 0]);
    let _ = node.shutdown(SECOND).await;
    assert_eq!(lines.with("worker did not finish").len(), 1);
}
