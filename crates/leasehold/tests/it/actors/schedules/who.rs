//! Who runs a slot: one of the replicas, the one that leads, or nobody.

use super::super::stage::{MS, SECOND, Stage, leads, obeys, until};
use super::{MINUTE, Runs, minutely, reports};
use leasehold::{
    BoxError,
    schedule::{AtLeastOnce, AtMostOnce, Run},
};
use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

/// B113: a job that is shorter than the clocks differ.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn each_slot_is_run_once_by_replicas_whose_clocks_differ() {
    let stage = Stage::new();
    let runs = Runs::default();
    let mut schedules = Vec::new();
    for (number, ahead) in [-90_000, -700, 0, 1_300, 90_000].into_iter().enumerate() {
        let wall = stage.wall.apart();
        wall.set_by(ahead);
        let node = stage.at(&format!("r{number}"), wall).await;
        schedules.push(minutely(&node, AtMostOnce).run(runs.job(MS)).await.unwrap());
    }
    sleep(MINUTE * 300).await;
    let slots = runs.slots();
    assert!(slots.len() >= 300, "{}", slots.len());
    assert!(slots.windows(2).all(|pair| pair[1] == pair[0] + 1), "{slots:?}");
}

/// I10, B90: between slots nobody asks the store for anything, for two hours.
#[tokio::test(start_paused = true)]
async fn idle_schedules_ask_the_store_nothing() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let runs = Runs::default();
    let _nightly =
        node.schedule("nightly", AtMostOnce).cron("0 2 * * *", "UTC").run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    let before = stage.faults.total();
    sleep(MINUTE * 118).await;
    assert_eq!(stage.faults.total(), before);
    sleep(MINUTE * 2).await;
    assert_eq!(runs.slots(), [120]);
}

/// B112: the lease is renewed while the job runs, and a run after a kill has a higher fence.
#[tokio::test(start_paused = true)]
async fn a_crash_repeats_the_slot_at_another_replica_under_a_higher_fence() {
    let stage = Stage::new();
    let fences = Arc::new(Mutex::new(Vec::new()));
    let a = stage.node("a").await;
    let job = |node: &str| {
        let (fences, name) = (fences.clone(), node.to_owned());
        move |run: Run| {
            fences.lock().unwrap().push((name.clone(), run.fence(), run.attempt()));
            let crashes = run.attempt() == 1;
            async move {
                if crashes {
                    pending::<()>().await;
                }
                Ok::<_, BoxError>(())
            }
        }
    };
    let first = minutely(&a, AtLeastOnce::default()).jitter(Duration::ZERO).run(job("a")).await.unwrap();
    let (b_node, log) = stage.told("b2").await;
    let _second = minutely(&b_node, AtLeastOnce::default()).run(job("b")).await.unwrap();
    sleep(MINUTE / 2).await;
    until("a runs it", || fences.lock().unwrap().len() == 1).await;
    sleep(MINUTE / 2).await;
    assert_eq!(fences.lock().unwrap().len(), 1, "the slot is not repeated while its holder lives");
    // Like a crash: the lease is not released.
    let _ = a.shutdown(Duration::ZERO).await;
    drop(first);
    until("b runs it", || fences.lock().unwrap().len() == 2).await;
    sleep(SECOND).await;
    let fences = fences.lock().unwrap().clone();
    assert_eq!((fences[0].2, fences[1].2), (1, 2));
    assert!(fences[1].1 > fences[0].1, "{fences:?}");
    assert_eq!(reports(&log), [(1, "crashed"), (1, "done")]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_holds_for_all_replicas_until_one_resumes() {
    let stage = Stage::new();
    let runs = Runs::default();
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    let here = minutely(&a, AtMostOnce).run(runs.job(MS)).await.unwrap();
    let there = minutely(&b, AtMostOnce).run(runs.job(MS)).await.unwrap();
    sleep(SECOND).await;
    here.pause("migration").await.unwrap();
    sleep(MINUTE * 3).await;
    assert_eq!(runs.slots(), [0; 0]);
    assert_eq!(&*there.paused().await.unwrap().unwrap().reason, "migration");
    there.resume().await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(runs.slots(), [4]);
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_of_an_election_runs_slots_and_the_next_one_loses_none() {
    let stage = Stage::new();
    let runs = Runs::default();
    let mut all = Vec::new();
    for id in ["a", "b"] {
        let node = stage.node(id).await;
        let election = node.election("leader").lead(obeys).await.unwrap();
        if id == "a" {
            leads(&election).await;
        }
        let schedule = minutely(&node, AtMostOnce).led_by(&election).run(runs.job(MS)).await.unwrap();
        all.push((node, election, schedule));
    }
    sleep(MINUTE * 3 + SECOND).await;
    // The leader crashes just before a slot.
    sleep(MINUTE - 2 * SECOND).await;
    let (a, election, schedule) = all.remove(0);
    let _ = a.shutdown(Duration::ZERO).await;
    drop((election, schedule));
    sleep(MINUTE).await;
    let by: BTreeMap<_, _> = runs.all().into_iter().map(|(slot, by, _)| (slot, by)).collect();
    let expected = [(1, "a"), (2, "a"), (3, "a"), (4, "b")].map(|(slot, by)| (slot, by.to_owned()));
    assert_eq!(by.into_iter().take(4).collect::<Vec<_>>(), expected);
}

/// The old leader's run ends before its term does, so nobody leads for a while who may take the run over.
#[tokio::test(start_paused = true)]
async fn the_next_leader_takes_over_the_run_that_its_predecessor_left() {
    // What stops at once has not failed. What is killed has used up an attempt.
    for (stops, attempt) in [(true, 1), (false, 2)] {
        let stage = Stage::new();
        let runs = Runs::default();
        let (a, b) = (stage.node("a").await, stage.node("b").await);
        let first = a.election("leader").lead(obeys).await.unwrap();
        leads(&first).await;
        let second = b.election("leader").lead(obeys).await.unwrap();
        let job = |runs: Runs| {
            move |run: Run| {
                runs.note(&run);
                async move {
                    if run.term().replica().as_str() == "a" {
                        run.term().quiescing().await;
                        if !stops {
                            pending::<()>().await;
                        }
                        return Err("half done");
                    }
                    Ok(())
                }
            }
        };
        let daily = |node: &leasehold::Node| {
            node.schedule("daily", AtLeastOnce::default()).cron("2 0 * * *", "UTC").jitter(Duration::ZERO)
        };
        let leaving = daily(&a).led_by(&first).run(job(runs.clone())).await.unwrap();
        sleep(MINUTE * 2 + SECOND).await;
        let _staying = daily(&b).led_by(&second).run(job(runs.clone())).await.unwrap();
        sleep(SECOND).await;
        let _ = leaving.stop(SECOND).await;
        let before = stage.faults.total();
        sleep(SECOND * 20).await;
        let asked = stage.faults.total() - before;
        assert!(asked < 40, "{asked} requests in 20 s, and nothing that b may run");
        let _ = first.stop(SECOND).await;
        leads(&second).await;
        sleep(SECOND).await;
        assert_eq!(runs.all(), [(2, "a".to_owned(), 1), (2, "b".to_owned(), attempt)]);
    }
}
