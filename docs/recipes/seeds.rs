//! The recipes that run in the test cluster, and what their tests share.

mod batcher;
mod checkpoint;
mod fan_out;
mod feeds;
mod migrations;
mod saga;
mod single_flight;

use leasehold::BoxError;
use leasehold_test_cluster::{Cluster, TestResource, extension};
use std::{ops::Range, time::Duration};
use tokio::time::{Instant, sleep};

leasehold_test_cluster::exact_replay!();

const SEEDS: Range<u64> = 0..2;
const EXTENDED_SEEDS: Range<u64> = 2..20;

const SECOND: Duration = Duration::from_secs(1);
/// Short, so that leases end within one round of faults.
const TTL: Duration = Duration::from_secs(4);
const FAULTS_FOR: Duration = Duration::from_secs(60);
/// The time for a recovery, and the longest pause of a message or task that has failed.
const PATIENCE: Duration = Duration::from_secs(75 + 300);

/// Runs `work` to its end, and injects faults during its first minute. Unlike `Cluster::with_faults`, this does
/// not wait for the recovery, because idle replicas cost processor time too.
async fn beside_faults(cluster: &Cluster, work: impl Future<Output = ()>) {
    let faults = async {
        let rounds = async {
            loop {
                cluster.disturb().await;
            }
        };
        tokio::select! {
            () = sleep(FAULTS_FOR) => cluster.heal().await,
            never = rounds => never,
        }
    };
    tokio::join!(Box::pin(work), Box::pin(faults));
}

/// Asks each second, until the answer is true.
async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < PATIENCE, "this has not happened: {what}");
        sleep(SECOND).await;
    }
}

/// Waits until the entities have no message, timer or task left.
async fn until_entities_are_idle() {
    until("all work is done", async || count("@message") == 0).await;
}

/// Counts rows of the entities' tables, past all faults. `rows` follows `FROM`.
fn count(rows: &str) -> i64 {
    extension::sql(&[&format!("SELECT count(*) FROM {rows}")]).unwrap().unwrap()
}

/// A feed whose records are their own offsets. Its state is the number of records that have arrived.
#[derive(Clone)]
struct Source(TestResource<u64>);

impl Source {
    const RECORDS: u64 = 60;

    /// Waits for a record. It fails under the faults of the database.
    async fn wait_for(&self, offset: u64) -> Result<u64, BoxError> {
        while self.0.read(|arrived| *arrived).await? <= offset {
            sleep(SECOND / 2).await;
        }
        Ok(offset)
    }

    /// Lets all records arrive within a minute, in bursts with quiet periods between them.
    async fn produce(&self) {
        for _ in 0..Self::RECORDS / 15 {
            self.0.with(|arrived| *arrived += 15);
            sleep(15 * SECOND).await;
        }
    }
}
