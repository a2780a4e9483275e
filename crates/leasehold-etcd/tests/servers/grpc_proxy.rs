//! A store behind `etcd grpc-proxy`.

use crate::common::{eventually, open, renew, request, won};
use leasehold_core::{AcquireRequest, LeaseState, LeaseStore, Renew, Renewal};
use leasehold_etcd::EtcdStore;
use leasehold_testkit::{
    etcd::{Etcd, EtcdServer, Flavour},
    server::{Ready, Recipe, Server},
    steps::win,
};
use std::time::Duration;

async fn behind_proxy(server: &EtcdServer) -> (Server, EtcdStore) {
    let endpoints = format!("--endpoints={}", server.addr());
    let ready = Ready::ErrorLine("started gRPC proxy");
    let recipe = Recipe::new(Flavour::default().program("etcd"), ready, move |_, port| {
        let listen = format!("127.0.0.1:{port}");
        let args =
            ["grpc-proxy", "start", &endpoints, "--listen-addr", &listen, "--advertise-client-url", &listen];
        args.map(Into::into).into()
    });
    let proxy = Server::start(recipe).await.unwrap();
    let store = open(&format!("etcd://{}", proxy.addr())).await;
    (proxy, store)
}

#[tokio::test]
async fn renewals_pass_the_proxy() {
    let server = Etcd::new().start().await.unwrap();
    let (_proxy, store) = behind_proxy(&server).await;
    let claim = win(&store, "feed").await.claim;
    for _ in 0..20 {
        let answer = renew(&store, &claim).await;
        assert!(matches!(answer, Renew::Renewed { .. }), "{answer:?}");
    }
}

/// The proxy renews an etcd lease by itself for as long as the stream of a keep-alive is open.
#[tokio::test]
async fn the_proxy_does_not_keep_a_lease_that_its_holder_no_longer_renews() {
    let server = Etcd::new().start().await.unwrap();
    let (_proxy, store) = behind_proxy(&server).await;
    let ttl = Duration::from_secs(5);
    let claim = won(store.acquire(&AcquireRequest { ttl, ..request("feed", "me") }).await).claim;
    let name = claim.name.clone();
    let answers = store.renew(&[Renewal { claim, ttl }]).await;
    assert!(matches!(answers[..], [Renew::Renewed { .. }]), "{answers:?}");

    let direct = open(&server.url()).await;
    let is_vacant = async || direct.inspect(&name).await.unwrap().state == LeaseState::Vacant;
    eventually("the lease expires", is_vacant).await;
}
