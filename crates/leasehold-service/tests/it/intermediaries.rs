//! Calls through HAProxy, which reports a request as refused if its own connection to the leader breaks before the answer.

use crate::{
    cluster::{Cluster, MINUTE, ProxiedPort},
    desk::Jobs,
};
use leasehold_service::{CallError, Network, Transport, call};
use leasehold_testkit::{
    faults::Direction,
    haproxy,
    steps::{eventually, within},
};

/// Breaks the link behind HAProxy when the actor has handled a request of this size.
async fn a_handled_request_is_unknown_and_is_not_sent_again(bytes: usize) {
    let (cluster, port) = (Cluster::new(), ProxiedPort::new().await);
    let (node, haproxy) = (cluster.node("a").await, haproxy::in_front_of(port.proxy.addr()).await.unwrap());
    let network = Network::builder(&node, Transport::loopback()).listen(port.listen);
    let _desk =
        cluster.serve_desk(&node, &network.advertise(haproxy.addr()).start().await.unwrap(), "jobs").await;
    let caller =
        Network::builder(&cluster.node("caller").await, Transport::loopback()).start().await.unwrap();
    let jobs = caller.proxy::<Jobs>("jobs").unwrap().timeout(MINUTE);
    // This opens the connection, and no stream of calls.
    drop(jobs.subscribe().await.unwrap());

    port.proxy.blackhole(Direction::Down);
    let cut = async {
        eventually("the actor has handled it", async || !cluster.handled().is_empty()).await;
        port.proxy.forget();
        port.proxy.reset();
        port.proxy.heal();
    };
    let (answer, ()) = tokio::join!(within(async { call!(jobs, Jobs::Record, "x".repeat(bytes)) }), cut);
    assert_eq!(cluster.handled(), ["recorded"], "I13");
    assert!(matches!(answer, Err(CallError::Unknown(_))), "I13: {answer:?}");
    assert_eq!(call!(jobs.idempotent(), Jobs::Upload, "x".repeat(bytes)), Ok(bytes));
}

#[tokio::test]
async fn a_large_call_runs_once_behind_haproxy() {
    a_handled_request_is_unknown_and_is_not_sent_again(20_000).await;
}

#[tokio::test]
async fn the_first_call_of_a_stream_runs_once_behind_haproxy() {
    a_handled_request_is_unknown_and_is_not_sent_again(100).await;
}
