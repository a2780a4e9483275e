//! How soon schedules go on after the store has failed, and what their retries cost it.

use super::super::stage::{Lines, MS, SECOND, Stage};
use super::{MINUTE, Runs, minutely};
use leasehold::{
    Node,
    schedule::{AtLeastOnce, AtMostOnce, Schedule},
    store::{StoreErrorKind, Verb},
};
use leasehold_testkit::Fault;
use tokio::time::sleep;

/// Schedules that each have one slot during a failure that begins now.
async fn schedules(node: &Node, count: usize, runs: &Runs) -> Vec<Schedule> {
    let mut all = Vec::new();
    for at in 0..count {
        all.push(node.schedule(format!("s{at}"), AtMostOnce).every(MINUTE).run(runs.job(MS)).await.unwrap());
    }
    sleep(SECOND).await;
    all
}

#[tokio::test(start_paused = true)]
async fn all_schedules_go_on_soon_after_an_outage() {
    for count in [1, 20] {
        let (stage, runs) = (Stage::new(), Runs::default());
        let _schedules = schedules(&stage.node("a").await, count, &runs).await;
        stage.faults.everything(&Fault::Error(StoreErrorKind::Unreachable));
        sleep(2 * MINUTE).await;
        stage.faults.heal();
        sleep(7 * SECOND).await;
        assert_eq!(runs.slots().iter().filter(|slot| **slot == 2).count(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn answers_to_other_requests_do_not_hurry_a_failing_one_for_long() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let node = stage.node("a").await;
    let _schedules = schedules(&node, 20, &runs).await;
    tokio::spawn(node.lease("l").ttl(SECOND).hold(|_| sleep(60 * MINUTE)));
    stage.faults.always(Verb::ReadSchedule, Fault::Error(StoreErrorKind::Unreachable));
    sleep(3 * MINUTE).await;
    let before = stage.faults.count(Verb::ReadSchedule);
    sleep(MINUTE).await;
    assert!(stage.faults.count(Verb::ReadSchedule) - before <= 20 * 4);
}

#[tokio::test(start_paused = true)]
async fn a_write_of_the_ledger_that_is_never_answered_is_repeated() {
    for lost in [vec![Fault::Hang], vec![Fault::HangAfter], vec![Fault::None, Fault::Hang]] {
        let (stage, runs) = (Stage::new(), Runs::default());
        let _schedules = schedules(&stage.node("a").await, 1, &runs).await;
        stage.faults.next(Verb::WriteSchedule, lost.clone());
        sleep(2 * MINUTE + 30 * SECOND).await;
        assert_eq!(runs.slots(), [1, 2], "I20: {lost:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_renews_but_cannot_write_the_ledger_leaves_the_schedule_to_another() {
    // The writes fail from the claim of the first slot on, or from the end of its job on.
    for fails_after in [30 * SECOND, 63 * SECOND] {
        for fault in [Fault::Error(StoreErrorKind::Unreachable), Fault::Hang] {
            let (stage, runs) = (Stage::new(), Runs::default());
            let (broken, faults, _) = stage.apart("a").await;
            let _a = minutely(&broken, AtLeastOnce::default()).run(runs.job(6 * SECOND)).await.unwrap();
            sleep(fails_after).await;
            faults.always(Verb::WriteSchedule, fault.clone());
            sleep(65 * SECOND - fails_after).await;
            let _b = minutely(&stage.sound("b").await, AtLeastOnce::default())
                .run(runs.job(6 * SECOND))
                .await
                .unwrap();

            sleep(4 * MINUTE + 45 * SECOND).await;
            let by_b: Vec<i64> = runs.all().iter().filter(|run| run.1 == "b").map(|run| run.0).collect();
            assert_eq!(by_b, [1, 2, 3, 4, 5], "I19: {fault:?} after {fails_after:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_names_why_the_end_of_a_run_cannot_be_recorded() {
    let (lines, _captured) = Lines::capture();
    let (stage, runs) = (Stage::new(), Runs::default());
    let _a =
        minutely(&stage.node("a").await, AtLeastOnce::default()).run(runs.job(6 * SECOND)).await.unwrap();
    sleep(63 * SECOND).await;
    stage.faults.always(Verb::WriteSchedule, Fault::Error(StoreErrorKind::Unreachable));
    sleep(25 * SECOND).await;
    let warnings = lines.with("WARN");
    let cause = StoreErrorKind::Unreachable.to_string();
    assert!(warnings.iter().any(|line| line.contains("minutely") && line.contains(&cause)), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_the_lease_survives_does_not_repeat_a_finished_run() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let hourly =
        stage.node("a").await.schedule("hourly", AtLeastOnce::default()).every(60 * MINUTE).ttl(10 * MINUTE);
    let _a = hourly.run(runs.job(6 * SECOND)).await.unwrap();
    sleep(60 * MINUTE + 3 * SECOND).await;
    stage.faults.everything(&Fault::Error(StoreErrorKind::Unreachable));
    sleep(5 * MINUTE).await;
    stage.faults.heal();
    sleep(30 * MINUTE).await;
    assert_eq!(runs.slots(), [60]);
}
