//! A schedule whose lease has sharers.

use super::{MINUTE, Runs, minutely};
use crate::actors::{
    sharing::{start, term_of},
    stage::{SECOND, Stage, leads, obeys},
};
use leasehold::schedule::AtMostOnce;
use leasehold_core::Verb;
use leasehold_testkit::Fault;
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn each_slot_runs_once_beside_sharers_that_leave_no_gap() {
    let stage = Stage::new();
    let runs = Runs::default();
    let mut schedules = Vec::new();
    for id in ["a", "b"] {
        schedules.push(minutely(&stage.node(id).await, AtMostOnce).run(runs.job(SECOND)).await.unwrap());
    }
    let reader = stage.node("r").await;
    for _ in 0..200 {
        let _sharer = start(reader.lease("minutely").shared(), 5 * SECOND).await;
    }
    assert_eq!(runs.slots(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_will_not_run_its_slot_holds_no_sharer_up() {
    for why in ["drained", "paused", "not leading"] {
        let stage = Stage::new();
        let runs = Runs::default();
        let node = stage.node("a").await;
        let election = node.election("leader").lead(obeys).await.unwrap();
        leads(&election).await;
        let schedule = minutely(&node, AtMostOnce).led_by(&election).run(runs.job(SECOND)).await.unwrap();
        let reader = stage.sound("r").await;
        let share = || reader.lease("minutely").shared().try_once();
        let _sharer = start(share(), 10 * MINUTE).await;
        sleep(MINUTE + 10 * SECOND).await;
        assert!(term_of(share()).await.is_err());
        match why {
            "drained" => timeout(SECOND, schedule.drain()).await.unwrap(),
            "paused" => schedule.pause("a backup").await.unwrap(),
            _ => {
                stage.faults.always(Verb::ReadSchedule, Fault::Hang);
                let _ = election.stop(SECOND).await;
            }
        }
        for pause in [SECOND, MINUTE] {
            sleep(pause).await;
            assert!(term_of(share()).await.is_ok() && runs.all().is_empty(), "{why}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_resumed_schedule_queues_again_whatever_the_ttl_of_the_sharers() {
    let stage = Stage::new();
    let runs = Runs::default();
    let schedule = minutely(&stage.node("a").await, AtMostOnce).run(runs.job(SECOND)).await.unwrap();
    schedule.pause("a backup").await.unwrap();
    let reader = stage.node("r").await;
    for second in 0..140 {
        let _sharer = start(reader.lease("minutely").shared().ttl(60 * MINUTE), 5 * SECOND).await;
        if second == 70 {
            schedule.resume().await.unwrap();
        }
    }
    assert_eq!(runs.slots(), [2]);
}
