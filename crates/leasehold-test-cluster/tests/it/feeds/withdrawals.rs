//! A handoff that is called off leaves no part of a worker behind.

use super::ledger::Ledger;
use crate::{SECOND, seeds};
use leasehold::{Election, Term, handoff::To};
use leasehold_test_cluster::{Replica, run};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{sleep, timeout};

const MINUTE: Duration = Duration::from_mins(1);

type Elections = Arc<Mutex<BTreeMap<String, Arc<Election>>>>;

/// Asks the leader to hand over while partition 0 is busy, and lets the successor withdraw.
async fn withdraw_a_stop(ledger: &Ledger, elections: &Elections) {
    ledger.until_started().await;
    let holder = ledger.holders()[&0].clone();
    let leader = elections.lock().unwrap()[&holder].clone();
    let successor = elections.lock().unwrap().iter().find(|(name, _)| **name != holder).unwrap().1.clone();
    ledger.state().delay = 5 * SECOND;
    ledger.produce_in(0);
    sleep(SECOND).await;
    let withdrawal = async {
        sleep(2 * SECOND).await;
        successor.decline("its disk is full");
    };
    let _ = tokio::join!(leader.hand_off(To::Anyone, 20 * SECOND, "a test"), withdrawal);
    ledger.state().delay = Duration::ZERO;
    ledger.produce(1);
}

/// The quiet consumer returns at the request. The busy one must not confirm its withdrawal.
#[test]
fn both_consumers_of_a_worker_go_on_after_a_withdrawn_stop() {
    run(seeds(1), async |cluster| {
        let ledger = Ledger::new(cluster);
        let elections = Elections::default();
        let shared = (ledger.clone(), elections.clone());
        let main = async move |replica: Replica| {
            let (ledger, elections) = shared.clone();
            let work = move |term: Term| {
                let busy = ledger.consumer(0, term.clone());
                let quiet = ledger.consumer(1, term);
                async move { tokio::try_join!(busy.run(), quiet.run()).map(drop) }
            };
            let election = Arc::new(replica.node.election("feed").lead(work).await?);
            elections.lock().unwrap().insert(replica.node.replica().to_string(), election);
            Ok(())
        };
        cluster.start(2, main).await;
        withdraw_a_stop(&ledger, &elections).await;
        ledger.until_complete(MINUTE).await
    });
}

#[test]
fn the_loop_beside_a_busy_consumer_goes_on_after_a_withdrawn_stop() {
    run(seeds(1), async |cluster| {
        let (ledger, elections, ticks) =
            (Ledger::new(cluster), Elections::default(), Arc::new(AtomicUsize::new(0)));
        let shared = (ledger.clone(), elections.clone(), ticks.clone());
        let main = async move |replica: Replica| {
            let (ledger, elections, ticks) = shared.clone();
            let work = move |term: Term| {
                let (consumer, ticks) = (ledger.consumer(0, term.clone()), ticks.clone());
                let other = async move {
                    while timeout(SECOND, term.quiescing()).await.is_err() {
                        ticks.fetch_add(1, Relaxed);
                    }
                };
                async move { tokio::join!(consumer.run(), other).0 }
            };
            let election = Arc::new(replica.node.election("feed").lead(work).await?);
            elections.lock().unwrap().insert(replica.node.replica().to_string(), election);
            Ok(())
        };
        cluster.start(2, main).await;
        withdraw_a_stop(&ledger, &elections).await;
        let before = ticks.load(Relaxed);
        sleep(MINUTE).await;
        assert!(ticks.load(Relaxed) > before, "the loop is dead; {:?}", ledger.state().terms);
        Ok(())
    });
}

/// One task takes a guard for the consumer, again and again. Another outlasts the stop.
#[test]
fn a_consumer_goes_on_when_another_guard_keeps_the_lead() {
    run(seeds(1), async |cluster| {
        let ledger = Ledger::new(cluster);
        let electors = Arc::new(Mutex::new(BTreeMap::new()));
        let shared = (ledger.clone(), electors.clone());
        let main = async move |replica: Replica| {
            let elector = Arc::new(replica.node.election("feed").campaign().await?);
            shared.1.lock().unwrap().insert(replica.node.replica().to_string(), elector.clone());
            let ledger = shared.0.clone();
            tokio::spawn(async move {
                while let Some(guard) = elector.guard().await {
                    let _ = ledger.consumer(0, guard.term().clone()).run().await;
                }
            });
            Ok(())
        };
        cluster.start(2, main).await;
        ledger.until_started().await;
        let leader = electors.lock().unwrap()[&ledger.holders()[&0]].clone();
        let round = leader.guard().await.unwrap();
        let handover = leader.hand_off(To::Anyone, 20 * SECOND, "a test").await;
        ledger.produce(1);
        let result = ledger.until_complete(MINUTE).await;
        let state = (round.term().check().is_ok(), leader.try_guard().is_some());
        drop(round);
        ledger.until_complete(MINUTE).await?;
        assert!(result.is_ok(), "{result:?} {handover:?}; leads, offers guards: {state:?}");
        Ok(())
    });
}
