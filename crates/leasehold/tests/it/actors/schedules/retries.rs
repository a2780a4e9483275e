//! When and where a failed slot is tried again, and what that attempt receives.

use super::super::stage::{MS, SECOND, Stage};
use super::{MINUTE, Runs, minute, minutely, reports};
use leasehold::{
    WorkEnd,
    schedule::{AtLeastOnce, Occasion, Overlap, PastRun, Run, Slot, SlotOutcome},
    store::{StoreErrorKind, Verb},
};
use leasehold_testkit::Fault;
use std::{
    collections::HashMap,
    future::{pending, ready},
    sync::{Arc, Mutex, mpsc},
};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn the_retries_of_a_nightly_job_last_for_minutes_and_are_told_of_the_failure() {
    for (pause, expected) in [(None, [0, 2, 12, 79, 383]), (Some(SECOND * 10), [0, 11, 33, 76, 160])] {
        let stage = Stage::new();
        let (note, notes) = mpsc::channel();
        let job = move |run: Run| {
            note.send((run.late().as_secs(), run.term().predecessor().work())).unwrap();
            ready(Err::<(), _>("the database restarts"))
        };
        let mut nightly = minutely(&stage.node("a").await, AtLeastOnce::default()).cron("1 0 * * *", "UTC");
        if let Some(pause) = pause {
            nightly = nightly.retry_pause(pause);
        }
        let _schedule = nightly.run(job).await.unwrap();
        sleep(MINUTE * 10).await;
        let (late, before): (Vec<_>, Vec<_>) = notes.try_iter().unzip();
        assert_eq!(late, expected);
        assert_eq!(before[1..], [WorkEnd::Failed; 4]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_replica_whose_clock_is_ahead_leaves_the_retry_to_another() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let wall = stage.wall.apart();
    wall.set_by(500);
    let broken = minutely(&stage.at("broken", wall).await, AtLeastOnce::default());
    let _broken = broken.run(|_| ready(Err::<(), _>("no disk"))).await.unwrap();
    let _sound =
        minutely(&stage.node("sound").await, AtLeastOnce::default()).run(runs.job(MS)).await.unwrap();
    sleep(MINUTE * 7 / 2).await;
    assert_eq!(
        runs.all(),
        [(1, 2), (2, 1), (3, 1)].map(|(slot, attempt)| (slot, "sound".to_owned(), attempt))
    );
}

#[tokio::test(start_paused = true)]
async fn a_named_slot_waits_for_the_retries_of_the_one_before_and_an_overtaken_one_is_reported_once() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let start_slot = async |minute: i64, after, failures| {
        sleep(after).await;
        let job = move |run: Run| ready(if run.attempt() > failures { Ok(()) } else { Err("no") });
        let slot = Slot::from_unix(1_767_225_600 + minute * 60);
        node.schedule("external", AtLeastOnce::default()).run_slot(slot, job).await.unwrap()
    };
    let outcomes = tokio::join!(start_slot(0, MS, 2), start_slot(2, SECOND * 3, 0));
    assert_eq!(outcomes, (Some(SlotOutcome::Done), Some(SlotOutcome::Done)));
    for minute in [1, 1, 0] {
        assert_eq!(start_slot(minute, MS, 0).await, None);
    }
    assert_eq!(reports(&log), [(0, "failed"), (0, "failed"), (0, "done"), (2, "done"), (1, "missed")]);
}

#[tokio::test(start_paused = true)]
async fn the_mark_of_a_run_refuses_its_earlier_attempt_and_no_run_beside_it() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let (marks, earlier) = (Mutex::new(HashMap::new()), Arc::new(Mutex::new(HashMap::new())));
    let write = Arc::new(move |run: &Run| {
        let (mark, mut marks) = (run.mark("table").unwrap(), marks.lock().unwrap());
        mark.admit(marks.get(&mark).copied(), run.fence()).map(|()| marks.insert(mark, run.fence())).is_ok()
    });
    let job = move |run: Run| {
        let (write, earlier) = (write.clone(), earlier.lock().unwrap().insert(run.slot(), run.clone()));
        async move {
            assert!(write(&run));
            assert!(!write(&earlier.ok_or("the first attempt fails")?));
            sleep(MINUTE * 5 / 2).await;
            write(&run).then_some(()).ok_or("fenced out")
        }
    };
    let _schedule = minutely(&node, AtLeastOnce::attempts(2)).overlap(Overlap::Allow).run(job).await.unwrap();
    sleep(MINUTE * 9).await;
    let done = reports(&log).into_iter().filter(|(_, outcome)| *outcome == "done");
    assert_eq!(done.map(|(slot, _)| slot).collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6]);
}

