//! Consumers with warm standbys, under locks and in scheduled runs, beside faults.

use super::ledger::Ledger;
use crate::{MS, SECOND, seeds};
use leasehold::{
    BoxError,
    schedule::{AtLeastOnce, Run},
};
use leasehold_test_cluster::{Replica, run};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const MINUTE: Duration = Duration::from_mins(1);

async fn produce(ledger: &Ledger) {
    loop {
        ledger.produce(2);
        sleep(700 * MS).await;
    }
}

#[test]
#[ignore = "takes long"]
fn warm_standbys_take_each_record_once() {
    run(seeds(2), async |cluster| {
        let ledger = Ledger::new(cluster);
        let shared = ledger.clone();
        let main = async move |replica: Replica| {
            let ledger = shared.clone();
            let warm_up = async || {
                sleep(SECOND).await;
                Ok::<_, BoxError>(7_u64)
            };
            let election = replica.node.election("feed").warm_up(warm_up).keep_warm(true);
            Ok(election.lead(move |term| ledger.consumer(0, term).batch(3).run()).await?)
        };
        cluster.start(3, main).await;
        ledger.until_started().await;
        let faults = async {
            for _ in 0..2 {
                cluster.stop(ledger.holders()[&0].clone()).await;
                cluster.heal().await;
                cluster.with_faults(sleep(30 * SECOND)).await;
                cluster.heal().await;
                sleep(20 * SECOND).await;
            }
            ledger.break_handlers(&[&ledger.holders()[&0]]);
        };
        tokio::select! {
            () = faults => {}
            () = produce(&ledger) => {}
        }
        ledger.produce(3);
        ledger.until_complete(2 * MINUTE).await?;
        ledger.check()
    });
}

#[test]
#[ignore = "takes long"]
fn locks_of_several_names_take_each_record_once() {
    run(seeds(2), async |cluster| {
        let ledger = Ledger::new(cluster);
        let shared = ledger.clone();
        let main = async move |replica: Replica| {
            let ledger = shared.clone();
            tokio::spawn(async move {
                loop {
                    let names = replica.node.lease(format!("a-{}", replica.node.replica())).and("feed");
                    let work = async |term| {
                        let consumer = ledger.consumer(0, term).batch(3).start_at_oldest();
                        timeout(rand::random_range(100..5000) * MS, consumer.run()).await.unwrap_or(Ok(()))
                    };
                    let _ = names.hold_scoped(work).await;
                    sleep(100 * MS).await;
                }
            });
            Ok(())
        };
        cluster.start(3, main).await;
        sleep(20 * SECOND).await;
        tokio::select! {
            () = cluster.with_faults(sleep(MINUTE)) => {}
            () = produce(&ledger) => {}
        }
        cluster.heal().await;
        ledger.until_complete(3 * MINUTE).await?;
        assert!(ledger.state().terms.len() > 5 && !ledger.numbers(0).is_empty());
        ledger.check()
    });
}

#[test]
#[ignore = "takes long"]
fn scheduled_runs_take_each_record_once() {
    run(seeds(2), async |cluster| {
        let ledger = Ledger::new(cluster);
        let shared = ledger.clone();
        let main = async move |replica: Replica| {
            let ledger = shared.clone();
            let job = move |run: Run| ledger.consumer(0, run.term().clone()).batch(3).start_at_oldest().run();
            let schedule = replica.node.schedule("feed", AtLeastOnce::default()).every(20 * SECOND);
            Ok(schedule.at_most_for(10 * SECOND).run(job).await?)
        };
        cluster.start(3, main).await;
        sleep(40 * SECOND).await;
        tokio::select! {
            () = cluster.with_faults(sleep(MINUTE)) => {}
            () = produce(&ledger) => {}
        }
        cluster.heal().await;
        ledger.until_complete(5 * MINUTE).await?;
        assert!(ledger.state().terms.len() > 2 && !ledger.numbers(0).is_empty());
        ledger.check()
    });
}
