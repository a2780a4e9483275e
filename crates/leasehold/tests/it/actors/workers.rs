//! Workers that fail, hang, return at once, never end, or spawn.

mod causes;
mod children;
mod linked;

use super::{
    clockwork::{Habits, Notes, clockwork},
    stage::{DropLog, Log, MS, SECOND, Stage, TTL, leads, rests},
};
use leasehold::{
    BoxError, HoldError, Lost, Position, Stopped, Term,
    observe::{Happening, WorkerOutcome},
    store::LostCause,
};
use leasehold_testkit::steps::ok;
use std::future::pending;
use tokio::time::{Instant, sleep, timeout};

/// B83: work that fails at once on every replica is given to each of them ever less often; nobody spins.
#[tokio::test(start_paused = true)]
async fn work_that_fails_at_once_everywhere_makes_leadership_rest() {
    type Work = fn(Term) -> std::pin::Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send>>;
    let ways: [(&str, Work); 4] = [
        ("panics", |_| Box::pin(async { panic!("planned: the work panics") })),
        ("panics before its future", |_| panic!("planned: the closure panics")),
        ("fails", |_| Box::pin(async { Err("planned".into()) })),
        ("returns at once", |_| Box::pin(async { Ok(()) })),
    ];
    for (way, work) in ways {
        let stage = Stage::new();
        let mut logs = Vec::new();
        let mut elections = Vec::new();
        for id in ["a", "b", "c"] {
            let (node, log) = stage.told(id).await;
            elections.push(node.election("l").lead(work).await.unwrap());
            logs.push(log);
        }
        sleep(60 * SECOND).await;
        for log in &logs {
            // One after another: 1, 2, 4, 8, 16 and 32 seconds, each at least half of it.
            let terms = log.count("acquired");
            assert!((3..=8).contains(&terms), "{way}: {terms} terms in a minute");
            assert_eq!(log.count("lost"), 0, "{way}: given back, not lost");
            let ended = log.first(|what| {
                matches!(what, Happening::WorkerEnded { outcome } if match way {
                    "returns at once" => *outcome == WorkerOutcome::Finished,
                    _ => matches!(outcome, WorkerOutcome::Failed(text) if text.contains("planned")),
                })
            });
            assert!(ended.is_some(), "{way}: {:?}", log.all());
        }
        let Position::Resting { last } = elections[0].position().borrow().clone() else {
            panic!("{way}: {:?}", elections[0].position())
        };
        assert!(last.is_some(), "{way}: the reason is known");
    }
}

/// B87: a worker that cannot start gives its lease back, and another replica has its try.
#[tokio::test(start_paused = true)]
async fn a_worker_that_does_not_start_holds_nothing() {
    for habits in [Habits::FailsToStart, Habits::CannotBeMade] {
        let stage = Stage::new();
        let (a, log) = stage.told("a").await;
        let b = stage.node("b").await;
        let failing = a.election("l").lead_actor(clockwork(habits, &Notes::default())).await.unwrap();
        let outcome = rests(&failing).await;
        assert!(
            matches!(&outcome, Some(WorkerOutcome::NotStarted(why)) if why.contains("planned")),
            "{habits:?}: {outcome:?}"
        );
        let other = b.election("l").lead_actor(clockwork(Habits::Obeys, &Notes::default())).await.unwrap();
        timeout(TTL, leads(&other)).await.expect("another leads");
        sleep(60 * SECOND).await;
        assert!(log.count("acquired") <= 3 && log.count("lost") == 0, "{habits:?}: {:?}", log.names());
        assert_eq!(stage.holder("l").await.as_deref(), Some("b"), "{habits:?}");
    }
}

/// B87: a worker that hangs in its start is dropped there, by the loss and by a stop.
#[tokio::test(start_paused = true)]
async fn a_worker_that_hangs_in_its_start_is_dropped_there() {
    for lost in [true, false] {
        let stage = Stage::new();
        let (node, log) = stage.told("a").await;
        let election =
            node.election("l").lead_actor(clockwork(Habits::HangsInStart, &Notes::default())).await.unwrap();
        leads(&election).await;
        sleep(60 * SECOND).await;
        assert!(election.leading().is_some(), "a slow start holds up no renewal");
        if lost {
            stage.force("l").await;
            rests(&election).await;
        } else {
            assert_eq!(election.stop(SECOND).await, Stopped::Interrupted);
        }
        assert_eq!(log.count("overrun"), 0);
        assert_eq!(stage.holder("l").await, None);
    }
}

