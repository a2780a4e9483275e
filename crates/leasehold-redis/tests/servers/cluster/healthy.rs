//! Cases that take no node down. They share a Cluster, which needs seconds before it serves.

use super::place;
use crate::{
    common::{
        PAST_LIMIT, drive_until, end_wait, eventually, keep_all, open, poll, refused, release, request,
        settle, skip, waiting_client, win_all, within,
    },
    subscriptions::{
        polls::tell_all,
        sessions::{
            a_session_is_seen_by_every_node_and_missed_at_each,
            a_session_that_one_node_cut_off_comes_back_there_by_itself,
        },
    },
};
use leasehold_core::{Acquire, Durability, LeaseStore, StoreErrorKind};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::{Cluster, RedisServer};
use std::pin::pin;

#[tokio::test]
async fn every_case_holds() {
    let cluster = Cluster::start().await.unwrap();
    let empty = || empty(&cluster);
    leasehold_testkit::run_cases!(
        a_node_by_itself_says_what_to_write_instead(empty().await),
        a_wait_for_replicas_may_take_longer_than_an_answer(empty().await),
        a_session_is_seen_by_every_node_and_missed_at_each(empty().await),
        a_session_that_one_node_cut_off_comes_back_there_by_itself(empty().await),
        tell_all(&empty().await.url()),
        // These leave the Cluster changed, or may leave a request on its way.
        leases_are_on_all_nodes_and_follow_a_slot_that_moves(empty().await),
        the_weakest_node_decides_what_the_store_promises(empty().await),
        an_address_needs_no_time_limits(empty().await),
    );
}

/// Removes the keys of the last case, and waits until its subscriptions are gone.
async fn empty(cluster: &Cluster) -> &Cluster {
    let is_quiet = |node: &RedisServer| node.cli(&["PUBSUB", "CHANNELS"]).text().is_empty();
    eventually("no subscription is left", async || cluster.nodes.iter().all(is_quiet)).await;
    for node in &cluster.nodes {
        node.cli(&["FLUSHALL"]);
    }
    cluster
}

async fn a_node_by_itself_says_what_to_write_instead(cluster: &Cluster) {
    let store = open(&cluster.nodes[0].url()).await;
    let mut told = Vec::new();
    for n in 0..20 {
        if let Acquire::Refused(error) = store.acquire(&request(&n.to_string(), "me")).await {
            told.push(error.to_string());
        }
    }
    assert!(!told.is_empty() && told.iter().all(|error| error.contains("redis+cluster://")), "{told:?}");
    // A part of the leases is not all of them.
    let error = store.list("").await.unwrap_err();
    assert!(error.to_string().contains("redis+cluster://"), "{error}");
}

/// No node has a replica.
async fn a_wait_for_replicas_may_take_longer_than_an_answer(cluster: &Cluster) {
    let store = open(&format!("{}?wait=1&wait_timeout=60s", cluster.url())).await;
    let (node, request) = (&cluster.nodes[place(cluster, "job")], request("job", "me"));
    let mut asking = pin!(store.acquire(&request));
    drive_until(asking.as_mut(), || waiting_client(node).is_some()).await;
    skip(PAST_LIMIT).await;
    end_wait(node);
    let kind = refused(within(asking).await);
    assert!(matches!(kind, StoreErrorKind::NotWriting(_)), "{kind:?}");
}

async fn leases_are_on_all_nodes_and_follow_a_slot_that_moves(cluster: &Cluster) {
    let store = open(&cluster.url()).await;
    let names: Vec<String> = (0..30).map(|n| format!("job {{{n}}}")).collect();
    let renewals = win_all(&store, &names).await;
    for node in &cluster.nodes {
        assert!(node.cli(&["DBSIZE"]).number() > Some(0), "each has some");
    }
    assert_eq!(store.list("").await.unwrap().len(), names.len());
    let slot = cluster.slot("leasehold:{job %7B7%7D}:lease");
    let from = cluster.owner(slot);
    cluster.move_slot(slot, from, (from + 1) % 3);
    keep_all(&store, &renewals).await;
    for renewal in &renewals {
        release(&store, &renewal.claim).await;
    }
}

async fn the_weakest_node_decides_what_the_store_promises(cluster: &Cluster) {
    let expected = [Durability::Server, Durability::Server, Durability::ProcessCrash];
    for (node, expected) in cluster.nodes.iter().zip(expected) {
        node.cli(&["CONFIG", "SET", "appendonly", "yes"]);
        assert_eq!(open(&cluster.url()).await.capabilities().durability, expected);
    }
}

/// The store then connects in another way, with limits of a second.
async fn an_address_needs_no_time_limits(cluster: &Cluster) {
    let store = poll("it opens", async || RedisStore::open(&cluster.url()).await.ok()).await;
    settle(&store, &request("job", "me")).await;
}
