//! Slots that fall due while the replicas or the store are down.

use super::super::stage::{MS, SECOND, Stage, until};
use super::{MINUTE, Runs, minutely, reports};
use leasehold::{
    Stopped,
    schedule::{AtLeastOnce, AtMostOnce, Missed, Run},
    store::StoreErrorKind,
};
use leasehold_testkit::{Fault, faults::Mix};
use std::time::Duration;
use tokio::time::sleep;

/// B110: a deploy, in the middle of a run and over a slot.
#[tokio::test(start_paused = true)]
async fn a_job_cut_short_by_a_deploy_leaves_its_slot_to_the_next_replica() {
    let stage = Stage::new();
    let runs = Runs::default();
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    let job = |runs: Runs, patient: bool| {
        move |run: Run| {
            runs.note(&run);
            async move {
                if patient {
                    run.term().quiescing().await;
                    return Err("half done");
                }
                Ok(())
            }
        }
    };
    let _leaving = minutely(&a, AtLeastOnce::default())
        .jitter(Duration::ZERO)
        .run(job(runs.clone(), true))
        .await
        .unwrap();
    sleep(MINUTE / 2).await;
    until("a runs it", || runs.slots() == [1]).await;
    let _staying = minutely(&b, AtLeastOnce::default()).run(job(runs.clone(), false)).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(a.shutdown(5 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    assert_eq!(runs.all(), [(1, "a".to_owned(), 1), (1, "b".to_owned(), 1)], "nobody failed");
}

/// B110: all were down over three slots.
#[tokio::test(start_paused = true)]
async fn what_was_missed_while_all_were_down_is_made_up_for_or_told() {
    let window = Duration::from_secs(3_600);
    for (missed, expected) in [
        (Missed::RunLatest, vec![1, 4, 5]),
        (Missed::CatchUp { max: 2, window }, vec![1, 3, 4, 5]),
        (Missed::Skip, vec![1, 4, 5]),
    ] {
        let stage = Stage::new();
        let runs = Runs::default();
        let node = stage.node("a").await;
        let schedule = minutely(&node, AtMostOnce).missed(missed).run(runs.job(MS)).await.unwrap();
        sleep(MINUTE + SECOND).await;
        assert_eq!(schedule.stop(SECOND).await, Stopped::Clean);
        sleep(MINUTE * 3).await;
        let (node, log) = stage.told("b").await;
        let _schedule = minutely(&node, AtMostOnce).missed(missed).run(runs.job(MS)).await.unwrap();
        sleep(MINUTE).await;
        assert_eq!(runs.slots(), expected, "{missed:?}");
        assert_eq!(reports(&log)[0], (2, "missed"));
    }
}

/// B107: a clock that is set back, and one that is set forward.
#[tokio::test(start_paused = true)]
async fn no_slot_is_run_twice_or_lost_when_the_clock_is_set() {
    let stage = Stage::new();
    let runs = Runs::default();
    let node = stage.node("a").await;
    let _schedule = minutely(&node, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(MINUTE * 5 + SECOND).await;
    stage.wall.set_by(-300_000);
    sleep(MINUTE * 6).await;
    assert_eq!(runs.slots(), [1, 2, 3, 4, 5, 6]);
    // Ten minutes forward: what was jumped over counts as missed.
    stage.wall.set_by(600_000);
    sleep(MINUTE).await;
    assert_eq!(runs.slots()[6..], [16, 17]);
}

/// I7: requests and answers are lost, late and doubled; the promise holds.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_slot_is_run_at_most_once_whatever_becomes_of_requests() {
    assert_at_most_once_under_faults(0..3).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_a_slot_is_run_at_most_once_whatever_becomes_of_requests() {
    assert_at_most_once_under_faults(3..20).await;
}

async fn assert_at_most_once_under_faults(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let stage = Stage::new();
        let (runs, mut schedules) = (Runs::default(), Vec::new());
        for id in ["a", "b", "c"] {
            let node = stage.node(id).await;
            schedules.push(minutely(&node, AtMostOnce).run(runs.job(SECOND)).await.unwrap());
        }
        let faults = vec![
            Fault::LoseRequest,
            Fault::LoseReply,
            Fault::Late(3 * SECOND),
            Fault::Slow(3 * SECOND),
            Fault::Error(StoreErrorKind::Unreachable),
        ];
        stage.faults.seeded(Mix { seed, chance: 0.3, faults });
        sleep(MINUTE * 60).await;
        stage.faults.heal();
        sleep(MINUTE * 3).await;
        let slots = runs.slots();
        assert!(slots.windows(2).all(|pair| pair[0] < pair[1]), "seed {seed}: {slots:?}");
        assert!(slots.contains(&62), "seed {seed}: it goes on afterwards: {slots:?}");
    }
}

/// B112: the retry of a daily job does not wait for the next slot.
#[tokio::test(start_paused = true)]
async fn a_run_whose_lease_was_lost_is_repeated_once_the_store_is_back_and_not_at_the_next_slot() {
    let stage = Stage::new();
    let runs = Runs::default();
    let node = stage.node("a").await;
    let daily = node.schedule("daily", AtLeastOnce::default()).cron("0 2 * * *", "UTC");
    let _schedule = daily.run(runs.job(MINUTE)).await.unwrap();
    sleep(MINUTE * 120 + SECOND).await;
    assert_eq!(runs.slots(), [120]);
    stage.faults.everything(&Fault::LoseRequest);
    sleep(MINUTE / 2).await;
    stage.faults.heal();
    sleep(MINUTE / 2).await;
    assert_eq!(runs.all(), [(120, "a".to_owned(), 1), (120, "a".to_owned(), 2)]);
}

#[tokio::test(start_paused = true)]
async fn catching_up_skips_current_slots_only_if_the_job_outlasts_its_interval() {
    for (takes, expected) in [(40, (1..=14).collect()), (100, vec![1, 2, 3, 4, 11, 13])] {
        let (stage, runs) = (Stage::new(), Runs::default());
        let node = stage.node("a").await;
        let missed = Missed::CatchUp { max: 9, window: MINUTE * 60 };
        let start = || minutely(&node, AtMostOnce).missed(missed).run(runs.job(SECOND * takes));
        let before = start().await.unwrap();
        sleep(SECOND).await;
        before.drain().await;
        sleep(MINUTE * 4).await;
        let _after = start().await.unwrap();
        sleep(MINUTE * 10).await;
        assert_eq!(runs.slots(), expected);
    }
}
