//! Connections that are lost, and servers that end, restart and stand still.

use crate::common::{codes, eventually, keep, open, release, renew, round, win};
use leasehold_consul::ConsulStore;
use leasehold_core::{LeaseStore, Renew, Scope};
use leasehold_testkit::{
    consul::{Consul, ConsulCluster, ConsulServer},
    steps::until,
};
use std::net::SocketAddr;

leasehold_testkit::outages!(server, by_way_of, ["\"cas\""; 3]);
leasehold_testkit::restarts!(server, by_way_of);

async fn server() -> ConsulServer {
    Consul::new().token("canary").start().await.unwrap()
}

async fn by_way_of(server: &ConsulServer, addr: SocketAddr) -> ConsulStore {
    open(
        &(server.url().replace(&server.addr().to_string(), &addr.to_string())
            + "?response_timeout=1s&timeout=2s"),
    )
    .await
}

#[tokio::test]
async fn a_leader_that_is_killed_costs_no_lease_and_without_most_servers_nothing_is_granted() {
    let mut cluster = ConsulCluster::start().await.unwrap();
    let leader = cluster.leader(0).unwrap();
    let (asked, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let store = open(&(cluster.servers[asked].url() + "?response_timeout=1s")).await;
    assert_eq!(codes(&store).await, ["no-authentication"]);
    let claim = win(&store, "feed").await.claim;
    let mut watch = store.watch(Scope::All).await.unwrap();
    cluster.servers[leader].kill().await;
    keep(&store, &claim).await;
    release(&store, &claim).await;
    round(&store, "feed").await;
    let claim = win(&store, "feed").await.claim;
    until(&mut watch, |seen| seen.claim() == Some(&claim)).await;

    cluster.servers[last].kill().await;
    assert!(matches!(renew(&store, &claim).await, Renew::Unknown(_) | Renew::Refused(_)));
    eventually("the agent knows that there is no leader", async || {
        codes(&store).await.contains(&"no-leader")
    })
    .await;
    cluster.servers[last].restart().await.unwrap();
    keep(&store, &claim).await;
}
