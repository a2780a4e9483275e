//! What a schedule reports when its job finds the slot marked.

use super::super::stage::{SECOND, Stage, until};
use super::{MINUTE, Runs, minute, minutely, reports};
use leasehold::{
    BoxError,
    schedule::{Committed, ExactlyOnce, Failure, Missed, Run, Slot, SlotOutcome},
};
use std::{
    collections::BTreeMap,
    future::{Ready, ready},
    sync::{Arc, Mutex},
};
use tokio::{sync::mpsc::unbounded_channel, time::sleep};

/// A database: the marked slots, each with the start of the window that its effect has covered.
#[derive(Clone, Default)]
struct Marks(Arc<Mutex<BTreeMap<Slot, Slot>>>);

impl Marks {
    fn commit(&self, run: &Run) -> Committed {
        let mut marks = self.0.lock().unwrap();
        if marks.contains_key(&run.slot()) {
            return Committed::earlier(run.id());
        }
        marks.insert(run.slot(), run.since());
        Committed::new(run.id())
    }

    fn job(&self) -> impl Fn(Run) -> Ready<Result<Committed, BoxError>> + Send + Sync + use<> {
        let marks = self.clone();
        move |run| ready(Ok(marks.commit(&run)))
    }

    fn windows(&self) -> Vec<(Slot, Slot)> {
        self.0.lock().unwrap().iter().map(|(slot, since)| (*since, *slot)).collect()
    }
}

