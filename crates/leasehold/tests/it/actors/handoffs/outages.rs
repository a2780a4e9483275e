//! The store fails as a shutdown begins.

use super::player::{join, player};
use crate::actors::stage::{MS, SECOND, Stage, obeys};
use leasehold::{Stopped, Term};
use leasehold_core::{StoreErrorKind, Verb};
use leasehold_testkit::Fault;
use tokio::{sync::mpsc, time::sleep};

#[tokio::test(start_paused = true)]
async fn workers_flush_before_their_trust_ends() {
    for fault in [Fault::Hang, Fault::Error(StoreErrorKind::Unreachable)] {
        for phase in 0..4 {
            let stage = Stage::new();
            let (report, flushes) = mpsc::unbounded_channel();
            let work = move |term: Term| {
                let report = report.clone();
                async move {
                    term.quiescing().await;
                    sleep(3 * SECOND).await;
                    report.send(term.check().unwrap().fence()).unwrap();
                }
            };
            let mut replicas = Vec::new();
            for id in ["a", "b"] {
                let node = stage.node(id).await;
                let election = node.election("l").lead(work.clone()).await.unwrap();
                let work = work.clone();
                let group = node.shards("g", 4).lead(move |_, term| work(term)).await.unwrap();
                replicas.push((node, election, group));
            }
            sleep(10 * SECOND + phase * 830 * MS).await;
            stage.faults.everything(&fault);
            assert_ne!(replicas[0].0.shutdown(20 * SECOND).await, Stopped::Clean);
            assert_eq!(flushes.len(), 3, "{fault:?} in phase {phase}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_failed_renewal_does_not_end_the_search() {
    for fault in [Fault::Error(StoreErrorKind::Unreachable), Fault::Slow(2 * SECOND), Fault::Hang] {
        let stage = Stage::new();
        let a = player(&stage, "a").await;
        let first = join(&a.node, Some(MS), MS).await;
        let _second = join(&stage.node("b").await, Some(8 * SECOND), MS).await;
        a.faults.next(Verb::Renew, [fault]);
        assert_eq!(first.stop(20 * SECOND).await, Stopped::Clean);
        assert_eq!(a.steps()[..4], ["asked", "proposed b", "ready b", "quiescing"], "I31");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_that_runs_out_of_time_early_in_a_shutdown_is_unconfirmed() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let _quick = a.node.election("quick").lead(obeys).await.unwrap();
    let _slow = join(&a.node, Some(MS), 20 * SECOND).await;
    a.faults.always(Verb::Release, Fault::Error(StoreErrorKind::Unreachable));
    let (stopped, ()) = tokio::join!(a.node.shutdown(60 * SECOND), async {
        sleep(15 * SECOND).await;
        a.faults.heal();
    });
    assert_eq!(stopped, Stopped::Unconfirmed);
}
