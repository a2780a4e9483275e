//! Jobs that take longer than they may.

use super::super::stage::{SECOND, Stage};
use super::{MINUTE, Runs, minutely, reports};
use leasehold::schedule::{AtLeastOnce, AtMostOnce, Overlap, Run, SlotOutcome};
use std::future::pending;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_job_longer_than_its_interval_is_never_run_beside_itself() {
    for (overlap, expected) in [(Overlap::Skip, vec![1, 4, 7, 10]), (Overlap::Queue, vec![1, 2, 3, 4])] {
        let stage = Stage::new();
        let (runs, mut schedules) = (Runs::default(), Vec::new());
        for id in ["a", "b", "c"] {
            let node = stage.node(id).await;
            let schedule = minutely(&node, AtMostOnce).overlap(overlap).run(runs.job(MINUTE * 5 / 2)).await;
            schedules.push(schedule.unwrap());
        }
        sleep(MINUTE * 11).await;
        assert_eq!(runs.slots()[..4], expected, "{overlap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn runs_that_may_overlap_are_made_side_by_side_each_slot_once() {
    let stage = Stage::new();
    let (runs, mut schedules) = (Runs::default(), Vec::new());
    for id in ["a", "b"] {
        let node = stage.node(id).await;
        let builder = minutely(&node, AtLeastOnce::default()).overlap(Overlap::Allow);
        schedules.push(builder.run(runs.job(MINUTE * 5 / 2)).await.unwrap());
    }
    sleep(MINUTE * 30 + SECOND).await;
    assert_eq!(runs.slots(), (1..=30).collect::<Vec<_>>());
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