fn assert_names_cause_and_remedy(outcome: &SlotOutcome) {
    let SlotOutcome::Failed(why) = outcome else { panic!("{outcome:?}") };
    assert!(why.contains("another environment") && why.contains("backfill"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_another_environment_has_marked_fails_and_can_be_backfilled() {
    let staging = Stage::new();
    let production = Stage::new();
    let marks = Marks::default();
    let early = staging.node("a").await;
    let _taking = minutely(&early, ExactlyOnce::default()).run(marks.job()).await.unwrap();
    let (node, log) = production.told("a").await;
    let (failed, mut failures) = unbounded_channel();
    let shared = marks.clone();
    let job = move |run: Run| {
        let marks = shared.clone();
        async move {
            sleep(SECOND).await;
            Ok::<_, BoxError>(marks.commit(&run))
        }
    };
    let on_failure = move |failure| {
        failed.send(failure).unwrap();
        ready(())
    };
    let schedule = minutely(&node, ExactlyOnce::default()).on_failure(on_failure).run(job).await.unwrap();
    sleep(MINUTE + MINUTE / 2).await;

    assert_eq!(reports(&log), [(1, "failed")], "a retry would find the mark too, and pass for done");
    let Ok(Failure::GivenUp { run, .. }) = failures.try_recv() else { panic!("nobody was told") };
    assert_names_cause_and_remedy(&run.outcome);
    let since = marks.windows()[0].0;
    assert!(matches!(&run.outcome, SlotOutcome::Failed(why) if why.contains(&format!("after {since}"))));

    marks.0.lock().unwrap().clear();
    let backfilled = schedule.backfill(run.slot..=run.slot).await.unwrap();
    assert_eq!(backfilled, [(run.slot, SlotOutcome::Done)]);
    assert_eq!(marks.windows().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_another_program_found_due_fails_if_another_environment_has_marked_it() {
    let marks = Marks::default();
    let mut outcomes = Vec::new();
    for stage in [Stage::new(), Stage::new()] {
        let schedule = stage.node("a").await.schedule("nightly", ExactlyOnce::default());
        outcomes.push(schedule.run_slot(Slot::from_unix(1_767_225_600), marks.job()).await.unwrap().unwrap());
    }
    assert_eq!(outcomes[0], SlotOutcome::Done);
    assert_names_cause_and_remedy(&outcomes[1]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_finds_its_own_mark_within_its_run_is_reported_and_neither_pauses_nor_covers_time_twice() {
    let stage = Stage::new();
    let marks = Marks::default();
    let (node, log) = stage.told("a").await;
    let shared = marks.clone();
    let job = move |run: Run| {
        let _lost = shared.commit(&run);
        ready(Ok::<_, BoxError>(shared.commit(&run)))
    };
    let schedule = minutely(&node, ExactlyOnce::default()).pause_after(1).run(job).await.unwrap();
    sleep(MINUTE + MINUTE / 2).await;
    assert_names_cause_and_remedy(&schedule.run_now().await.unwrap());
    sleep(MINUTE).await;

    assert_eq!(reports(&log), [(1, "failed"), (1, "failed"), (2, "failed")]);
    let ledger = stage.store.ledger(schedule.name()).await.unwrap().unwrap().ledger;
    assert_eq!(ledger.failures, 1, "the program's check of schedules looks at this");
    let windows = marks.windows();
    assert!(windows.len() == 3 && windows.is_sorted_by(|a, b| a.1 == b.0), "I12: {windows:?}");
}

#[tokio::test(start_paused = true)]
async fn a_mark_that_an_earlier_run_explains_counts_as_done() {
    let stage = Stage::new();
    let marks = Marks::default();
    let runs = Runs::default();
    let noted = runs.clone();
    let job = move |run: Run| {
        let committed = marks.commit(&run);
        noted.note(&run);
        async move {
            if !committed.is_new() {
                return Ok(committed);
            }
            if minute(run.slot()) == 1 {
                run.term().quiescing().await;
            }
            Err("the answer to the commit was lost")
        }
    };
    let first = stage.node("a").await;
    let _interrupted = minutely(&first, ExactlyOnce::default()).run(job.clone()).await.unwrap();
    sleep(MINUTE + SECOND).await;
    let (second, log) = stage.told("b").await;
    let schedule = minutely(&second, ExactlyOnce::default()).run(job).await.unwrap();
    let _ = first.shutdown(10 * SECOND).await;
    sleep(MINUTE).await;
    until("the second slot is repeated", || reports(&log).len() == 3).await;

    assert_eq!(runs.all()[1], (1, "b".into(), 1), "an interrupted attempt does not count");
    assert_eq!(reports(&log), [(1, "done"), (2, "failed"), (2, "done")]);
    let slot = Slot::from_unix(1_767_225_660);
    assert_eq!(schedule.backfill(slot..=slot).await.unwrap(), [(slot, SlotOutcome::Done)]);
}

#[tokio::test(start_paused = true)]
async fn the_slots_of_a_long_backfill_count_as_done_when_the_schedule_catches_up() {
    let stage = Stage::new();
    let marks = Marks::default();
    let catching_up = |node| {
        minutely(node, ExactlyOnce::default()).missed(Missed::CatchUp { max: 100, window: 60 * MINUTE })
    };
    let first = stage.node("a").await;
    let _stopped = catching_up(&first).run(marks.job()).await.unwrap();
    let _ = first.shutdown(10 * SECOND).await;
    sleep(24 * MINUTE + MINUTE / 2).await;

    let slot = |minute: i64| Slot::from_unix(1_767_225_600 + 60 * minute);
    let operator = stage.node("operator").await;
    let by_hand = catching_up(&operator).attach(marks.job()).await.unwrap();
    assert_eq!(by_hand.backfill(slot(3)..=slot(23)).await.unwrap().len(), 21);
    // Another environment has taken the slot after those.
    marks.0.lock().unwrap().insert(slot(24), slot(23));

    let (second, log) = stage.told("b").await;
    let _schedule = catching_up(&second).run(marks.job()).await.unwrap();
    until("it has caught up", || reports(&log).len() >= 24).await;
    let expected: Vec<_> = (1..=23).map(|minute| (minute, "done")).chain([(24, "failed")]).collect();
    assert_eq!(reports(&log), expected);
}
