//! Members that end, restart, and stand still.

use crate::common::{eventually, keep, open, release, renew, request, round, win};
use leasehold_core::{Acquire, LeaseStore, Renew, Scope, Severity};
use leasehold_etcd::EtcdStore;
use leasehold_testkit::{
    etcd::{Etcd, EtcdCluster, EtcdServer},
    steps::{PATIENCE, until},
};
use std::net::SocketAddr;

leasehold_testkit::outages!(server, by_way_of);
leasehold_testkit::restarts!(server, by_way_of);

/// What it knows of logins is gone after a restart as well.
async fn server() -> EtcdServer {
    Etcd::new().password("canary").start().await.unwrap()
}

async fn by_way_of(server: &EtcdServer, addr: SocketAddr) -> EtcdStore {
    open(
        &(server.url().replace(&server.addr().to_string(), &addr.to_string())
            + "?response_timeout=1s&timeout=2s"),
    )
    .await
}

#[tokio::test]
async fn a_member_that_is_down_or_stands_still_costs_no_lease_and_no_watch() {
    let mut cluster = EtcdCluster::start().await.unwrap();
    let (store, other) = (open(&cluster.url()).await, open(&cluster.url()).await);
    let mut claim = win(&store, "feed").await.claim;
    let mut watch = other.watch(Scope::All).await.unwrap();
    until(&mut watch, |seen| seen.claim() == Some(&claim)).await;
    for at in [0, 1, 2, 0] {
        cluster.members[at].kill().await;
        keep(&store, &claim).await;
        cluster.members[at].restart().await.unwrap();
        keep(&store, &claim).await;
    }
    for at in 0..3 {
        cluster.members[at].pause();
        keep(&store, &claim).await;
        release(&store, &claim).await;
        claim = win(&store, "feed").await.claim;
        until(&mut watch, |seen| seen.claim() == Some(&claim)).await;
        cluster.members[at].resume();
        keep(&store, &claim).await;
    }
}

#[tokio::test]
async fn a_watch_shows_what_it_missed_although_the_history_was_compacted() {
    let server = Etcd::new().start().await.unwrap();
    let proxy = leasehold_testkit::Proxy::start(server.addr()).await.unwrap();
    let (store, far) = (open(&server.url()).await, by_way_of(&server, proxy.addr()).await);
    let first = win(&store, "feed").await.claim;
    let mut watch = far.watch(Scope::All).await.unwrap();
    until(&mut watch, |seen| seen.claim() == Some(&first)).await;
    proxy.refuse();
    proxy.reset();
    release(&store, &first).await;
    let second = win(&store, "feed").await.claim;
    round(&store, "other").await;
    server.ctl(&["compact", &crate::common::revision(&server).to_string()]);
    proxy.heal();
    until(&mut watch, |seen| seen.claim() == Some(&second)).await;
}

#[tokio::test]
async fn without_most_of_the_members_nothing_is_granted_and_doctor_says_why() {
    let mut cluster = EtcdCluster::start().await.unwrap();
    let store = open(&(cluster.url() + "?response_timeout=1s")).await;
    let claim = win(&store, "feed").await.claim;
    for at in [0, 1] {
        cluster.members[at].kill().await;
    }
    assert!(matches!(renew(&store, &claim).await, Renew::Unknown(_) | Renew::Refused(_)));
    assert!(matches!(store.acquire(&request("other", "a")).await, Acquire::Unknown(_) | Acquire::Refused(_)));
    eventually("the last member knows that it is alone", async || {
        let findings = store.diagnose().await.unwrap();
        let unreachable = findings.iter().filter(|finding| finding.code == "unreachable").count();
        assert_eq!(unreachable, 2, "{findings:?}");
        findings[0].code == "no-leader" && findings[0].severity == Severity::Danger
    })
    .await;
    cluster.members[0].restart().await.unwrap();
    keep(&store, &claim).await;
}

#[tokio::test]
async fn an_address_works_though_its_first_members_are_down() {
    let server = Etcd::new().start().await.unwrap();
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let store = open(&format!("etcd://{nobody},localhost:{}", server.addr().port())).await;
    round(&store, "feed").await;
}

/// It takes connections, as the system does for a process that stands still, and begins no encryption.
#[tokio::test]
async fn an_encrypted_address_works_though_its_first_member_stands_still() {
    let server = Etcd::new().tls().start().await.unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let members = format!("etcds://{},localhost", silent.local_addr().unwrap());
    let address = server.url().replace("etcds://localhost", &members);
    let store = tokio::time::timeout(PATIENCE, open(&address)).await.expect("the next member is asked");
    round(&store, "feed").await;
}
