//! Connections that are lost or silent, and a server that restarts, stands still or forgets.

use leasehold_core::{AcquireRequest, LeaseStore, Scope};
use leasehold_kubernetes::KubernetesStore;
use leasehold_testkit::{
    Proxy,
    conformance::won,
    kube_apiserver::KubeApiServer,
    kubernetes::KubernetesServer,
    outages::lost_answers,
    steps::{keep, release, request, until, win},
};
use std::{net::SocketAddr, time::Duration};

async fn open(address: &str) -> KubernetesStore {
    KubernetesStore::open(address).await.unwrap_or_else(|error| panic!("{error}"))
}

leasehold_testkit::outages!(server, by_way_of);

async fn server() -> KubeApiServer {
    KubeApiServer::start().await.unwrap()
}

async fn by_way_of(server: &KubeApiServer, addr: SocketAddr) -> KubernetesStore {
    open(&(server.url_by(addr) + "&response_timeout=2s")).await
}

/// On the stand-in: the proxy cannot tell requests apart within TLS.
#[tokio::test]
async fn a_change_whose_answer_was_lost_is_found_to_be_made() {
    let server = KubernetesServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    lost_answers(&proxy, &open(&server.url_by(proxy.addr())).await, ["POST", "PUT", "PUT"]).await;
}

#[tokio::test]
async fn a_server_that_restarts_costs_no_lease_and_no_watch() {
    let mut server = server().await;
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
    let request = AcquireRequest { ttl: Duration::from_secs(600), ..request("feed", "a") };
    let claim = won(store.acquire(&request).await).claim;
    let mut watch = store.watch(Scope::All).await.unwrap();
    trouble().await;
    keep(&store, &claim).await;
    let other = open(address).await;
    release(&other, &claim).await;
    let next = win(&other, "feed").await.claim;
    until(&mut watch, |seen| seen.claim() == Some(&next)).await;
}
