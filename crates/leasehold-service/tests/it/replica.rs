//! A replica that stops. The tests of the example `carts` have its probes and its real server.

use crate::{
    cluster::Cluster,
    desk::{Desk, Jobs},
};
use futures_util::future::join_all;
use leasehold::{Position, Stopped, StoreErrorKind};
use leasehold_service::prelude::*;
use leasehold_testkit::{
    faults::Fault,
    process::{Process, Signal, is_role},
    steps::{PATIENCE, TTL},
};
use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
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
    server.line("all have stopped", PATIENCE).await;
}

/// Stalls the waking thread as a busy host does, so that the woken future runs before the next one is woken.
struct PreemptingWaker(Waker);

impl Wake for PreemptingWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_by_ref();
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a role that another test runs as a process"]
async fn role_of_a_server() {
    if !is_role("replica::role_of_a_server") {
        return;
    }
    // tokio wakes the listeners of a signal in a random order, so several replicas try several orders.
    let mut replicas = Vec::new();
    for _ in 0..12 {
        let replica = Replica::in_memory().await.unwrap();
        let elector = replica.node.election("leader").ttl(TTL).campaign().await.unwrap();
        replicas.push((replica, elector));
    }
    let all_serve = tokio::sync::Barrier::new(replicas.len());
    let mut runs = pin!(join_all(replicas.iter().map(|(replica, elector)| {
        replica.run(async |stopping| {
            if all_serve.wait().await.is_leader() {
                println!("serves");
            }
            stopping.await;
            elector.position().wait_for(|position| *position == Position::Stopped).await.unwrap();
            replica.node.lease("stock").ttl(TTL).acquire().await?.release().await
        })
    })));
    let results = poll_fn(|context| {
        let waker = Waker::from(Arc::new(PreemptingWaker(context.waker().clone())));
        runs.as_mut().poll(&mut Context::from_waker(&waker))
    });
    for stopped in results.await {
        assert_eq!(stopped.unwrap(), Stopped::Clean);
    }
    println!("all have stopped");
}
