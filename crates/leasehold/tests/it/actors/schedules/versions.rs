//! A job with a version never runs at the times of another job.

use super::super::stage::{MS, SECOND, Stage, name_of};
use super::{MINUTE, Runs, impose, minutely, reports};
use leasehold::{
    Node,
    schedule::{AtLeastOnce, AtMostOnce, Run, Schedule, Timetable},
    store::{StoreErrorKind, Verb},
};
use leasehold_core::schedule::{Ledger, change};
use leasehold_testkit::Fault;
use tokio::time::sleep;

/// The version `full`, every ten minutes.
async fn old(node: &Node, runs: &Runs) -> Schedule {
    let schedule = minutely(node, AtLeastOnce::default()).every(MINUTE * 10).job_version("full");
    let schedule = schedule.run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    schedule
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_replica_follows_new_times_only_if_they_are_known_to_be_for_its_job() {
    for (versions, follows) in [
        (&[Some("full")][..], true),
        (&[Some("delta")], false),
        (&[None], false),
        (&[Some("full"), Some("delta")], false),
    ] {
        let (stage, runs) = (Stage::new(), Runs::default());
        let _old = old(&stage.node("a").await, &runs).await;
        // The newer replicas stay on their roster but run nothing, as if they were killed.
        stage.faults.always(Verb::Withdraw, Fault::Error(StoreErrorKind::Unreachable));
        for version in versions {
            let newer = minutely(&stage.node("b").await, AtMostOnce).revision(1);
            let newer = version.iter().fold(newer, |newer, version| newer.job_version(version));
            let newer = newer.run(Runs::default().job(MS)).await.unwrap();
            sleep(SECOND * 25).await;
            let _ = newer.stop(SECOND).await;
        }
        sleep(SECOND * 40).await;
        assert_eq!(runs.slots(), if follows { vec![1] } else { vec![] }, "{versions:?}");
        // A replica that was killed counts as alive for up to four hours.
        sleep(MINUTE * 260).await;
        assert!(runs.slots().ends_with(&[250, 260]), "it goes back to its own: {:?}", runs.slots());
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_job_and_times_gives_up_the_open_slots_of_the_other_job() {
    for (version, fails, expected) in [
        ("full", false, (2, "done")),
        ("delta", false, (2, "missed")),
        ("full", true, (1, "done")),
        ("delta", true, (1, "failed")),
    ] {
        let (stage, runs) = (Stage::new(), Runs::default());
        let job = move |_: Run| async move { if fails { Err("it fails") } else { Ok(()) } };
        let canary = minutely(&stage.node("b").await, AtLeastOnce::default()).job_version(version);
        let canary = canary.retry_pause(SECOND * 20).run(job).await.unwrap();
        sleep(MINUTE + SECOND).await;
        canary.drain().await;
        sleep(if fails { SECOND } else { MINUTE }).await;
        let (node, log) = stage.told("a").await;
        let _rolled_back = old(&node, &runs).await;
        sleep(MINUTE).await;
        assert_eq!(reports(&log), [expected], "{version}");
        assert_eq!(runs.slots().is_empty(), version != "full");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_stands_by_takes_over_when_no_other_is_known_and_nothing_runs() {
    let (stage, runs) = (Stage::new(), Runs::default());
    let schedule = old(&stage.node("a").await, &runs).await;
    let theirs = Timetable::every(MINUTE).unwrap();
    impose(&stage, &theirs).await;
    // It finds that out at its own next slot.
    sleep(MINUTE * 10 + SECOND * 30).await;
    assert_eq!((schedule.definition().await.unwrap().timetable, runs.slots()), (theirs, vec![]));
    sleep(MINUTE * 10).await;
    assert_eq!(runs.slots().into_iter().filter(|slot| *slot != 10).collect::<Vec<_>>(), [20]);
}

#[tokio::test(start_paused = true)]
async fn a_definition_that_a_restore_has_undone_is_put_in_force_again() {
    for version in ["full", "delta"] {
        let (stage, runs, name) = (Stage::new(), Runs::default(), name_of("minutely"));
        let _old = old(&stage.node("a").await, &Runs::default()).await;
        let mut backup = None;
        change(&*stage.store, &name, None, || unreachable!(), |ledger| backup = Some(ledger.clone()))
            .await
            .unwrap();
        let newer = minutely(&stage.node("b").await, AtMostOnce).job_version(version);
        let newer = newer.run(runs.job(MS)).await.unwrap();
        sleep(MINUTE * 2 + SECOND * 30).await;
        let restore = |ledger: &mut Ledger| *ledger = backup.clone().unwrap();
        change(&*stage.store, &name, None, || unreachable!(), restore).await.unwrap();
        sleep(MINUTE * 3).await;
        assert_eq!(newer.definition().await.unwrap().timetable, Timetable::every(MINUTE).unwrap());
        assert!(version == "full" || runs.slots().ends_with(&[4, 5]), "{:?}", runs.slots());
    }
}
