//! Connections that are lost, sessions that expire, and servers that end, restart and stand still.

use crate::common::{eventually, keep, open, release, win};
use leasehold_core::{LeaseStore, Scope};
use leasehold_testkit::{
    Proxy,
    steps::until,
    zookeeper::{ZooKeeper, ZooKeeperEnsemble, ZooKeeperServer},
};
use leasehold_zookeeper::ZooKeeperStore;
use std::net::SocketAddr;

leasehold_testkit::outages!(server, by_way_of, ["holder", "/time/lease:feed", "feed"]);
leasehold_testkit::restarts!(server, by_way_of);

async fn server() -> ZooKeeperServer {
    ZooKeeper::new().password("canary").start().await.unwrap()
}

async fn by_way_of(server: &ZooKeeperServer, addr: SocketAddr) -> ZooKeeperStore {
    open(
        &(server.url().replace(&server.addr().to_string(), &addr.to_string())
            + "?response_timeout=1s&timeout=2s"),
    )
    .await
}

#[tokio::test]
async fn a_session_that_has_expired_costs_no_lease_and_no_watch() {
    let server = ZooKeeper::new().setting("maxSessionTimeout=1000").start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&format!("zookeeper://{}", proxy.addr())).await;
    let claim = win(&store, "feed").await.claim;
    let mut watch = store.watch(Scope::All).await.unwrap();
    let has_sessions = || !server.ask("mntr").contains("zk_global_sessions\t0");
    assert!(has_sessions());
    proxy.refuse();
    proxy.reset();
    eventually("the server has given up the session", async || !has_sessions()).await;
    proxy.heal();
    keep(&store, &claim).await;
    release(&store, &claim).await;
    let next = win(&open(&server.url()).await, "feed").await.claim;
    until(&mut watch, |seen| seen.claim() == Some(&next)).await;
}

#[tokio::test]
async fn a_member_that_is_down_or_stands_still_costs_no_lease_and_no_watch() {
    let mut ensemble = ZooKeeperEnsemble::start().await.unwrap();
    let (store, other) = (open(&ensemble.url()).await, open(&ensemble.url()).await);
    let mut claim = win(&store, "feed").await.claim;
    let mut watch = other.watch(Scope::All).await.unwrap();
    until(&mut watch, |seen| seen.claim() == Some(&claim)).await;
    for _ in 0..2 {
        let leader = ensemble.leader().unwrap();
        ensemble.members[leader].kill().await;
        keep(&store, &claim).await;
        ensemble.members[leader].restart().await.unwrap();
        keep(&store, &claim).await;
        release(&store, &claim).await;
        claim = win(&store, "feed").await.claim;
        until(&mut watch, |seen| seen.claim() == Some(&claim)).await;
    }
    for at in 0..3 {
        ensemble.members[at].pause();
        keep(&store, &claim).await;
        ensemble.members[at].resume();
        keep(&store, &claim).await;
    }
}

#[tokio::test]
async fn a_server_that_throttles_is_asked_again() {
    let settings =
        ["request_throttle_max_requests=1", "throttled_op_wait_time=2", "4lw.commands.whitelist=*"];
    let server = settings.into_iter().fold(ZooKeeper::new(), ZooKeeper::setting).start().await.unwrap();
    let url = server.url() + "?response_timeout=20s";
    eventually("a request was throttled", async || {
        let job = async |nth| crate::common::round(&open(&url).await, &format!("job-{nth}")).await;
        futures_util::future::join_all((0..10).map(job)).await;
        server.ask("mntr").lines().any(|line| line.starts_with("zk_throttled_ops") && !line.ends_with("\t0"))
    })
    .await;
}
