//! A replica that stops. The tests of the example `carts` have its probes and its real server.

use crate::{
    cluster::Cluster,
    desk::{Desk, Jobs},
};
use leasehold::{Position, StoreErrorKind};
use leasehold_service::prelude::*;
use leasehold_testkit::{
    faults::Fault,
    process::{Process, Signal, is_role},
    steps::{PATIENCE, TTL},
};

#[tokio::test(start_paused = true)]
async fn a_replica_ends_with_the_error_of_its_group_or_of_its_server() {
    let cluster = Cluster::new();
    let ((node, faults), journal) = (cluster.faulty_node("a").await, cluster.journal());
    let network = Network::builder(&node, Transport::in_process()).start().await.unwrap();
    let replica = Replica::new(node, network);
    let make = move |_, term, events| (Desk { term, events, journal: journal.clone() }, ());
    let jobs = replica.serve_actor_shards(replica.node.shards("jobs", 2), make).await.unwrap();
    assert_eq!(call!(jobs.key("ada"), Jobs::Work, 1, 0), Ok(1));
    faults.everything(&Fault::Error(StoreErrorKind::Config("the store is misconfigured".into())));
    let ended = tokio::time::timeout(10 * crate::cluster::MINUTE, replica.run(|stopping| stopping)).await;
    let error = ended.unwrap().unwrap_err().to_string();
    assert!(error.contains("misconfigured"), "{error}");

    let replica = Replica::in_memory().await.unwrap();
    let ended = replica.run(|_| async { Err("no port") }).await;
    assert_eq!(ended.unwrap_err().to_string(), "no port");
}

#[tokio::test]
async fn an_open_request_gets_its_lock_after_the_handoff() {
    let mut server = Process::spawn(&mut Process::role("replica::role_of_a_server")).unwrap();
    server.line("serves", PATIENCE).await;
    server.signal(Signal::TERM);
    server.line("stopped: Clean", PATIENCE).await;
}

#[tokio::test]
#[ignore = "a role that another test runs as a process"]
async fn role_of_a_server() {
    if !is_role("replica::role_of_a_server") {
        return;
    }
    let replica = Replica::in_memory().await.unwrap();
    let elector = replica.node.election("leader").ttl(TTL).campaign().await.unwrap();
    let stopped = replica.run(async |stopping| {
        println!("serves");
        stopping.await;
        elector.position().wait_for(|position| *position == Position::Stopped).await.unwrap();
        replica.node.lease("stock").ttl(TTL).acquire().await?.release().await
    });
    println!("stopped: {:?}", stopped.await.unwrap());
}
