//! A replica with an earlier definition or job undoes no deploy, but a rollback does.

use super::super::stage::{MS, SECOND, Stage, leads, name_of, obeys};
use super::{MINUTE, Runs, minutely};
use leasehold::{
    Node,
    schedule::{AtLeastOnce, Schedule},
    store::{StoreErrorKind, Verb},
};
use leasehold_core::schedule::{Ledger, change};
use leasehold_testkit::Fault;
use std::time::Duration;
use tokio::time::sleep;

/// What is deployed: the minutes between two slots, and the version of the job.
type Release = (u32, Option<&'static str>);

const OLD: Release = (1, Some("old"));
const NEW_JOB: Release = (1, Some("new"));
const NEW_TIMES_AND_JOB: Release = (2, Some("new"));

/// Starts a replica whose job takes so long, and lets it read the ledger.
async fn start(node: &Node, (minutes, version): Release, runs: &Runs, takes: Duration) -> Schedule {
    let mut schedule = minutely(node, AtLeastOnce::default()).every(MINUTE * minutes);
    if let Some(version) = version {
        schedule = schedule.job_version(version);
    }
    let schedule = schedule.run(runs.job(takes)).await.unwrap();
    sleep(SECOND).await;
    schedule
}

/// Returns a stage on which `release` was deployed, and whose replica has stopped.
async fn after(release: Release) -> Stage {
    let stage = Stage::new();
    start(&stage.node("a").await, release, &Runs::default(), MS).await.drain().await;
    stage
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_starts_with_a_replaced_job_runs_nothing() {
    for (release, slots) in [(NEW_JOB, &[1, 2, 3, 4][..]), (NEW_TIMES_AND_JOB, &[2, 4])] {
        let (stage, old, new) = (after(OLD).await, Runs::default(), Runs::default());
        let _updated = start(&stage.node("a").await, release, &new, MS).await;
        let _stale = start(&stage.node("b").await, OLD, &old, MS).await;
        sleep(MINUTE * 4).await;
        assert_eq!((&new.slots()[..], old.slots()), (slots, vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_starts_with_replaced_times_follows_the_new_ones() {
    let (stage, runs) = (after((1, None)).await, Runs::default());
    let _updated = start(&stage.node("a").await, (2, None), &runs, MS).await;
    let _stale = start(&stage.node("b").await, (1, None), &runs, MS).await;
    sleep(MINUTE * 4).await;
    assert_eq!(runs.slots(), [2, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_deploy_is_back_with_its_first_replica_although_a_stale_one_has_started_before() {
    let (stage, old, new) = (after(OLD).await, Runs::default(), Runs::default());
    start(&stage.node("a").await, NEW_JOB, &new, MS).await.drain().await;
    let _stale = start(&stage.node("b").await, OLD, &old, MS).await;
    sleep(MINUTE).await;
    let _updated = start(&stage.node("a").await, NEW_JOB, &new, MS).await;
    sleep(MINUTE * 3).await;
    assert_eq!((old.slots(), new.slots()), (vec![1], vec![2, 3, 4]));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_takes_effect_when_the_last_newer_replica_has_stopped() {
    for (old_release, new_release) in [(OLD, NEW_JOB), (OLD, NEW_TIMES_AND_JOB), ((1, None), (2, None))] {
        let (stage, old) = (after(old_release).await, Runs::default());
        let newer = start(&stage.node("a").await, new_release, &Runs::default(), MS).await;
        let _rolled_back = start(&stage.node("b").await, old_release, &old, MS).await;
        newer.drain().await;
        sleep(MINUTE * 3).await;
        assert_eq!(old.slots(), [1, 2, 3], "{new_release:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_rollback_that_has_lasted_a_day_is_not_undone_either() {
    let (good, bad) = ((60, Some("good")), (60, Some("bad")));
    let (stage, good_runs, bad_runs) = (after(good).await, Runs::default(), Runs::default());
    start(&stage.node("a").await, bad, &bad_runs, MS).await.drain().await;
    let _rolled_back = start(&stage.node("a").await, good, &good_runs, MS).await;
    sleep(MINUTE * 60 * 25).await;
    let _stale = start(&stage.node("b").await, bad, &bad_runs, MS).await;
    sleep(MINUTE * 60 * 4).await;
    assert_eq!((good_runs.slots().len(), bad_runs.slots()), (29, vec![]));
}

/// The newer replica dies between two runs, or during one. It stays on its roster until the test has ended.
#[tokio::test(start_paused = true)]
async fn a_replica_that_stands_by_takes_over_the_work_that_a_killed_one_leaves() {
    for (takes, expected) in [(MS, (13, 1)), (MINUTE * 60, (1, 2))] {
        let (stage, old, new) = (after(OLD).await, Runs::default(), Runs::default());
        start(&stage.node("a").await, NEW_JOB, &new, MS).await.drain().await;
        let node = stage.node("a").await;
        let _killed = start(&node, NEW_JOB, &new, takes).await;
        let _standing_by = start(&stage.node("b").await, OLD, &old, MS).await;
        sleep(MINUTE * 10).await;
        stage.faults.always(Verb::Withdraw, Fault::Error(StoreErrorKind::Unreachable));
        let _ = node.shutdown(Duration::ZERO).await;
        sleep(MINUTE * 4).await;
        assert_eq!(old.all().first().map(|(slot, _, attempt)| (*slot, *attempt)), Some(expected));
    }
}

/// No slot of the newer times falls due, so nothing is overdue.
#[tokio::test(start_paused = true)]
async fn a_release_that_keeps_crashing_does_not_hold_up_its_rollback() {
    for (good, bad) in [(OLD, (600, Some("new"))), ((1, None), (600, None))] {
        let (stage, runs) = (after(good).await, Runs::default());
        stage.faults.always(Verb::Withdraw, Fault::Error(StoreErrorKind::Unreachable));
        for id in ["a", "b"] {
            let node = stage.node(id).await;
            let _killed = start(&node, bad, &Runs::default(), MS).await;
            let _ = node.shutdown(Duration::ZERO).await;
        }
        let _rolled_back = start(&stage.node("c").await, good, &runs, MS).await;
        sleep(MINUTE * 3).await;
        assert_eq!(runs.slots(), [1, 2, 3], "{bad:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_run_is_no_reason_to_bring_a_replaced_job_back() {
    let (stage, old, new) = (after(OLD).await, Runs::default(), Runs::default());
    let _updated = start(&stage.node("a").await, NEW_JOB, &new, MINUTE * 6 + SECOND).await;
    let _stale = start(&stage.node("b").await, OLD, &old, MS).await;
    sleep(MINUTE * 9).await;
    assert_eq!((new.slots(), old.slots()), (vec![1, 8], vec![]));
}

/// No other replica may run a slot, so the leader must not stand by.
#[tokio::test(start_paused = true)]
async fn a_leader_runs_its_job_although_a_follower_has_a_newer_one() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let mut replicas = Vec::new();
    for (id, version) in [("a", "old"), ("b", "new")] {
        let node = stage.node(id).await;
        let election = node.election("leader").lead(obeys).await.unwrap();
        if id == "a" {
            leads(&election).await;
        }
        let schedule = minutely(&node, AtLeastOnce::default()).job_version(version).led_by(&election);
        replicas.push((schedule.run(runs.job(MS)).await.unwrap(), election));
        sleep(SECOND).await;
    }
    sleep(MINUTE * 2).await;
    assert_eq!(runs.slots(), [1, 2]);
}

/// An earlier release replaces the definition, and leaves the list of deploys as it is.
#[tokio::test(start_paused = true)]
async fn a_deploy_outlasts_a_stale_replica_of_an_earlier_release() {
    let (stage, runs) = (after(OLD).await, Runs::default());
    let name = name_of("minutely");
    let read = |ledger: &mut Ledger| ledger.definition.clone();
    let (replaced, _) = change(&*stage.store, &name, None, || unreachable!(), read).await.unwrap();
    let _updated = start(&stage.node("a").await, NEW_TIMES_AND_JOB, &runs, MS).await;
    let bring_back = |ledger: &mut Ledger| ledger.definition = replaced.clone();
    change(&*stage.store, &name, None, || unreachable!(), bring_back).await.unwrap();
    sleep(MINUTE * 6).await;
    assert!(runs.slots().ends_with(&[4, 6]), "{:?}", runs.slots());
}
