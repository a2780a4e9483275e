//! Connections that are lost or silent, and a server that restarts, stands still or forgets.

use crate::open;
use futures_util::future::join_all;
use leasehold_core::{AcquireRequest, LeaseStore, Scope};
use leasehold_kubernetes::KubernetesStore;
use leasehold_testkit::{
    Proxy,
    conformance::{lease, won},
    holders::{full_blocking_pool, slow_answers},
    kube_apiserver::KubeApiServer,
    kubernetes::KubernetesServer,
    outages::{lost_answers, lost_connections, retry, standstill},
    run_cases,
    steps::{keep, release, request, until, win},
};
use std::{fs, time::Duration};

pub(crate) async fn of_the_network_and_the_server(server: &KubeApiServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let impatient = async |addr| {
        let address = server.url_by(addr) + "&response_timeout=2s";
        retry(async || KubernetesStore::open(&address).await).await
    };
    let (store, other) = (impatient(server.addr()).await, impatient(server.addr()).await);
    run_cases!(
        lost_connections(&proxy, &impatient(proxy.addr()).await, &other),
        standstill(&store, &other, || server.pause(), || server.resume()),
    );
}

/// On the stand-in: the proxy cannot tell requests apart within TLS.
#[tokio::test]
async fn a_change_whose_answer_was_lost_is_found_to_be_made() {
    let server = KubernetesServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    lost_answers(&proxy, &open(&server.url_by(proxy.addr())).await, ["POST", "PUT", "PUT"]).await;
}

pub(crate) async fn a_server_that_restarts_costs_no_lease_and_no_watch(server: &mut KubeApiServer) {
    costs_nothing(&server.url(), async || server.restart().await.unwrap()).await;
}

/// On the stand-in: a real server forgets only after minutes.
#[tokio::test]
async fn a_server_that_forgets_costs_no_lease_and_no_watch() {
    let server = KubernetesServer::start().unwrap();
    costs_nothing(&server.url(), async || server.forget_history()).await;
}

async fn costs_nothing(address: &str, trouble: impl AsyncFnOnce()) {
    let store = open(address).await;
    // Longer than any restart.
    let request = AcquireRequest { ttl: Duration::from_secs(600), ..request("kept", "a") };
    let claim = won(store.acquire(&request).await).claim;
    let mut watch = store.watch(Scope::All).await.unwrap();
    trouble().await;
    keep(&store, &claim).await;
    let other = open(address).await;
    release(&other, &claim).await;
    let next = win(&other, "kept").await.claim;
    until(&mut watch, |seen| seen.claim() == Some(&next)).await;
}

#[tokio::test]
async fn extended_slow_answers_cost_no_lease_before_its_real_deadline() {
    let server = KubeApiServer::start().await.unwrap();
    let hold = async |is_shared, parameters: &str| {
        let proxy = Proxy::start(server.addr()).await.unwrap();
        let address = server.url_by(proxy.addr()) + parameters;
        let store = retry(async || KubernetesStore::open(&address).await).await;
        slow_answers(&proxy, &store, is_shared).await;
    };
    // A long limit must not delay the replacement of a silent connection.
    tokio::join!(hold(false, "&response_timeout=20s"), hold(true, ""));
}

/// Managed clusters close a connection now and then, to balance their servers.
#[tokio::test]
async fn extended_a_server_that_sends_goaway_fails_no_read() {
    let server = KubeApiServer::start_with(&["--goaway-chance=0.02"]).await.unwrap();
    let store = open(&server.url()).await;
    let read = async |_| {
        for _ in 0..100 {
            store.inspect(&lease("feed")).await.unwrap();
        }
    };
    join_all((0..8).map(read)).await;
}

pub(crate) async fn a_store_connects_again_although_the_blocking_pool_is_full(server: &KubeApiServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let by_address = server.kubeconfig(proxy.addr(), KubeApiServer::TOKEN);
    let by_name = by_address.with_extension("named");
    fs::write(&by_name, fs::read_to_string(by_address).unwrap().replace("127.0.0.1", "localhost")).unwrap();
    let store = open(&format!("kubernetes:default?kubeconfig={}", by_name.display())).await;
    full_blocking_pool(&proxy, &store).await;
}
