//! Workers that block their threads, and so cannot be stopped.

use super::{
    stage::{DropLog, MS, SECOND, Stage, TTL, assert_at, leader_on, leads, name_of},
    threads::{Events, Gate, OtherRuntime, frozen},
};
use leasehold::{
    Election, MemoryStore, Node, Notice, Position, SharedStore, Stopped, Term, Worker,
    observe::{Happening, WorkerOutcome},
    store::{EndReason, JeopardyCause, LeaseStore, LostCause, ManualClock, Release},
};
use leasehold_core::{StoreErrorKind, Verb};
use leasehold_testkit::{
    Fault, FaultyStore,
    steps::{self, PATIENCE, eventually, within},
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::{
    future::pending,
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

/// Lets the replica "b" wait for the lease, and checks that it gets it by an expiry. It leads until it is dropped.
async fn take_over_after_expiry(stage: &Stage) -> Election {
    let election = leader_on(&stage.sound("b").await).await;
    let record = stage.memory.inspect(&name_of("l")).await.unwrap();
    assert_eq!(record.predecessor.end_reason(), EndReason::Expired);
    election
}

/// I6: the lease is not released while the worker runs. It expires, and the next holder sees that.
#[tokio::test(start_paused = true)]
async fn a_worker_that_blocks_overruns_and_its_lease_is_never_released_early() {
    let (stage, workers, gate) = (Stage::new(), OtherRuntime::new(1), Gate::default());
    let (a, mut events) = workers.node(&stage).await;
    let blocks = gate.clone();
    let election = a.election("l").join_within(2 * SECOND).lead(move |term| {
        blocks.block();
        std::future::ready(term.check().map(drop))
    });
    let election = election.await.unwrap();
    gate.reached().await;
    let asked = Instant::now();
    election.step_down(SECOND, "testing");
    events.next("overrun").await;
    assert_at(Instant::now(), asked + 3 * SECOND);
    assert_eq!(events.next("lost").await, Happening::Lost { cause: LostCause::Overrun });
    let _next = take_over_after_expiry(&stage).await;
    assert!(matches!(*election.position().borrow(), Position::Ending(_)), "it must not appear to lead");
    gate.open();
    let ended = frozen(events.next("worker-ended")).await;
    assert_ne!(ended, Happening::WorkerEnded { outcome: WorkerOutcome::Finished });
    let _ = election.stop(SECOND).await;
    assert!(!events.unread().contains(&"released"));
}

/// I6: a task of the term counts like the worker itself.
#[tokio::test(start_paused = true)]
async fn a_task_that_blocks_after_its_worker_ended_overruns_too() {
    let (stage, workers, gate) = (Stage::new(), OtherRuntime::new(2), Gate::default());
    let (a, mut events) = workers.node(&stage).await;
    let ((finish, may_finish), (probe, aborted)) = (oneshot::channel(), oneshot::channel::<()>());
    let blocks = gate.clone();
    let holding = tokio::spawn(a.lease("l").hold(move |term| async move {
        // The holder aborts this task once it knows that the worker has ended.
        term.spawn(async move {
            let _probe = probe;
            pending::<()>().await;
        });
        term.spawn(async move { blocks.block() });
        may_finish.await.map(|()| "done")
    }));
    gate.reached().await;
    finish.send(()).unwrap();
    frozen(aborted).await.unwrap_err();
    events.next("overrun").await;
    let _next = take_over_after_expiry(&stage).await;
    gate.open();
    let held = frozen(holding).await.unwrap().unwrap();
    assert_eq!(held.output, "done");
    assert!(held.lost.is_some() && held.release != Some(Release::Released), "{held:?}");
}

/// The clock stands still, so it is not the overrun that ends the worker. The closure blocks a thread of the node's runtime,
/// so that needs several.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_whose_time_is_over_before_it_was_made_is_dropped_as_soon_as_it_is() {
    let (clock, gate) = (Arc::new(ManualClock::default()), Gate::default());
    let (a, mut events) = Events::of(Node::builder(Arc::new(MemoryStore::new(clock.clone()))).clock(clock));
    let (a, blocks) = (a.start().await.unwrap(), gate.clone());
    let election = a.election("l").ttl(steps::TTL).lead_actor(move |_| {
        tokio::task::block_in_place(|| blocks.block());
        (Idle::<false>, ())
    });
    let election = election.await.unwrap();
    gate.reached().await;
    election.step_down(Duration::ZERO, "testing");
    events.next("quiescing").await;
    gate.open();
    let ended = events.next("worker-ended").await;
    assert!(
        matches!(
            ended,
            Happening::WorkerEnded { outcome: WorkerOutcome::Killed | WorkerOutcome::NotStarted(_) }
        ),
        "{ended:?}"
    );
    assert_ne!(within(election.stop(Duration::ZERO)).await, Stopped::Unconfirmed);
}

/// B30: a loss is reported at once, also while the holder waits for a worker that blocks.
#[tokio::test(start_paused = true)]
async fn a_loss_is_reported_while_a_blocking_worker_is_waited_for() {
    let (stage, workers, gate) = (Stage::new(), OtherRuntime::new(1), Gate::default());
    let (a, mut events) = workers.node(&stage).await;
    let blocks = gate.clone();
    let election = a.election("l").join_within(10 * TTL).max_silence(10 * TTL).lead(move |_| {
        blocks.block();
        async {}
    });
    let election = election.await.unwrap();
    gate.reached().await;
    let fence = leads(&election).await;
    election.step_down(MS, "testing");
    sleep(2 * TTL).await;
    assert_eq!(stage.holder("l").await.as_deref(), Some("a"), "it is renewed until the worker has ended");
    stage.force("l").await;
    let lost = frozen(events.next("lost")).await;
    assert!(matches!(lost, Happening::Lost { cause: LostCause::NotHolder(_) }), "{lost:?}");
    assert!(matches!(*election.position().borrow(), Position::Ending(of) if of == fence));
    gate.open();
    assert_eq!(frozen(election.stop(SECOND)).await, Stopped::Interrupted);
}

#[tokio::test(start_paused = true)]
async fn an_end_in_spite_of_a_blocked_worker_is_never_called_clean() {
    let (stage, workers, gate) = (Stage::new(), OtherRuntime::new(1), Gate::default());
    let (a, _) = workers.node(&stage).await;
    let blocks = gate.clone();
    let election = a.election("l").lead(move |_| {
        blocks.block();
        pending::<()>()
    });
    let election = election.await.unwrap();
    gate.reached().await;
    assert_eq!(election.stop(Duration::ZERO).await, Stopped::Killed);
    gate.open();
}

/// B05: the worker is idle, but something else blocks its runtime. Only a node on the default clock watches for that.
#[tokio::test]
async fn renewals_pause_while_the_runtime_of_the_workers_is_blocked() {
    let (workers, gate) = (OtherRuntime::new(1), Gate::default());
    let (a, mut events) = workers.start(Node::builder(Arc::new(MemoryStore::default()))).await;
    let election = a.election("l").ttl(steps::TTL).renew_every(50 * MS).max_silence(300 * MS);
    let election = election.lead_actor(|_| (Idle::<false>, ())).await.unwrap();
    let fence = leads(&election).await;
    events.next("renewed").await;
    let blocks = gate.clone();
    workers.spawn(async move { blocks.block() });
    let jeopardy = events.next("jeopardy").await;
    assert!(
        matches!(jeopardy, Happening::Jeopardy { cause: JeopardyCause::NoHeartbeat, .. }),
        "{jeopardy:?}"
    );
    gate.open();
    events.next("renewed").await;
    assert_eq!(election.leading(), Some(fence));
}

/// I5: a renewer that hangs cannot end its worker, so its lease must not be renewed for ever.
///
/// The renewer shares its runtime with the renewals, so that needs several threads, and cannot be paused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewer_that_hangs_loses_its_lease() {
    let (ttl, clock) = (300 * MS, ManualClock::default());
    let memory: SharedStore = Arc::new(MemoryStore::new(Arc::new(clock.clone())));
    let (store, faults) = FaultyStore::new(memory.clone());
    let node = |store| Node::builder(store).clock(Arc::new(clock.clone()));
    let (a, mut events) = Events::of(node(store));
    let (a, b) = (a.start().await.unwrap(), node(memory.clone()).start().await.unwrap());
    let election = a.election("l").ttl(ttl).join_within(PATIENCE).max_silence(PATIENCE);
    let election = election.lead_actor(|_| (Idle::<true>, ())).await.unwrap();
    // A notice for an actor that is not made yet is delivered by its start, which would hang in place of the renewer.
    eventually("the actor has started", async || election.worker::<Idle<true>>().is_some()).await;
    // The failure makes the renewer send a notice.
    faults.next(Verb::Renew, [Fault::Error(StoreErrorKind::Unreachable)]);
    clock.advance(ttl / 3);
    NOTICES.reached().await;
    // In small steps, so that renewals have their chance.
    eventually("the lease expires", async || {
        clock.advance(5 * MS);
        memory.inspect(&name_of("l")).await.unwrap().claim().is_none()
    })
    .await;
    let (taken, reason) = oneshot::channel();
    tokio::spawn(b.lease("l").hold(move |term| async move {
        taken.send(term.predecessor().end_reason()).unwrap();
        pending::<()>().await;
    }));
    assert_eq!(within(reason).await.unwrap(), EndReason::Expired);
    NOTICES.open();
    events.next("lost").await;
    let ended = events.next("worker-ended").await;
    assert!(matches!(ended, Happening::WorkerEnded { outcome: WorkerOutcome::Killed }), "I5: {ended:?}");
    // The next campaign begins within 30 ms, and the stop then no longer reports that term.
    assert!(within(election.stop(Duration::ZERO)).await <= Stopped::Interrupted);
}

