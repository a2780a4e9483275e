//! Rows belong to the replicas of one store of leases.

use crate::{
    cart::{Cart, Msg},
    checkpoints::lead,
    cluster::{Cluster, MINUTE, SHARDS, add, group, items, network, on_both},
};
use leasehold::{Node, shards::Shards};
use leasehold_entity::{Entities, ServeError, Storage, StorageError};
use leasehold_service::Network;
use leasehold_testkit::steps::eventually;
use std::time::Duration;
use tempfile::TempDir;

on_both!(
    the_replicas_of_a_second_store_are_refused_until_the_rows_are_given_to_it,
    a_checkpoint_is_refused_to_a_lease_of_that_name_in_another_store,
);

async fn serve(cluster: &Cluster, node: &Node, storage: &Storage) -> Result<(Shards, Network), ServeError> {
    let network = network(node).await;
    let carts = Entities::<Msg>::new(&network, "carts", SHARDS).unwrap();
    let host = storage.host::<Cart>((cluster.probe.clone(), carts));
    Ok((host.serve(&network, group(node, "carts", SHARDS)).await?, network))
}

fn carts(network: &Network) -> Entities<Msg> {
    Entities::new(network, "carts", SHARDS).unwrap()
}

async fn node_of_a_file(dir: &TempDir) -> Node {
    Node::connect(&format!("sqlite:{}/leases.db?busy_timeout=30s", dir.path().display())).await.unwrap()
}

async fn the_replicas_of_a_second_store_are_refused_until_the_rows_are_given_to_it(cluster: Cluster) {
    let (a, dir) = (cluster.replica("a").await, tempfile::tempdir().unwrap());
    add(&a.carts.key("ada"), "tea").await.unwrap();
    // Both stores have the address `memory:`, as two deployments have that of `redis`.
    let (staging, storage) = (Cluster::sqlite().node("staging").await, cluster.storage().await);
    let refusal = serve(&cluster, &staging, &storage).await.unwrap_err().to_string();
    assert!(refusal.contains("running replicas of another store"), "{refusal}");
    assert_eq!(add(&a.carts.key("ada"), "milk").await, Ok(2));

    let _ = a.node.shutdown(MINUTE).await;
    drop(a);
    let next = node_of_a_file(&dir).await;
    let refusal = serve(&cluster, &next, &storage).await.unwrap_err().to_string();
    assert!(refusal.contains("memory:"), "{refusal}");
    cluster.sql(&refusal[refusal.find("DELETE").unwrap()..]);
    let (_shards, network) = serve(&cluster, &next, &storage).await.unwrap();
    assert_eq!(add(&carts(&network).key("ada"), "sugar").await, Ok(3));
}

async fn a_checkpoint_is_refused_to_a_lease_of_that_name_in_another_store(cluster: Cluster) {
    let (node, other) = (cluster.node("a").await, Cluster::sqlite().node("other").await);
    let ((_a, term), (_other, stranger)) = (lead(&node).await, lead(&other).await);
    let mut checkpoint = cluster.storage().await.checkpoint(&term).await.unwrap();
    checkpoint.save(1, &7000).await.unwrap();

    let storage = cluster.storage().await;
    let refusal = storage.checkpoint(&stranger).await.unwrap_err();
    assert!(matches!(&refusal, StorageError::Config(why) if why.contains("another store")), "{refusal}");
    checkpoint.save(1, &7001).await.unwrap();
    let own_name =
        other.lease("exporter").hold_scoped(async |term| storage.checkpoint(&term).await?.load::<u64>(1));
    assert_eq!(Box::pin(own_name).await.unwrap().output.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_has_lost_its_data_is_still_the_same() {
    let cluster = Cluster::memory().await;
    let (a, storage) = (cluster.replica("a").await, cluster.storage().await);
    add(&a.carts.key("ada"), "tea").await.unwrap();

    // While a replica runs.
    let store = a.node.store();
    for entry in store.candidates(&"leasehold/store-id".try_into().unwrap()).await.unwrap() {
        store.withdraw(&entry).await.unwrap();
    }
    let b = cluster.replica("b").await;
    // While none does.
    for replica in [a, b] {
        let _ = replica.node.shutdown(MINUTE).await;
    }
    tokio::time::sleep(Duration::from_secs(15)).await;
    let empty = Cluster::sqlite().node("c").await;
    let (_shards, network) = serve(&cluster, &empty, &storage).await.unwrap();
    assert_eq!(items(&carts(&network).key("ada")).await, ["tea"]);
}

#[tokio::test]
#[ignore = "takes long"]
async fn replicas_whose_rows_were_given_to_another_store_stop_serving() {
    let cluster = Cluster::sqlite();
    let a = cluster.replica("a").await;
    cluster.sql(&format!("UPDATE @lease_store SET id = '{}', address = 'redis://next'", "1".repeat(32)));
    eventually("calls are refused", async || {
        add(&a.carts.key("ada"), "tea").await.is_err_and(|error| error.to_string().contains("redis://next"))
    })
    .await;
    cluster.sql("DELETE FROM @lease_store");
    eventually("it serves again", async || add(&a.carts.key("bob"), "tea").await.is_ok()).await;
}

#[tokio::test]
async fn a_copy_of_the_database_belongs_to_no_store() {
    let (cluster, staging) = (Cluster::sqlite(), Cluster::sqlite());
    let a = cluster.replica("a").await;
    add(&a.carts.key("ada"), "tea").await.unwrap();
    cluster.sql(&format!("VACUUM INTO '{}'", staging.url().trim_start_matches("sqlite:")));
    let dir = tempfile::tempdir().unwrap();
    let node = node_of_a_file(&dir).await;
    let (_shards, network) = serve(&staging, &node, &staging.storage().await).await.unwrap();
    assert_eq!(items(&carts(&network).key("ada")).await, ["tea"]);
}
