//! How soon schedules go on after the store has failed, and what their retries cost it.

use super::super::stage::{MS, SECOND, Stage};
use super::{MINUTE, Runs};
use leasehold::{
    Node,
    schedule::{AtMostOnce, Schedule},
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