#[tokio::test(start_paused = true)]
async fn a_note_outlasts_failed_runs_and_ends_with_a_success_that_leaves_none() {
    let stage = Stage::new();
    let (tell, inherited) = mpsc::channel();
    let job = move |run: Run| {
        tell.send(run.term().inherited().map(|note| note.bytes()[0])).unwrap();
        let (note, result) = match (minute(run.slot()), run.attempt()) {
            (1, _) => (Some(1), Ok(())),
            (2, 1) => (None, Err("early")),
            (2, 2) => (Some(2), Err("halfway")),
            _ => (None, Ok(())),
        };
        note.into_iter().for_each(|note: u8| run.term().leave_note(vec![note]).unwrap());
        ready(result)
    };
    let _schedule = minutely(&stage.node("a").await, AtLeastOnce::default()).run(job).await.unwrap();
    sleep(MINUTE * 7 / 2).await;
    assert_eq!(Vec::from_iter(inherited.try_iter()), [None, Some(1), Some(1), Some(2), None]);
}

#[tokio::test(start_paused = true)]
async fn a_note_outlasts_a_manual_run_that_cannot_begin() {
    let stage = Stage::new();
    let (tell, inherited) = mpsc::channel();
    let job = move |run: Run| {
        tell.send(run.term().inherited().map(|note| note.bytes()[0])).unwrap();
        ready(run.term().leave_note(vec![1]))
    };
    let schedule = minutely(&stage.node("a").await, AtLeastOnce::default()).run(job).await.unwrap();
    schedule.run_now().await.unwrap();

    stage.faults.always(Verb::ReadSchedule, Fault::Error(StoreErrorKind::Unreachable));
    schedule.run_now().await.unwrap_err();
    stage.faults.heal();
    schedule.run_now().await.unwrap();
    assert_eq!(Vec::from_iter(inherited.try_iter()), [None, Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_backfill_takes_the_window_and_the_place_of_a_retry() {
    let stage = Stage::new();
    let (tell, windows) = mpsc::channel();
    let job = move |run: Run| {
        tell.send((minute(run.since()), minute(run.slot()))).unwrap();
        ready(if run.occasion() == Occasion::Due { Err("no") } else { Ok(()) })
    };
    let schedule = minutely(&stage.node("a").await, AtLeastOnce::attempts(2)).retry_pause(SECOND * 30);
    let schedule = schedule.run(job).await.unwrap();
    sleep(MINUTE * 2 + SECOND * 5).await;
    let past = schedule.past().await.unwrap();
    assert!(matches!(past[..], [PastRun { attempts: 2, .. }]), "only the first slot is finished: {past:?}");
    assert_eq!(Vec::from_iter(windows.try_iter()), [(0, 1), (0, 1), (0, 2)]);

    let waiting = past[0].slot.plus(60);
    schedule.run_now().await.unwrap();
    schedule.backfill(waiting..=waiting).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(Vec::from_iter(windows.try_iter()), [(0, 2), (0, 2), (2, 3)]);
    assert!(schedule.past().await.unwrap().iter().map(PastRun::is_manual).eq([true, true, false, false]));
}

#[tokio::test(start_paused = true)]
async fn a_slot_behind_a_retry_runs_when_another_replica_has_ended_that_retry() {
    let stage = Stage::new();
    let (tell, slots) = mpsc::channel();
    let job = move |run: Run| {
        tell.send(run.slot()).unwrap();
        ready(if (run.occasion(), minute(run.slot())) == (Occasion::Due, 1) { Err("no") } else { Ok(()) })
    };
    let schedule = minutely(&stage.node("a").await, AtLeastOnce::default()).retry_pause(MINUTE * 10);
    let _schedule = schedule.run(job.clone()).await.unwrap();
    sleep(MINUTE * 2 + SECOND * 5).await;
    let failed = slots.try_recv().unwrap();
    let operator = minutely(&stage.node("b").await, AtLeastOnce::default()).attach(job).await.unwrap();
    operator.backfill(failed..=failed).await.unwrap();
    sleep(SECOND * 11).await;
    assert_eq!(Vec::from_iter(slots.try_iter().map(minute)), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_takes_too_long_or_panics_has_failed_and_is_tried_again() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let job = |run: Run| async move {
        match run.attempt() {
            1 => pending().await,
            2 => panic!("a bug"),
            3 => Err("no network"),
            _ => Ok(()),
        }
    };
    let schedule = minutely(&node, AtLeastOnce::default()).at_most_for(10 * SECOND).run(job).await.unwrap();
    sleep(MINUTE + 30 * SECOND).await;
    assert_eq!(reports(&log), [(1, "failed"), (1, "failed"), (1, "failed"), (1, "done")]);
    let past = schedule.past().await.unwrap();
    assert_eq!((past.len(), past[0].attempts, &past[0].outcome), (1, 4, &SlotOutcome::Done));
}
