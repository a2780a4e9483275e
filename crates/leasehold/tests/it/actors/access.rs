//! Slow and crowded stores, short waits, and what an error says about its outcome.

use super::{
    metered::Metered,
    stage::{MS, SECOND, Stage, TTL, name_of, obeys},
    threads::{OtherRuntime, frozen},
};
use futures_util::future::join_all;
use leasehold::{
    BoxError, Fence, FencedError, HoldError, Node, Term,
    observe::Measurement,
    schedule::{AtLeastOnce, ScheduleError, Slot},
    store::{LeaseStore, Stale, StoreErrorKind, Verb},
};
use leasehold_testkit::{
    Fault,
    steps::{self, ok},
};
use std::{sync::Mutex, time::Duration};
use tokio::time::{sleep, timeout};

/// A node on a server that answers one request at a time.
async fn on_slow_server(stage: &Stage, cost: Duration) -> Node {
    Node::builder(Metered::new(stage).slow(cost).store()).clock(stage.clock.clone()).start().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_gets_the_time_that_it_declares_and_a_silent_one_no_more() {
    let stage = Stage::new();
    let slow = on_slow_server(&stage, 20 * SECOND).await;
    let addresses = leasehold::presence::Address::read(slow.store_handle(), slow.replica()).await;
    assert_eq!(addresses, Ok(Vec::new()));
    assert_eq!(slow.store_handle().inspect(&name_of("l")).await.unwrap().counter, None);

    let fence = steps::win(&stage.memory, "l").await.claim.fence;
    let resource = stage.node("a").await;
    let fenced = resource.fenced_durable("r", "l", ()).await.unwrap();
    stage.faults.everything(&Fault::Hang);
    let written = timeout(60 * SECOND, fenced.write(fence, |()| ())).await.unwrap();
    assert!(matches!(written, Err(FencedError::Failed(_))), "{written:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_crowd_of_callers_does_not_delay_renewals_past_the_ttl() {
    let stage = Stage::new();
    let node = on_slow_server(&stage, 5 * MS).await;
    let election = node.election("kept").lead(obeys).await.unwrap();
    let fence = super::stage::leads(&election).await;
    // The store needs more than a ttl for their first requests.
    let crowd = (0..2_500).map(|at| node.lease(format!("l{at}")).try_once().hold_scoped(async |_| ok(())));
    let crowd = crowd.map(|hold| timeout(2 * TTL, hold));
    drop(join_all(crowd).await);
    assert_eq!(*election.position().borrow(), leasehold::Position::Leading(fence));
}

#[tokio::test(start_paused = true)]
async fn a_meter_that_blocks_delays_no_renewal() {
    let stage = Stage::new();
    let (open, gate) = std::sync::mpsc::channel::<()>();
    let (enter, mut entered) = tokio::sync::mpsc::unbounded_channel();
    let gate = Mutex::new(gate);
    let node = Node::builder(stage.store.clone()).clock(stage.clock.clone()).measure(move |measurement| {
        if let Measurement::Renewal { .. } = measurement {
            let _ = enter.send(());
            let _ = gate.lock().unwrap().recv_timeout(steps::PATIENCE);
        }
    });
    let node = node.start().await.unwrap();
    let held = node.lease("l").hold_scoped(async |term| {
        entered.recv().await;
        // The paused clock does not move by itself while a thread is blocked.
        for _ in 0..300 {
            tokio::time::advance(100 * MS).await;
        }
        term.check().map(|_| entered.len())
    });
    assert_eq!(held.await.unwrap().output, Ok(0), "the meter is still in its first call");
    drop(open);
}

#[tokio::test(start_paused = true)]
async fn a_fenced_write_does_not_run_on_the_runtime_that_renews() {
    let (stage, workers) = (Stage::new(), OtherRuntime::new(1));
    let (node, _events) = workers.node(&stage).await;
    let fenced = frozen(node.fenced("r", "l", ())).await.unwrap();
    let thread = fenced.write(Fence::new(1).unwrap(), |()| std::thread::current().name().map(str::to_owned));
    assert_eq!(frozen(thread).await.unwrap().as_deref(), Some("other"));
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_gets_what_a_single_try_gets() {
    for wait in [0, 1, 30, 60, 130, 500].map(|ms| ms * MS) {
        let stage = Stage::new();
        let node = stage.node("a").await;
        for place in 0..5 {
            steps::win(&stage.memory, &format!("s/place/{place}")).await;
        }
        stage.faults.everything(&Fault::Late(40 * MS));
        assert!(node.lease("l").wait(wait).hold(|_| async {}).await.is_ok(), "{wait:?}");
        let place = node.semaphore("s", 6).wait(wait).hold(|place, _| async move { ok(place) }).await;
        assert_eq!(place.unwrap().output, 5, "{wait:?}");
        let schedule = node.schedule("job", AtLeastOnce::default()).wait(wait);
        let ran = schedule.run_slot(Slot::from_unix(1_767_225_600), |_| async { ok(()) }).await;
        assert!(matches!(ran, Ok(Some(_))), "{wait:?}: {ran:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_still_ends_if_the_lease_is_held_or_the_store_fails() {
    let down = Fault::Error(StoreErrorKind::Unreachable);
    for (fault, most) in [(Fault::None, 110 * MS), (down, 110 * MS), (Fault::Hang, 2_100 * MS)] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        steps::win(&stage.memory, "l").await;
        stage.faults.everything(&fault);
        let held = timeout(most, node.lease("l").wait(100 * MS).hold(|_| async {})).await;
        assert!(!held.unwrap().unwrap_err().is_unknown(), "{fault:?}");
    }
}

fn stale(term: &Term) -> Stale {
    Stale { presented: term.fence(), highest: Fence::new(500).unwrap() }
}

#[tokio::test(start_paused = true)]
async fn outranked_raises_the_counter_for_the_next_process() {
    let stage = Stage::new();
    // The store behind the faults cannot raise the counter in its release.
    for (node, name) in [(stage.sound("a").await, "a"), (stage.node("b").await, "b")] {
        let refused = |term: Term| async move { term.outranked(stale(&term)) };
        drop(node.lease(format!("{name}-hold")).hold(refused).await);
        drop(node.semaphore(name, 1).hold(move |_, term| refused(term)).await);
        let job = move |run: leasehold::schedule::Run| async move {
            refused(run.term().clone()).await;
            ok(())
        };
        let schedule = node.schedule(format!("{name}-job"), AtLeastOnce::attempts(1));
        drop(schedule.run_slot(Slot::from_unix(1_767_225_600), job).await);
        let _election = node.election(format!("{name}-election")).lead(refused).await.unwrap();
        let _shards = node.shards(name, 1).lead(move |_, term| refused(term)).await.unwrap();
        sleep(400 * MS).await;
        let _ = node.shutdown(SECOND).await;
        for lease in ["-hold", "/place/0", "-job", "-election", "/shard/0"] {
            let next = steps::win(&stage.memory.peer(), &format!("{name}{lease}")).await;
            assert!(next.claim.fence.get() > 500, "{next:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_waiter_behind_an_outranked_holder_gets_a_higher_token() {
    let stage = Stage::new();
    let (a, b) = (stage.sound("a").await, stage.sound("b").await);
    let refused = a.lease("l").hold(|term| async move {
        sleep(SECOND).await;
        term.outranked(stale(&term));
        Err::<(), _>(FencedError::Stale(stale(&term)))
    });
    let waiting = async {
        sleep(100 * MS).await;
        b.lease("l").hold(|_| async {}).await
    };
    let (refused, next) = tokio::join!(refused, waiting);
    assert_eq!(next.unwrap().fence.get(), 501);
    let refused = refused.unwrap_err();
    assert!(refused.is_unknown() && matches!(refused, HoldError::Failed { .. }), "{refused:?}");
    assert_eq!(refused.to_string().matches("stale fence").count(), 1, "{refused}");
}

#[tokio::test(start_paused = true)]
async fn outranked_counts_also_after_the_lease_was_lost() {
    let stage = Stage::new();
    let node = stage.sound("a").await;
    let mut kept = None;
    let held = node.lease("l").hold_scoped(async |term| {
        kept = Some(term);
        stage.force("l").await;
        std::future::pending::<Result<(), BoxError>>().await
    });
    assert!(matches!(held.await, Err(HoldError::Lost(_))));
    let term = kept.unwrap();
    term.outranked(stale(&term));
    let _ = node.shutdown(SECOND).await;
    let record = stage.memory.inspect(&name_of("l")).await.unwrap();
    assert!(record.claim().is_none() && record.counter >= Fence::new(500).ok(), "{record:?}");
}

#[tokio::test(start_paused = true)]
async fn an_error_of_a_schedule_tells_whether_anything_may_have_happened() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let (faults, full) = (stage.faults.clone(), Fault::Error(StoreErrorKind::Full));
    let job = move |run: leasehold::schedule::Run| {
        let is_by_hand = run.occasion() == leasehold::schedule::Occasion::ByHand;
        faults.always(
            if is_by_hand { Verb::WriteSchedule } else { Verb::Acquire },
            Fault::Error(StoreErrorKind::Full),
        );
        async { ok(()) }
    };
    let schedule = node
        .schedule("job", AtLeastOnce::default())
        .every(3_600 * SECOND)
        .wait(SECOND)
        .run(job)
        .await
        .unwrap();
    sleep(SECOND).await;
    let outcome =
        |error: ScheduleError| (error.is_unknown(), error.to_string().contains("may have taken effect"));
    for (faults, is_unknown) in
        [(vec![full.clone()], false), (vec![Fault::LoseReply, full], true), (vec![Fault::Hang], true)]
    {
        stage.faults.next(Verb::WriteSchedule, faults);
        assert_eq!(outcome(schedule.pause("testing").await.unwrap_err()), (is_unknown, is_unknown));
        schedule.resume().await.unwrap();
    }
    stage.faults.next(Verb::ReadSchedule, [Fault::Hang]);
    assert_eq!(outcome(schedule.paused().await.unwrap_err()), (false, false));
    assert_eq!(outcome(schedule.run_now().await.unwrap_err()), (true, true), "the job ran");

    stage.faults.heal();
    let first = Slot::from_unix(1_767_225_600 - 7_200);
    let partial = schedule.backfill(first..=first.plus(3_600)).await.unwrap_err();
    assert!(matches!(partial, ScheduleError::Incomplete { last, .. } if last == first), "{partial}");
    assert!(partial.is_unknown() && !schedule.backfill(first..=first).await.unwrap_err().is_unknown());
}
