//! Waits and queues at their limits: of time, of size, and beside a slow store.

use super::{
    sharing::{start, term_of},
    stage::{MS, SECOND, Stage, TRUST, TTL, assert_at, name_of},
};
use futures_util::FutureExt;
use leasehold::Release;
use leasehold_core::{Roster, StoreErrorKind, Verb};
use leasehold_testkit::Fault;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn trust_counts_from_the_sending_of_the_granted_request() {
    let stage = Stage::new();
    stage.faults.next(Verb::Acquire, [Fault::Late(2 * SECOND)]);
    let held =
        stage.node("a").await.lease("l").hold(async |term| term.check().map(|_| term.remaining())).await;
    assert!(held.unwrap().output <= TRUST - 2 * SECOND, "I4");
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_ends_in_time_once_the_store_has_failed() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    stage.faults.next(Verb::Acquire, [Fault::LoseRequest, Fault::Hang]);
    let begun = Instant::now();
    assert!(term_of(node.lease("l").wait(500 * MS)).await.is_err());
    assert_at(Instant::now(), begun + 500 * MS);
}

#[tokio::test(start_paused = true)]
async fn the_shortest_wait_finds_the_last_place_of_a_semaphore() {
    let stage = Stage::new();
    let other = stage.sound("b").await;
    for place in 0..4 {
        drop(start(other.lease(format!("s/place/{place}")), TTL).await);
    }
    let node = stage.node("a").await;
    stage.faults.everything(&Fault::Late(10 * MS));
    let held = node.semaphore("s", 5).wait(MS).hold_scoped(async |place, _| Ok::<_, ()>(place)).await;
    assert_eq!(held.unwrap().output, Ok(4));
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_is_in_use_outlasts_any_number_of_other_names() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let _holder = start(node.lease("l"), TTL).await;
    for name in 0..1_100 {
        assert!(term_of(node.lease(name.to_string())).now_or_never().is_none());
    }
    sleep(SECOND).await;
    let requests = stage.faults.count(Verb::Acquire);
    let _next = start(node.lease("l"), SECOND).await;
    assert_eq!(stage.faults.count(Verb::Acquire), requests, "the queue knows that its lease is held");
}

#[tokio::test(start_paused = true)]
async fn a_node_has_one_extension_and_takes_it_along() {
    let stage = Stage::new();
    let hasty = stage.sound("b").await;
    let node = stage.node("a").await;
    let holder = start(hasty.lease("l"), 3 * SECOND).await;
    let waiter = start(node.lease("l"), SECOND).await;
    stage.faults.always(Verb::Acquire, Fault::Hang);
    holder.await.unwrap();
    for _ in 0..30 {
        assert!(hasty.lease("l").try_once().hold(|_| sleep(100 * MS)).await.is_ok());
    }
    assert_eq!(stage.memory.candidates(&name_of("l")).await.unwrap().len(), 2);
    waiter.abort();
    sleep(SECOND).await;
    assert_eq!(stage.memory.candidates(&name_of("l")).await.unwrap(), [], "I11");
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_one_name_does_not_prolong_the_wait_for_another() {
    let stage = Stage::new();
    let _holder = start(stage.node("b").await.lease("y"), 9 * TTL).await;
    let begun = Instant::now();
    let hold = tokio::spawn(term_of(stage.node("a").await.lease("x").and("y").wait(TTL)));
    sleep(5 * SECOND).await;
    stage.force("x").await;
    assert!(hold.await.unwrap().is_err());
    assert_at(Instant::now(), begun + TTL);
}

#[tokio::test(start_paused = true)]
async fn the_failed_release_of_any_name_is_reported() {
    for [first, second] in [["x", "y"], ["y", "x"]] {
        let stage = Stage::new();
        stage.faults.next(Verb::Release, [Fault::Error(StoreErrorKind::Full)]);
        let held = stage.node("a").await.lease(first).and(second).hold(async |_| ()).await;
        assert!(matches!(held.unwrap().release, Some(Release::Refused(_))));
    }
}
