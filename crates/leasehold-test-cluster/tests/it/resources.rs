//! Elections, shards and locks that append to an opened resource. No record is lost or doubled (I34).

mod server;

use crate::{MS, SECOND};
use leasehold::{BoxError, FencedError, Node, Term};
use leasehold_test_cluster::{
    Cluster, Replica,
    extension::{Moment, disturb_at, search},
    run,
};
use server::{Client, Flaw, Server};
use std::sync::Arc;
use tokio::time::{sleep, timeout};

/// An election, three shards and a lock.
const LEASES: usize = 5;

#[test]
#[ignore = "takes long"]
fn no_record_is_lost_or_doubled_and_work_leaves_a_replica_that_is_cut_off() {
    run(crate::seeds(8), async |cluster| simulate(cluster, None).await);
}

#[test]
#[ignore = "takes long"]
fn the_seeds_find_an_adapter_that_does_not_raise() {
    assert_found(Flaw::DoesNotRaise);
}

#[test]
#[ignore = "takes long"]
fn the_seeds_find_an_adapter_that_does_not_settle() {
    assert_found(Flaw::DoesNotSettle);
}

fn assert_found(flaw: Flaw) {
    let failure = search(0..8, async |cluster| simulate(cluster, Some(flaw)).await).failure.unwrap();
    assert!(failure.contains("I34"), "{failure}");
}

async fn simulate(cluster: &Cluster, flaw: Option<Flaw>) -> Result<(), BoxError> {
    let server = Server::start(flaw);
    let shared = server.clone();
    cluster.start(3, async move |replica| start(&replica, shared.client(replica.node.replica())).await).await;
    for moment in [Moment::HandoffQuiescing, Moment::Renewal] {
        cluster.stop(random_replica()).await;
        cluster.heal().await;
        // This replica is alive, and stays unable to serve after the other faults have healed.
        server.cut_off(random_replica());
        cluster.disturb().await;
        disturb_at(cluster, moment).await;
        cluster.heal().await;
        server.check()?;
        all_advance(&server).await?;
    }
    server.check()
}

fn random_replica() -> String {
    format!("r{}", rand::random_range(1..=3))
}

async fn all_advance(server: &Arc<Server>) -> Result<(), BoxError> {
    let before = server.lengths();
    let advanced = || server.lengths().iter().filter(|(lease, now)| Some(*now) > before.get(*lease)).count();
    let wait = async {
        while advanced() < LEASES {
            sleep(500 * MS).await;
        }
    };
    Ok(timeout(70 * SECOND, wait)
        .await
        .map_err(|_| format!("I19: from {before:?} to {:?}", server.lengths()))?)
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

async fn append_next(term: &Term, client: Client) -> Result<(), FencedError> {
    let list = term.open("lists", client).await?;
    list.append(list.count().await?).await
}
