//! Deploys, rollbacks and repairs.

use super::super::stage::{MS, SECOND, Stage};
use super::{MINUTE, Runs, impose, minute, minutely, reports};
use leasehold::{
    observe::Happening,
    schedule::{AtLeastOnce, AtMostOnce, Missed, Run, ScheduleError, Timetable},
    store::{StoreErrorKind, Verb},
};
use leasehold_testkit::Fault;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_definition_holds_for_as_long_as_one_of_its_replicas_lives() {
    for (lives, is_killed) in [(MINUTE * 30, false), (SECOND * 2, true)] {
        let (stage, runs) = (Stage::new(), Runs::default());
        let (a, b) = (stage.node("a").await, stage.node("b").await);
        let _staying = minutely(&a, AtMostOnce).run(runs.job(MS)).await.unwrap();
        sleep(SECOND).await;
        let canary =
            minutely(&b, AtMostOnce).cron("0 2 1 6 *", "UTC").revision(2).run(runs.job(MS)).await.unwrap();
        sleep(lives).await;
        assert_eq!(runs.slots(), [0; 0]);
        if is_killed {
            stage.faults.always(Verb::Withdraw, Fault::Error(StoreErrorKind::Unreachable));
        }
        let _ = canary.stop(SECOND).await;
        sleep(MINUTE * 2).await;
        assert_eq!(runs.slots(), if is_killed { vec![1, 2] } else { vec![30, 31, 32] });
    }
}

#[tokio::test(start_paused = true)]
async fn a_definition_stays_whose_replicas_do_not_say_that_they_live() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let _schedule = minutely(&stage.node("a").await, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    impose(&stage, &Timetable::every(MINUTE * 5).unwrap()).await;
    sleep(MINUTE * 11).await;
    assert_eq!(runs.slots(), [5, 10]);
}

#[tokio::test(start_paused = true)]
async fn a_backlog_outlasts_a_short_pause_and_a_new_timetable() {
    for every in [MINUTE, MINUTE * 60] {
        let (stage, runs) = (Stage::new(), Runs::default());
        let node = stage.node("a").await;
        let catching_up =
            || minutely(&node, AtMostOnce).missed(Missed::CatchUp { max: 9, window: MINUTE * 9 });
        let before = catching_up().run(runs.job(MS)).await.unwrap();
        sleep(SECOND).await;
        before.drain().await;
        sleep(MINUTE * 4).await;
        before.pause("a mistake").await.unwrap();
        before.resume().await.unwrap();
        let _after = catching_up().every(every).run(runs.job(MS)).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(runs.slots(), [1, 2, 3, 4]);
    }
}

#[tokio::test(start_paused = true)]
async fn every_slot_of_a_long_outage_is_accounted_for() {
    for expression in ["* * * * *", "@every 1m"] {
        let (stage, runs) = (Stage::new(), Runs::default());
        let (node, log) = stage.told("a").await;
        let _schedule = minutely(&node, AtMostOnce).cron(expression, "UTC").run(runs.job(MS)).await.unwrap();
        sleep(SECOND).await;
        stage.wall.set_by(4_320 * 60_000);
        sleep(SECOND * 40).await;
        let ranges = log.all().into_iter().filter_map(|(_, event)| match event.what {
            Happening::SlotsSkipped(range) => Some((minute(range.first), minute(range.last), range.count)),
            _ => None,
        });
        assert_eq!(ranges.collect::<Vec<_>>(), [(1, 3_320, 3_320)]);
        assert!(reports(&log).iter().map(|(slot, _)| *slot).eq(3_321..=4_320));
    }
}

#[tokio::test(start_paused = true)]
async fn removing_a_ledger_from_the_future_lets_living_replicas_go_on() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let node = stage.node("a").await;
    let attach = || minutely(&node, AtMostOnce).attach(runs.job(MS));
    assert!(matches!(attach().await, Err(ScheduleError::NotFound { .. })));
    stage.wall.set_by(86_400_000);
    let _schedule = minutely(&node, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    stage.wall.set_by(-86_400_000);
    sleep(MINUTE * 2).await;
    attach().await.unwrap().remove().await.unwrap();
    sleep(MINUTE * 2).await;
    assert_eq!(runs.slots(), [3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_drain_lets_the_job_finish_undisturbed_and_begins_nothing() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let job = |run: Run| async move {
        sleep(SECOND * 90).await;
        if run.term().is_quiescing() { Err("disturbed") } else { Ok(()) }
    };
    let schedule = minutely(&node, AtLeastOnce::default()).run(job).await.unwrap();
    sleep(MINUTE + SECOND).await;
    schedule.drain().await;
    assert_eq!(reports(&log), [(2, "skipped-overlap"), (1, "done")]);
    sleep(MINUTE * 5).await;
    assert_eq!(reports(&log).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_waits_for_a_distant_slot_follows_a_new_definition_at_once() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    let _waiting = minutely(&a, AtMostOnce).cron("0 2 1 6 *", "UTC").run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    // As a replica that crashes, it stays on the roster of its definition, here until after the first slot.
    stage.faults.always(Verb::Withdraw, Fault::Error(StoreErrorKind::Unreachable));
    let newer = minutely(&b, AtMostOnce).revision(1).run(runs.job(MS)).await.unwrap();
    sleep(SECOND * 50).await;
    let _ = newer.stop(SECOND).await;
    sleep(SECOND * 10).await;
    assert_eq!(runs.all(), [(1, "a".to_owned(), 1)]);
}

/// Two replicas drop the job at different times, and one takes it up again soon after a slot.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn slots_that_pass_while_a_schedule_is_retired_are_not_missed() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let ((a, log), b) = (stage.told("a").await, stage.node("b").await);
    let first = minutely(&a, AtMostOnce).run(runs.job(MS)).await.unwrap();
    let second = minutely(&b, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    first.retire().await;
    sleep(MINUTE * 2).await;
    second.retire().await;
    sleep(MINUTE * 2_000).await;
    let _again = minutely(&a, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(runs.slots(), [1, 2, 2_003]);
    assert_eq!(reports(&log), [(2_003, "done")]);
    assert!(!log.all().iter().any(|(_, event)| matches!(event.what, Happening::SlotsSkipped(_))));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_moved_to_another_replica_still_makes_up_for_an_outage() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    let leaving = minutely(&a, AtMostOnce).run(runs.job(MS)).await.unwrap();
    let staying = minutely(&b, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    leaving.retire().await;
    sleep(SECOND * 5).await;
    staying.drain().await;
    sleep(MINUTE * 3).await;
    let _restarted = minutely(&b, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(runs.slots(), [3]);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_stays_retired_after_its_last_job_has_skipped_slots() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let node = stage.node("a").await;
    let schedule = minutely(&node, AtMostOnce).run(runs.job(SECOND * 150)).await.unwrap();
    sleep(MINUTE + SECOND).await;
    schedule.retire().await;
    sleep(MINUTE * 5).await;
    let _again = minutely(&node, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(runs.slots(), [1]);
}
