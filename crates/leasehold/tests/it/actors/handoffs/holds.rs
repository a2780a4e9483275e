//! The holds that work still needs during a stop.

use super::{
    super::stage::{MS, SECOND, Stage, leads, name_of, obeys},
    player::join,
};
use leasehold::{
    HoldError, Node, Stopped, Term,
    handoff::{Ending, Kept, To},
};
use leasehold_core::WorkEnd;
use std::future::pending;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

pub(super) async fn lock(node: &Node, term: &Term) -> Result<(), HoldError> {
    let lease = node.lease("index").and("log").for_term(term);
    lease.hold(|_| sleep(100 * MS)).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn holds_that_name_their_term_work_until_shortly_before_its_deadline() {
    let node = Stage::new().node("a").await;
    let for_worker = node.clone();
    let election = node.election("l").lead(move |term: Term| {
        let node = for_worker.clone();
        async move { while lock(&node, &term).await.is_ok() {} }
    });
    let _election = election.await.unwrap();
    sleep(SECOND).await;
    let begun = Instant::now();
    assert_eq!(node.shutdown(12 * SECOND).await, Stopped::Clean);
    assert!((9 * SECOND..9200 * MS).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_names_a_term_is_stopped_when_that_is_over() {
    let node = Stage::new().node("a").await;
    let for_work = node.clone();
    let outer = tokio::spawn(node.lease("outer").hold(async move |term| {
        tokio::spawn(for_work.semaphore("inner", 2).for_term(&term).hold(|_, inner| obeys(inner)));
        term.quiescing().await;
        sleep(2 * SECOND).await;
        assert!(for_work.store().inspect(&name_of("inner/place/0")).await.unwrap().claim().is_some());
    }));
    sleep(SECOND).await;
    let begun = Instant::now();
    assert_eq!(node.shutdown(60 * SECOND).await, Stopped::Clean);
    assert!(begun.elapsed() < 3 * SECOND, "{:?}", begun.elapsed());
    assert!(outer.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_resumed_keeps_its_holds_in_a_later_shutdown() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let for_worker = node.clone();
    let first = node.election("l").lead(move |_| {
        let hold = for_worker.lease("index").hold(obeys);
        async { hold.await.map(drop) }
    });
    let first = first.await.unwrap();
    leads(&first).await;
    let second = join(&stage.node("b").await, Some(2 * SECOND), MS).await;
    let (handover, ()) = tokio::join!(first.hand_off(To::Anyone, 20 * SECOND, "testing"), async {
        sleep(3 * SECOND).await;
        second.decline("not now");
    });
    assert_eq!(handover.unwrap().ending, Ending::Aborted(Kept::Withdrawn));
    second.accept();
    let begun = Instant::now();
    assert_eq!(node.shutdown(20 * SECOND).await, Stopped::Clean);
    assert_eq!(begun.elapsed().as_secs(), 2, "I31");
}

#[tokio::test(start_paused = true)]
async fn a_second_shutdown_neither_forgets_an_interruption_nor_lengthens_the_first() {
    let node = Stage::new().node("a").await;
    let deaf = node.election("deaf").lead(|_| pending::<()>()).await.unwrap();
    let for_worker = node.clone();
    let busy = node.election("busy").lead(move |term: Term| {
        let node = for_worker.clone();
        async move { while lock(&node, &term).await.is_ok() {} }
    });
    let _busy = busy.await.unwrap();
    sleep(SECOND).await;
    let begun = Instant::now();
    let results = tokio::join!(node.shutdown(12 * SECOND), async {
        assert_eq!(deaf.stop(SECOND).await, Stopped::Interrupted);
        node.shutdown(60 * SECOND).await
    });
    assert_eq!(results, (Stopped::Interrupted, Stopped::Interrupted));
    assert_eq!(begun.elapsed().as_secs(), 9);
}

#[tokio::test(start_paused = true)]
async fn a_running_hold_that_names_its_term_follows_a_shorter_second_shutdown() {
    let node = Stage::new().node("a").await;
    let for_worker = node.clone();
    let election = node.election("l").lead(move |term: Term| {
        let hold = for_worker.lease("index").for_term(&term).hold(obeys);
        let node = for_worker.clone();
        async move {
            let _ = hold.await;
            assert!(matches!(lock(&node, &term).await, Err(HoldError::Stopped { .. })));
        }
    });
    let _election = election.await.unwrap();
    sleep(SECOND).await;
    let begun = Instant::now();
    let (stopped, _) = tokio::join!(node.shutdown(600 * SECOND), async {
        sleep(SECOND).await;
        node.shutdown(12 * SECOND).await
    });
    assert_eq!(stopped, Stopped::Clean);
    assert_eq!(begun.elapsed().as_secs(), 10);
    let record = node.store().inspect(&name_of("l")).await.unwrap();
    assert_eq!(record.predecessor.ended().unwrap().work, WorkEnd::Finished);
}

#[tokio::test(start_paused = true)]
async fn a_hold_gets_no_more_time_than_its_worker_has() {
    let node = Stage::new().node("a").await;
    let (report, mut times) = mpsc::unbounded_channel();
    let for_worker = node.clone();
    let election = node.election("l").lead(move |_| {
        let report = report.clone();
        let hold = for_worker.lease("index").hold(async move |index| report.send(index.quiescing().await));
        async { hold.await.map(drop) }
    });
    let election = election.await.unwrap();
    sleep(SECOND).await;
    drop(election);
    sleep(SECOND).await;
    assert_eq!(node.shutdown(60 * SECOND).await, Stopped::Clean);
    assert_eq!(times.try_recv(), Ok(4 * SECOND), "a dropped election has 5 s");
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_begins_during_a_shutdown_is_asked_to_stop() {
    // The successor is ready after 4 s, holds are refused after 9 s, and work is dropped after 10 s.
    for (names_term, asked_after) in [(false, 4), (true, 9)] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let for_worker = node.clone();
        let first = node.election("l").lead(move |term: Term| {
            let node = for_worker.clone();
            async move {
                sleep(2 * SECOND).await;
                let lease = node.lease("index");
                let lease = if names_term { lease.for_term(&term) } else { lease };
                lease.hold(obeys).await.map(drop)
            }
        });
        let first = first.await.unwrap();
        leads(&first).await;
        let _second = join(&stage.node("b").await, Some(4 * SECOND), MS).await;
        let begun = Instant::now();
        assert_eq!(node.shutdown(12 * SECOND).await, Stopped::Clean);
        assert_eq!(begun.elapsed().as_secs(), asked_after);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_refuses_a_hold_that_names_a_term_which_is_over() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let held = node.lease("old").hold(async |term| Ok::<_, HoldError>(term));
    let old = held.await.unwrap().output;
    let _election = join(&node, Some(MS), 5 * SECOND).await;
    let (_, locked) = tokio::join!(node.shutdown(20 * SECOND), async {
        sleep(SECOND).await;
        lock(&node, &old).await
    });
    assert!(matches!(locked, Err(HoldError::Stopped { .. })), "{locked:?}");
    assert_eq!(stage.node("b").await.store().inspect(&name_of("index")).await.unwrap().counter, None);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_that_refuses_the_hold_of_a_drained_call_is_interrupted() {
    for is_taken in [false, true] {
        let stage = Stage::new();
        if is_taken {
            tokio::spawn(stage.node("b").await.lease("index").hold(obeys));
            sleep(SECOND).await;
        }
        let node = stage.node("a").await;
        let for_worker = node.clone();
        let election = node.election("l").lead(move |term: Term| {
            let node = for_worker.clone();
            leasehold::extension::set_serving(&term, true);
            async move { while node.lease("index").hold(|_| sleep(700 * MS)).await.is_ok() {} }
        });
        let _election = election.await.unwrap();
        sleep(SECOND).await;
        let begun = Instant::now();
        assert_eq!(node.shutdown(12 * SECOND).await, Stopped::Interrupted);
        assert_eq!(begun.elapsed().as_secs(), 9, "the worker has ended in time");
    }
}
