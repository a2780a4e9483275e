//! Elections, shards and locks that append to an opened resource. No record is lost or doubled (I34).

mod requests;
mod transfers;

use crate::{MS, SECOND};
use leasehold::{BoxError, FencedError, LeaseName, Mark, Node, Term};
use leasehold_test_cluster::{
    Cluster, Replica, TestResource,
    extension::{Moment, cut_off_database, disturb_at, search},
    run,
};
use std::collections::BTreeMap;
use tokio::time::{sleep, timeout};

/// An election, three shards and a lock.
const LEASES: usize = 5;

/// The records of each lease. Each record is the length that its writer has read.
type Lists = BTreeMap<LeaseName, Vec<usize>>;

/// The step of `open` that a planted bug leaves out.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    DoesNotRaise,
    DoesNotSettle,
}

#[derive(Clone)]
struct Client {
    lists: TestResource<Lists>,
    flaw: Option<Flaw>,
}

#[test]
#[ignore = "takes long"]
fn no_record_is_lost_or_doubled_and_work_leaves_a_replica_that_is_cut_off() {
    run(crate::seeds(8), async |cluster| simulate(cluster, None).await);
}

#[test]
#[ignore = "takes long"]
fn the_seeds_find_a_writer_that_does_not_raise() {
    assert_found(Flaw::DoesNotRaise);
}

#[test]
#[ignore = "takes long"]
fn the_seeds_find_a_writer_that_does_not_settle() {
    assert_found(Flaw::DoesNotSettle);
}

fn assert_found(flaw: Flaw) {
    let failure = search(0..8, async |cluster| simulate(cluster, Some(flaw)).await).failure.unwrap();
    assert!(failure.contains("I34"), "{failure}");
}

async fn simulate(cluster: &Cluster, flaw: Option<Flaw>) -> Result<(), BoxError> {
    let lists = cluster.resource(Lists::new());
    let client = Client { lists: lists.clone(), flaw };
    cluster.start(3, async move |replica| start(&replica, client.clone()).await).await;
    for moment in [Moment::HandoffQuiescing, Moment::Renewal] {
        cluster.stop(random_replica()).await;
        cluster.heal().await;
        let unable = random_replica();
        let cut_off = async || cut_off_database(cluster, &unable, rand::random());
        cut_off().await;
        cluster.disturb().await;
        disturb_at(cluster, moment).await;
        // This replica is alive, and stays unable to serve after the other faults have healed.
        tokio::join!(biased; cluster.heal(), cut_off());
        check(&lists)?;
        all_advance(&lists).await?;
    }
    check(&lists)
}

fn random_replica() -> String {
    format!("r{}", rand::random_range(1..=3))
}

fn check(lists: &TestResource<Lists>) -> Result<(), BoxError> {
    for (lease, records) in lists.with(|lists| lists.clone()) {
        if !records.iter().copied().eq(0..records.len()) {
            return Err(format!("I34: {lease} has {records:?}").into());
        }
    }
    Ok(())
}

async fn all_advance(lists: &TestResource<Lists>) -> Result<(), BoxError> {
    let lengths = || -> BTreeMap<_, _> {
        lists.with(|lists| lists.iter().map(|(lease, records)| (lease.clone(), records.len())).collect())
    };
    let before = lengths();
    let advanced = || lengths().iter().filter(|(lease, now)| Some(*now) > before.get(*lease)).count();
    let wait = async {
        while advanced() < LEASES {
            sleep(500 * MS).await;
        }
    };
    Ok(timeout(70 * SECOND, wait).await.map_err(|_| format!("I19: from {before:?} to {:?}", lengths()))?)
}

/// Each process has its own settings.
async fn start(replica: &Replica, client: Client) -> Result<(), BoxError> {
    let ttl = rand::random_range(4..=10) * SECOND;
    tokio::spawn(append_under_locks(replica.node.clone(), client.clone()));
    let work = move |term| append_until_stopped(term, client.clone());
    replica.keep(
        replica.node.election("leader").ttl(ttl).crash_witness(rand::random()).lead(work.clone()).await?,
    );
    replica.keep(replica.node.shards("shards", 3).ttl(ttl).lead(move |_, term| work(term)).await?);
    Ok(())
}

async fn append_until_stopped(term: Term, client: Client) -> Result<(), FencedError> {
    loop {
        tokio::select! {
            _ = term.quiescing() => return Ok(()),
            // Each round opens again, as a restarted child does.
            result = timeout(rand::random_range(1..6) * SECOND, append_next(&term, client.clone())) => {
                if let Ok(Err(error)) = result && !error.is_unknown() {
                    return Err(error);
                }
            }
        }
    }
}

async fn append_under_locks(node: Node, client: Client) {
    loop {
        if let Ok(guard) = node.lease("lock").acquire().await {
            let _ = timeout(SECOND, append_next(guard.term(), client.clone())).await;
        }
        sleep(SECOND).await;
    }
}

async fn append_next(term: &Term, Client { lists, flaw }: Client) -> Result<(), FencedError> {
    let lease = term.name().clone();
    let count = move |lists: &Lists| lists.get(&lease).map_or(0, Vec::len);
    let append = |record| {
        let lease = term.name().clone();
        move |lists: &mut Lists| lists.entry(lease).or_default().push(record)
    };
    let Some(flaw) = flaw else {
        let opened = term.open("lists", lists).await?;
        return opened.write(append(opened.read(count).await?)).await;
    };

    let mark = Mark::new("lists", term.name()).unwrap();
    if flaw == Flaw::DoesNotSettle {
        lists.write_fenced(&mark, term, |_| ()).await?;
    }
    lists.write_fenced(&mark, term, append(lists.read(count).await?)).await
}
