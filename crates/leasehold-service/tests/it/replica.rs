//! The probes and the stop of a replica. The tests of the example `carts` and of the book have its real server.

use crate::{
    cluster::Cluster,
    desk::{Desk, Jobs},
};
use futures_util::future::join_all;
use http::StatusCode;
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
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_replica_ends_with_the_error_of_its_group_or_of_its_server() {
    let cluster = Cluster::new();
    let ((node, faults), journal) = (cluster.faulty_node("a").await, cluster.journal());
    let replica = replica_on(node).await;
    let make = move |_, term, events| (Desk { term, events, journal: journal.clone() }, ());
    let jobs = replica.serve_actor_shards(replica.node.shards("jobs", 2), make).await.unwrap();
    assert_eq!(call!(jobs.key("ada"), Jobs::Work, 1, 0), Ok(1));
    let (was_ready_tx, was_ready) = tokio::sync::watch::channel(None);
    let asked = replica.clone();
    let ask_at_stop = move |term: Term| {
        let (asked, was_ready_tx) = (asked.clone(), was_ready_tx.clone());
        async move {
            term.quiescing().await;
            was_ready_tx.send_replace(Some(asked.is_ready()));
        }
    };
    let election =
        replica.node.election("last").ttl(60 * crate::cluster::MINUTE).lead(ask_at_stop).await.unwrap();
    election.position().wait_for(|position| matches!(position, Position::Leading(_))).await.unwrap();
    faults.everything(&Fault::Error(StoreErrorKind::Config("the store is misconfigured".into())));
    let ended = tokio::time::timeout(10 * crate::cluster::MINUTE, replica.run(|stopping| stopping)).await;
    let error = ended.unwrap().unwrap_err().to_string();
    assert!(error.contains("misconfigured"), "{error}");
    assert_eq!(*was_ready.borrow(), Some(false), "a failure ends readiness before the node stops");

    let replica = Replica::in_memory().await.unwrap();
    let ended = replica.run(|_| async { Err("no port") }).await;
    assert_eq!(ended.unwrap_err().to_string(), "no port");
}

async fn replica_on(node: Node) -> Replica {
    let network = Network::builder(&node, Transport::in_process()).start().await.unwrap();
    Replica::new(node, network)
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_telemetry_is_ready_while_it_runs_and_waits_only_for_its_first_warm_ups() {
    let cluster = Cluster::new();
    let leader = cluster.node("leader").await;
    let replica = replica_on(cluster.node("a").await).await;
    let stand_by = async |name| {
        replica.keep(leader.election(name).campaign().await.unwrap());
        sleep(Duration::from_secs(1)).await;
        let standby = replica.node.election(name).warm_up(|| sleep(Duration::from_secs(20))).keep_warm(true);
        standby.campaign().await.unwrap()
    };
    let first = stand_by("first").await;
    assert_eq!(replica.readiness(), (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned()));
    let server = async |_| {
        assert_eq!(replica.readiness(), (StatusCode::SERVICE_UNAVAILABLE, "warming up\n".to_owned()));
        first.warmed_up().await;
        assert_eq!(replica.readiness(), (StatusCode::OK, "ready\n".to_owned()));
        let _later = stand_by("later").await;
        assert!(replica.is_ready());

        let failure = leasehold_service::extension::Readiness::of(&replica.network).fail();
        assert!(!replica.is_ready());
        drop(failure);
        assert!(replica.is_ready());
    };
    assert_eq!(replica.run(server).await.unwrap(), Stopped::Clean);
    assert!(!replica.is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_telemetry_is_unhealthy_only_if_it_leads_nothing_and_a_restart_may_help() {
    let cluster = Cluster::new();
    let (node, faults) = cluster.faulty_node("a").await;
    let replica = replica_on(node).await;
    assert_eq!(replica.health(), (StatusCode::OK, "ok\n".to_owned()));
    let _guard = replica.node.lease("stock").ttl(TTL).acquire().await.unwrap();

    faults.everything(&Fault::Error(StoreErrorKind::Denied));
    let _election = replica.node.election("feed").campaign().await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let problem = "cannot campaign for feed: denied\n".to_owned();
    assert_eq!(replica.health(), (StatusCode::OK, problem.clone()));
    sleep(TTL).await;
    assert_eq!(replica.health(), (StatusCode::SERVICE_UNAVAILABLE, problem));

    faults.heal();
    sleep(TTL).await;
    assert_eq!(replica.health(), (StatusCode::OK, "ok\n".to_owned()));
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn the_check_of_its_telemetry_keeps_a_replica_unready() {
    let mut role = Process::role("replica::role_of_a_replica_with_a_check");
    let mut replica = Process::spawn(role.env("LEASEHOLD_STORE", "memory:")).unwrap();
    assert!(replica.exit(PATIENCE).await.success(), "{}", replica.report());
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
#[ignore = "a role that another test runs as a process"]
async fn role_of_a_replica_with_a_check() {
    if !is_role("replica::role_of_a_replica_with_a_check") {
        return;
    }
    let (is_open_tx, is_open) = tokio::sync::watch::channel(false);
    let telemetry = leasehold_otel::Telemetry::builder("test").ready(move || *is_open.borrow()).start();
    let replica = Replica::from_env_with_telemetry("test", telemetry.unwrap()).await.unwrap();
    let server = async |_| {
        assert!(!replica.is_ready());
        is_open_tx.send_replace(true);
        assert!(replica.is_ready());
    };
    assert_eq!(replica.run(server).await.unwrap(), Stopped::Clean);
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