/// B87: and with a heartbeat wanted, one that hangs there cannot keep its lease for ever.
#[tokio::test(start_paused = true)]
async fn a_worker_that_hangs_in_its_start_sends_no_heartbeat() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let hangs = clockwork(Habits::HangsInStart, &Notes::default());
    let election = node.election("l").max_silence(TTL).lead_actor(hangs).await.unwrap();
    leads(&election).await;
    let begun = Instant::now();
    rests(&election).await;
    assert!(begun.elapsed() <= 2 * TTL + TTL / 3, "{:?}", begun.elapsed());
    let lost = log.first(|what| matches!(what, Happening::Lost { cause: LostCause::NoHeartbeat }));
    assert!(lost.is_some(), "{:?}", log.names());
}

/// I6: everything that a term spawned is joined before its lease is released, and aborted at its loss.
#[tokio::test(start_paused = true)]
async fn the_tasks_of_a_term_end_with_it_and_before_its_release() {
    for forced in [false, true] {
        let stage = Stage::new();
        let (node, log) = stage.told("a").await;
        let dropped = DropLog::default();
        let work = {
            let dropped = dropped.clone();
            move |term: Term| async move {
                for _ in 0..100 {
                    let noting = dropped.clone().mark();
                    let within = term.clone();
                    term.spawn(async move {
                        let _noting = noting;
                        loop {
                            sleep(7 * MS).await;
                            assert!(within.check().is_ok(), "no step of a task after the end");
                        }
                    });
                }
                sleep(if forced { 60 * SECOND } else { SECOND }).await;
                ok(term)
            }
        };
        let holding = tokio::spawn(async move { node.lease("l").hold(work).await });
        sleep(SECOND / 2).await;
        if forced {
            stage.force("l").await;
        }
        let held = holding.await.unwrap();
        let dropped = dropped.times();
        assert_eq!(dropped.len(), 100);
        let ended = log.first(|what| matches!(what, Happening::WorkerEnded { .. })).unwrap();
        assert!(dropped.iter().all(|at| *at <= ended));
        match held {
            Ok(held) => {
                assert!(!forced);
                let late = DropLog::default();
                let task = late.work()(held.output.clone());
                held.output.spawn(async move { drop(task.await) });
                assert_eq!(late.count(), 1, "a task for a term that is over is dropped unstarted");
                assert_eq!(held.output.check().unwrap_err().cause, LostCause::Released);
            }
            Err(HoldError::Lost(_)) => assert!(forced),
            Err(error) => panic!("{error}"),
        }
    }
}

/// An observer's panic is its own.
#[tokio::test(start_paused = true)]
async fn an_observer_that_panics_takes_nothing_down() {
    let stage = Stage::new();
    let log = Log::default();
    let node = leasehold::Node::builder(stage.store.clone())
        .replica("a")
        .clock(stage.clock.clone())
        .observe(|event| panic!("planned: the observer panics at {}", event.what.name()))
        .observe({
            let log = log.clone();
            move |event| log.write(event)
        });
    let node = node.start().await.unwrap();
    let held = node.lease("l").hold(|_| sleep(20 * SECOND)).await.unwrap();
    assert_eq!(held.lost, None);
    assert_eq!(log.names(), ["campaigning", "acquired", "worker-ended", "released"]);
}

/// B83: a panic in a task beside the work is not the work's panic to notice, so the term notices it.
#[tokio::test(start_paused = true)]
async fn a_task_that_panics_ends_its_term() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let held = node.lease("l").hold(|term| async move {
        term.spawn(async { panic!("the index is gone") });
        pending::<()>().await;
    });
    let error = held.await.unwrap_err();
    assert!(
        matches!(&error, HoldError::Panicked { message, .. } if message.contains("the index is gone")),
        "{error}"
    );
    assert_eq!(
        log.names(),
        ["campaigning", "acquired", "worker-ended", "released"],
        "ended in order, and released"
    );
}

#[tokio::test(start_paused = true)]
async fn a_blocking_call_answers_and_its_panic_is_that_of_the_work() {
    let a = Stage::new().sound("a").await;
    let asks = |term: Term| async move { term.spawn_blocking(|permit| permit.fence().get()).await };
    assert_eq!(a.lease("job").hold(asks).await.unwrap().output, 1);
    let panics = |term: Term| async move { term.spawn_blocking(|_| -> () { panic!("no disk") }).await };
    let panicked = a.lease("job").hold(panics).await.unwrap_err();
    assert!(
        matches!(&panicked, HoldError::Panicked { message, .. } if message.contains("no disk")),
        "{panicked}"
    );

    // Long after the term.
    let keep = |term: Term| async move { Ok::<_, BoxError>(term) };
    let late = a.lease("job").hold(keep).await.unwrap().output;
    let refused: Result<(), Lost> = late.spawn_blocking(|_| unreachable!("nobody holds the lease")).await;
    assert_eq!(refused.unwrap_err().fence, late.fence());
}
