//! The worker loop, on a database whose commits are slow, outlive their callers and lose their answers.

use super::{EXTENDED_SEEDS, SECOND, SEEDS, Source, TTL, beside_faults, until};
use leasehold::Stopped;
use leasehold_test_cluster::{Cluster, OpenedResource, Replica, TestResource, run};

recipe!("worker-loop");

#[test]
#[ignore = "takes long"]
fn each_record_is_entered_once_and_in_order() {
    run(SEEDS, simulate);
}

#[test]
#[ignore = "takes long"]
fn extended_each_record_is_entered_once_and_in_order() {
    run(EXTENDED_SEEDS, simulate);
}

#[test]
fn it_stops_on_a_quiet_feed() {
    run(0..1, async |cluster| {
        let db = cluster.resource(Ledger::default());
        let feed = Feed(Source(cluster.resource(1)));
        let of_worker = db.clone();
        let election = cluster.node.election("feed");
        let election = election.lead(move |term| work(term, of_worker.clone(), feed.clone())).await?;
        until("the record is entered", async || db.with(|ledger| ledger.next == 1)).await;
        tokio::time::sleep(5 * SECOND).await;
        assert_eq!(election.stop(20 * SECOND).await, Stopped::Clean);
        Ok(())
    });
}

#[derive(Default)]
struct Ledger {
    entries: Vec<u64>,
    next: u64,
}

type Database = TestResource<Ledger>;
type Opened = OpenedResource<Ledger>;

#[derive(Clone)]
struct Feed(Source);

impl Feed {
    async fn read(&self, offset: u64) -> Result<u64, BoxError> {
        self.0.wait_for(offset).await
    }
}

async fn read_offset(ledger: &Opened, _lease: &str) -> Result<u64, BoxError> {
    Ok(ledger.read(|ledger| ledger.next).await?)
}

async fn commit(ledger: &Opened, _lease: &str, record: u64, next: u64) -> Result<(), BoxError> {
    let write = ledger.write(move |ledger| {
        ledger.entries.push(record);
        ledger.next = next;
    });
    Ok(write.await?)
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let db = cluster.resource(Ledger::default());
    let source = Source(cluster.resource(0));
    let of_replicas = (db.clone(), Feed(source.clone()));
    let main = async move |replica: Replica| {
        let (db, feed) = of_replicas.clone();
        Ok(replica
            .node
            .election("feed")
            .ttl(TTL)
            .lead(move |term| work(term, db.clone(), feed.clone()))
            .await?)
    };
    cluster.start(2, main).await;
    beside_faults(cluster, source.produce()).await;
    until("the feed is copied", async || db.with(|ledger| ledger.next == Source::RECORDS)).await;
    assert_eq!(db.with(|ledger| ledger.entries.clone()), Vec::from_iter(0..Source::RECORDS));
    Ok(())
}
