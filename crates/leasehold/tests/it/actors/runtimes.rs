//! Runtimes that are blocked, separate or gone, and clocks that jump.

use super::{
    stage::{DropLog, MS, SECOND, Stage, TTL, until},
    threads::{Gate, OtherRuntime, frozen},
};
use leasehold::{
    Finished, HoldError, Lost, MemoryStore, Node, Stopped, Term,
    observe::Happening,
    store::{LostCause, ManualClock, Moment},
};
use leasehold_testkit::steps::{self, eventually, within};
use std::{future::pending, sync::Arc};
use tokio::{sync::mpsc, time::sleep};

/// Why a hold was lost whose work ended with a check of its term.
fn cause_of_loss(held: Result<Finished<()>, HoldError>) -> LostCause {
    match held {
        Err(HoldError::Failed { held, error, .. }) => {
            let Some(Lost { cause, .. }) = error.downcast_ref() else { panic!("{error}") };
            assert_eq!(held.lost.as_ref(), Some(cause));
            cause.clone()
        }
        Err(HoldError::Lost(lost)) => lost.cause,
        other => panic!("the lease was to be lost: {other:?}"),
    }
}

/// B05: if work and renewals share one thread, nothing runs while the work blocks. Only the clock moves.
#[tokio::test]
async fn a_blocked_runtime_loses_its_lease_and_its_first_check_says_so() {
    let other = OtherRuntime::new(1);
    for runtime in [&tokio::runtime::Handle::current(), &other] {
        let held = runtime.spawn(async {
            let clock = Arc::new(ManualClock::default());
            let node = Node::builder(Arc::new(MemoryStore::new(clock.clone()))).clock(clock.clone());
            let lease = node.start().await.unwrap().lease("l").ttl(steps::TTL);
            let work = move |term: Term| async move {
                clock.advance(3 * steps::TTL);
                term.check().map(drop)
            };
            lease.hold(work).await
        });
        assert_eq!(cause_of_loss(within(held).await.unwrap()), LostCause::Expired);
    }
}

/// B05: the lease could be renewed for ever, but is lost in bounded time. That is reported while the work still blocks.
#[tokio::test(start_paused = true)]
async fn with_separate_renewals_a_blocked_worker_loses_its_lease() {
    let (stage, workers, gate) = (Stage::new(), OtherRuntime::new(1), Gate::default());
    let (node, mut events) = workers.node(&stage).await;
    let blocks = gate.clone();
    let holding = tokio::spawn(node.lease("l").hold(move |term| async move {
        blocks.block();
        term.check().map(drop)
    }));
    gate.reached().await;
    assert_eq!(events.next("lost").await, Happening::Lost { cause: LostCause::NoHeartbeat });
    gate.open();
    assert_eq!(cause_of_loss(frozen(holding).await.unwrap()), LostCause::NoHeartbeat);
}

/// B05: each step blocks, but for less than the silence that is allowed.
#[tokio::test(start_paused = true)]
async fn with_separate_renewals_a_busy_worker_keeps_its_lease() {
    let (stage, workers) = (Stage::new(), OtherRuntime::new(1));
    let (node, mut events) = workers.node(&stage).await;
    let steps: [Gate; 10] = Default::default();
    let blocks = steps.clone();
    let holding = tokio::spawn(node.lease("l").hold(move |term| async move {
        for step in blocks {
            step.block();
            tokio::task::yield_now().await;
        }
        term.check().map(drop)
    }));
    for step in steps {
        step.reached().await;
        sleep(TTL / 2).await;
        step.open();
    }
    assert_eq!(frozen(holding).await.unwrap().unwrap().lost, None);
    assert!(!events.unread().contains(&"jeopardy"));
}

/// I5: the end of the runtime that renews is the end of the work.
#[tokio::test]
async fn the_end_of_the_renewing_runtime_ends_the_work() {
    let (renewals, drops) = (OtherRuntime::new(1), DropLog::default());
    let node = Node::builder(Arc::new(MemoryStore::default())).renew_on(renewals.clone());
    let node = node.start().await.unwrap();
    let ((begin, mut begun), work) = (mpsc::unbounded_channel(), drops.work());
    let holding = tokio::spawn(node.lease("l").ttl(steps::TTL).hold(move |term| {
        let task = work(term.clone());
        term.spawn(async move { drop(task.await) });
        begin.send(term.clone()).unwrap();
        work(term)
    }));
    let term = within(begun.recv()).await.unwrap();
    drop(renewals);
    eventually("the work and its task are dropped", async || drops.count() == 2).await;
    eventually("the term is over", async || term.check().is_err()).await;
    assert_eq!(term.check().unwrap_err().cause, LostCause::RenewerEnded);
    let ended = within(holding).await.unwrap();
    assert!(matches!(ended, Err(HoldError::Stopped { .. } | HoldError::Lost(_))), "{ended:?}");
    // Without its runtime a node can do nothing. It says so, and nothing hangs.
    assert_eq!(within(node.shutdown(SECOND)).await, Stopped::Killed);
    let late = within(node.lease("l").hold(|_| async {})).await;
    assert!(matches!(late, Err(HoldError::Stopped { .. })), "{late:?}");
}

/// The end of the runtime that works is the end of the work, and its lease is released.
#[tokio::test(start_paused = true)]
async fn the_end_of_the_working_runtime_releases_the_lease() {
    let (stage, workers) = (Stage::new(), OtherRuntime::new(1));
    let (node, mut events) = workers.node(&stage).await;
    let (begin, mut begun) = mpsc::unbounded_channel();
    let election = node.election("l").lead(move |_| {
        begin.send(()).unwrap();
        pending::<()>()
    });
    let election = election.await.unwrap();
    frozen(begun.recv()).await.unwrap();
    drop(workers);
    frozen(events.next("released")).await;
    drop(election);
    assert_eq!(frozen(node.shutdown(SECOND)).await, Stopped::Clean);
}

/// B03: a clock that runs during suspend jumps over it, while every timer stood still. The first check after it is
/// false, and the work is dropped soon, though its timers have long to go.
#[tokio::test(start_paused = true)]
async fn the_first_check_after_a_jump_of_the_clock_is_false() {
    let clock = ManualClock::starting_at(Moment::ORIGIN.after(SECOND));
    let stage = Stage::new();
    let node = Node::builder(stage.store.clone()).clock(Arc::new(clock.clone())).start().await.unwrap();
    let drops = DropLog::default();
    let (election, term) = drops.lead(node.election("l").ttl(6 * 60 * TTL)).await;
    sleep(MS).await;
    assert!(term.check().is_ok());
    // Suspended for five ttls.
    clock.advance(5 * 6 * 60 * TTL);
    assert_eq!(term.check().unwrap_err().cause, LostCause::Expired);
    assert!(drops.is_empty(), "nobody has noticed yet");
    let resumed = tokio::time::Instant::now();
    until("it was dropped", || drops.count() == 1).await;
    assert!(resumed.elapsed() <= SECOND + 5 * MS, "{:?}", resumed.elapsed());
    assert!(election.leading().is_none_or(|fence| fence > term.fence()));
}
