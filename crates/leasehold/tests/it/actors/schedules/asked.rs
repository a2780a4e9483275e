//! Runs on request: manual runs, backfills, and slots of an external timer.

use super::super::stage::{SECOND, Stage, until};
use super::{MINUTE, Runs, minute, minutely};
use leasehold::{
    BoxError, Node,
    schedule::{AtLeastOnce, AtMostOnce, Occasion, Run, Schedule, ScheduleError, Skipped, Slot, SlotOutcome},
};
use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_run_by_hand_is_no_slot_and_a_backfill_runs_each_again() {
    let stage = Stage::new();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let node = stage.node("a").await;
    let job = {
        let seen = seen.clone();
        move |run: Run| {
            let occasion = run.occasion();
            seen.lock().unwrap().push((minute(run.since()), minute(run.slot()), occasion));
            async { Ok::<_, BoxError>(()) }
        }
    };
    let schedule: Schedule = minutely(&node, AtMostOnce).run(job).await.unwrap();
    sleep(MINUTE * 2 + SECOND).await;
    assert_eq!(schedule.run_now().await.unwrap(), SlotOutcome::Done);
    let first = Slot::from_unix(1_767_225_600 + 60);
    let again = schedule.backfill(first..=first.plus(60)).await.unwrap();
    assert_eq!(again.len(), 2);
    assert!(matches!(schedule.backfill(first..=first.plus(120)).await, Err(ScheduleError::Early { .. })));
    sleep(MINUTE).await;
    let due = |since, slot| (since, slot, Occasion::Due);
    assert_eq!(
        *seen.lock().unwrap(),
        [
            due(0, 1),
            due(1, 2),
            (2, 2, Occasion::ByHand),
            (0, 1, Occasion::Backfill),
            (1, 2, Occasion::Backfill),
            due(2, 3)
        ]
    );
    let next: Vec<_> = schedule.next(2).await.unwrap().into_iter().map(minute).collect();
    assert_eq!(next, [4, 5]);
}

/// The cron of each host starts the same job for the same slot, and one of the hosts dies with it.
#[tokio::test(start_paused = true)]
async fn a_slot_that_each_replica_is_started_for_is_run_by_one_and_repeated_if_that_one_dies() {
    let stage = Stage::new();
    let runs = Runs::default();
    let slot = Slot::from_unix(1_767_225_600);
    let start_slot = |node: &Node, runs: &Runs, dies: bool| {
        let (node, runs) = (node.clone(), runs.clone());
        let job = move |run: Run| {
            runs.note(&run);
            let dies = dies && run.attempt() == 1;
            async move {
                if dies {
                    pending::<()>().await;
                }
                Ok::<_, BoxError>(())
            }
        };
        tokio::spawn(
            async move { node.schedule("external", AtLeastOnce::default()).run_slot(slot, job).await },
        )
    };
    let (a, b, c) = (stage.node("a").await, stage.node("b").await, stage.node("c").await);
    let first = start_slot(&a, &runs, true);
    until("a runs it", || runs.all().len() == 1).await;
    let second = start_slot(&b, &runs, false);
    sleep(MINUTE).await;
    assert!(!second.is_finished(), "it waits, for a may die");
    let _ = a.shutdown(Duration::ZERO).await;
    assert!(first.await.unwrap().is_err());
    assert_eq!(second.await.unwrap().unwrap(), Some(SlotOutcome::Done));
    assert_eq!(start_slot(&c, &runs, false).await.unwrap().unwrap(), None, "it comes when all is done");
    assert_eq!(runs.all(), [(0, "a".to_owned(), 1), (0, "b".to_owned(), 2)]);
}

#[tokio::test(start_paused = true)]
async fn a_slot_from_outside_is_refused_where_it_would_do_harm() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let job = |_: Run| async { Ok::<_, BoxError>(()) };
    let now = Slot::from_unix(1_767_225_600);
    let external = || node.schedule("external", AtMostOnce);
    let early = external().run_slot(now.plus(3_600), job).await;
    assert!(matches!(early, Err(ScheduleError::Early { .. })), "{early:?}");

    let schedule = minutely(&node, AtMostOnce).run(job).await.unwrap();
    sleep(SECOND).await;
    let own = node.schedule("minutely", AtMostOnce).run_slot(now, job).await;
    assert!(matches!(own, Err(ScheduleError::HasTimetable { .. })), "{own:?}");
    drop(schedule);

    // A slot that fails is tried again here, and given up.
    let failing = |_: Run| async { Err::<(), _>("no") };
    let failed = node.schedule("failing", AtLeastOnce::attempts(2)).run_slot(now, failing).await;
    assert_eq!(failed.unwrap(), Some(SlotOutcome::Failed("no".into())));

    let paused = node.schedule("failing", AtLeastOnce::attempts(2)).pause_after(1);
    let failed = paused.run_slot(now.plus(1), failing).await.unwrap();
    assert_eq!(failed, Some(SlotOutcome::Failed("no".into())));
    let skipped = node.schedule("failing", AtMostOnce).run_slot(now.plus(2), job).await.unwrap();
    assert_eq!(skipped, Some(SlotOutcome::Skipped(Skipped::Paused)));
}
