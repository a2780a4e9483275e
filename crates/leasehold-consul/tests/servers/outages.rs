//! Connections that are lost, and servers that end, restart and stand still.

use crate::{
    common::{eventually, keep, open, open_impatient, renew, request, retry, retry_acquire, retry_release},
    restores::after_a_restore_no_fence_comes_again_and_who_has_lost_is_told,
};
use leasehold_consul::ConsulStore;
use leasehold_core::{LeaseStore, Renew, Scope};
use leasehold_testkit::{
    Proxy,
    consul::{Consul, ConsulCluster},
    holders::{frozen_leader, full_blocking_pool, slow_answers},
    outages::{lost_answers, lost_connections, restart, standstill},
    run_cases,
    steps::{poll, until},
};

#[tokio::test]
async fn in_outages_of_one_server_all_cases_hold() {
    let mut server = Consul::new().token("canary").start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let near = server.url() + "/outages";
    let far = near.replace(&server.addr().to_string(), &proxy.addr().to_string());
    let (store, other) = (open_impatient(&near).await, open_impatient(&near).await);
    let (patient, impatient) = (open(&far).await, open_impatient(&far).await);
    run_cases!(
        after_a_restore_no_fence_comes_again_and_who_has_lost_is_told(&server),
        lost_answers(&proxy, &patient, ["\"cas\""; 3]),
        lost_connections(&proxy, &impatient, &other),
        standstill(&store, &other, || server.pause(), || server.resume()),
        restart(&mut server, &store, &other),
    );
}

#[tokio::test]
async fn a_leader_that_is_killed_costs_no_lease_and_without_most_servers_nothing_is_granted() {
    let mut cluster = ConsulCluster::start().await.unwrap();
    // A stall may cause an election at any time, so all requests are retried.
    let leader = poll("there is a leader", async || cluster.leader(0)).await;
    let (asked, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let store = open_impatient(&cluster.servers[asked].url()).await;
    let codes = async || {
        let findings = retry(async || store.diagnose().await).await;
        findings.iter().map(|finding| finding.code).collect::<Vec<_>>()
    };
    eventually("the cluster is sound", async || codes().await == ["no-authentication"]).await;
    let claim = retry_acquire(&store, &request("feed", "me")).await;
    let mut watch = retry(async || store.watch(Scope::All).await).await;
    cluster.servers[leader].kill().await;
    keep(&store, &claim).await;
    retry_release(&store, &claim).await;
    let claim = retry_acquire(&store, &request("feed", "me")).await;
    until(&mut watch, |seen| seen.claim() == Some(&claim)).await;

    cluster.servers[last].kill().await;
    assert!(matches!(renew(&store, &claim).await, Renew::Unknown(_) | Renew::Refused(_)));
    eventually("the agent knows that there is no leader", async || codes().await.contains(&"no-leader"))
        .await;
    cluster.servers[last].restart().await.unwrap();
    keep(&store, &claim).await;
}

#[tokio::test]
async fn extended_a_frozen_leader_ends_no_trusted_term() {
    let cluster = ConsulCluster::start().await.unwrap();
    let open = async |address: String| retry(async || ConsulStore::open(&address).await).await;
    let mut lasted = Vec::new();
    for freeze in 0..6 {
        let at = poll("there is a leader", async || cluster.leader(0)).await;
        let leader = &cluster.servers[at];
        let store = open(cluster.servers[(at + 1) % 3].url()).await;
        // The rival asks the server that wakes with outdated data.
        let rival = open(leader.url()).await;
        let prefix = format!("freeze-{freeze}");
        lasted.push(frozen_leader(&store, &rival, &prefix, || leader.pause(), || leader.resume()).await);
    }
    println!("terms that lasted: {lasted:?}");
}

async fn with_slow_answers(is_shared: bool) {
    let server = Consul::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = format!("consul://{}", proxy.addr());
    let store = retry(async || ConsulStore::open(&address).await).await;
    slow_answers(&proxy, &store, is_shared).await;
}

#[tokio::test]
async fn extended_slow_answers_cost_no_lease_before_its_real_deadline() {
    with_slow_answers(false).await;
}

#[tokio::test]
async fn extended_slow_answers_cost_no_shared_lease_before_its_real_deadline() {
    with_slow_answers(true).await;
}

#[tokio::test]
async fn a_store_connects_again_although_the_blocking_pool_is_full() {
    let server = Consul::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = format!("consul://localhost:{}", proxy.addr().port());
    full_blocking_pool(&proxy, &open(&address).await).await;
}