/// A worker that does nothing. If it `HANGS`, whoever sends it a notice blocks at [`NOTICES`].
struct Idle<const HANGS: bool>;

static NOTICES: LazyLock<Gate> = LazyLock::new(Gate::default);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<const HANGS: bool> Actor for Idle<HANGS> {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}

impl<const HANGS: bool> Worker for Idle<HANGS> {
    fn notice(_: Notice) {
        if HANGS {
            // Only the renewer is to hang, and not the tasks and timers that its thread has taken.
            tokio::task::block_in_place(|| NOTICES.block());
        }
    }
}

/// I6: blocking code cannot be cancelled. Its term waits for it, even if the caller no longer waits for the term.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_blocking_call_ends_before_the_lease_is_released() {
    let (stage, gate, drops) = (Stage::new(), Gate::default(), DropLog::default());
    let (blocks, probe) = (gate.clone(), drops.clone().mark());
    let lease = stage.sound("a").await.lease("l").ttl(steps::TTL).join_within(steps::TTL);
    let job = lease.hold(async move |term: Term| {
        term.spawn_blocking(move |_| {
            let _probe = probe;
            blocks.block();
        })
        .await
    });
    tokio::select! {
        _ = job => panic!("it blocks"),
        () = gate.reached() => {}
    }
    let mut next =
        tokio::spawn(stage.sound("b").await.lease("l").hold(async move |_| steps::ok(drops.count())));
    assert!(timeout(200 * MS, &mut next).await.is_err(), "released while the call blocks");
    gate.open();
    assert_eq!(within(next).await.unwrap().unwrap().output, 1);
}

/// On a multi-threaded runtime, renewals continue while the worker blocks its thread. That worker must not lead forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_worker_that_blocks_its_thread_for_a_ttl_loses_its_lease() {
    let (stage, gate) = (Stage::new(), Gate::default());
    let blocks = gate.clone();
    let stuck = stage.sound("a").await.election("l").ttl(600 * MS).lead(move |_| {
        let blocks = blocks.clone();
        async move { blocks.block() }
    });
    let _stuck = stuck.await.unwrap();
    gate.reached().await;
    within(stage.sound("b").await.lease("l").hold(|_| async {})).await.map(drop).expect("it is free at last");
    gate.open();
}
