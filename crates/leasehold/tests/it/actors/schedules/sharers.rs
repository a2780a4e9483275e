//! A schedule whose lease has sharers.

use super::{MINUTE, Runs, minutely};
use crate::actors::{
    sharing::{start, term_of},
    stage::{SECOND, Stage},
};
use leasehold::schedule::AtLeastOnce;
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn each_slot_runs_once_beside_sharers_that_leave_no_gap() {
    let stage = Stage::new();
    let runs = Runs::default();
    let mut schedules = Vec::new();
    for id in ["a", "b"] {
        schedules.push(minutely(&stage.node(id).await, AtLeastOnce).run(runs.job(SECOND)).await.unwrap());
    }
    let reader = stage.node("r").await;
    for _ in 0..200 {
        let _sharer = start(reader.lease("minutely").shared(), 5 * SECOND).await;
    }
    assert_eq!(runs.slots(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_drains_does_not_wait_for_sharers() {
    let stage = Stage::new();
    let runs = Runs::default();
    let schedule = minutely(&stage.node("a").await, AtLeastOnce).run(runs.job(SECOND)).await.unwrap();
    let reader = stage.node("r").await;
    let share = || reader.lease("minutely").shared().try_once();
    let _sharer = start(share(), 10 * MINUTE).await;
    sleep(MINUTE + 10 * SECOND).await;
    assert!(term_of(share()).await.is_err());
    timeout(SECOND, schedule.drain()).await.unwrap();
    sleep(SECOND).await;
    assert!(term_of(share()).await.is_ok() && runs.all().is_empty());
}
