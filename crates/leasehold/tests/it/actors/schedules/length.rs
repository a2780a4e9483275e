//! Jobs that take longer than they may.

use super::super::stage::{SECOND, Stage};
use super::{MINUTE, minutely, reports};
use leasehold::schedule::{AtLeastOnce, Run, SlotOutcome};
use std::future::pending;
use tokio::time::sleep;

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
