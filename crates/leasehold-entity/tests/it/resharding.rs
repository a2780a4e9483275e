//! A kind moves to a group with another number of shards. The test cluster has whole rolling deploys.

use crate::{
    cart::{Cart, Msg, Then},
    cluster::{Cluster, MINUTE, Replica, SECOND, SHARDS, add, group, items, network, on_both},
};
use leasehold::shards::Layout;
use leasehold_entity::{Entities, ServeError};
use leasehold_service::{Gap, Reason, call, extension::Readiness};
use leasehold_testkit::steps::{eventually, within};
use tokio::time::sleep;

on_both!(calls_that_are_under_way_follow_their_kind_and_take_effect_once);

async fn start(
    cluster: &Cluster,
    id: &str,
    name: &str,
    count: u32,
    formers: &[&str],
) -> Result<Replica, ServeError> {
    let node = cluster.node(id).await;
    let network = network(&node).await;
    let carts = Entities::new(&network, name, count).unwrap();
    let mut host = cluster.storage().await.host::<Cart>((cluster.probe.clone(), carts.clone()));
    for former in formers {
        host = host.replacing(*former);
    }
    let shards = host.serve(&network, group(&node, name, count)).await?;
    Ok(Replica { node, network, shards, carts })
}

async fn stop(replica: Replica) {
    let _ = replica.node.shutdown(MINUTE).await;
}

async fn caller(cluster: &Cluster, name: &str, count: u32) -> Entities<Msg> {
    Entities::new(&network(&cluster.node("caller").await).await, name, count).unwrap()
}

async fn calls_that_are_under_way_follow_their_kind_and_take_effect_once(cluster: Cluster) {
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    assert_eq!(add(&ada.once("first"), "tea").await, Ok(1));

    // The turn ends after the move, so its commit is refused.
    let change = async {
        eventually("the turn has begun", async || cluster.probe.turns() == 2).await;
        let b = start(&cluster, "b", "more", 16, &["carts"]).await.unwrap();
        cluster.probe.gate.add_permits(2);
        b
    };
    let (answer, b) = tokio::join!(async { call!(ada, Msg::Try, Then::Wait) }, change);
    assert_eq!(answer.unwrap(), "done");
    assert_eq!(add(&ada.once("first"), "tea").await, Ok(1));
    assert_eq!(add(&b.carts.key("ada"), "milk").await, Ok(3));
    assert_eq!(add(&ada, "jam").await, Ok(4));
    assert_eq!(cluster.stored("ada"), ["tea", "x", "milk", "jam"], "I15");
    assert!(Readiness::of(&a.network).is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_subscription_follows_after_a_gap() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let mut events = a.carts.key("ada").subscribe().await.unwrap();
    let b = start(&cluster, "b", "more", 16, &["carts"]).await.unwrap();
    assert_eq!(within(events.recv()).await, Err(Gap::LeaderLost));
    while let Ok(gap) = tokio::time::timeout(5 * SECOND, events.recv()).await {
        assert_eq!(gap, Err(Gap::LeaderLost));
    }
    add(&b.carts.key("ada"), "tea").await.unwrap();
    assert_eq!(within(events.recv()).await.unwrap().value, "tea");
}

#[tokio::test(start_paused = true)]
async fn a_caller_finds_the_kind_after_a_full_stop_and_two_changes() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    add(&a.carts.key("ada"), "tea").await.unwrap();
    stop(a).await;
    stop(start(&cluster, "b", "more", 16, &["carts"]).await.unwrap()).await;
    let _c = start(&cluster, "c", "few", 1, &["carts", "more"]).await.unwrap();
    for (name, count) in [("carts", SHARDS), ("more", 16)] {
        assert_eq!(items(&caller(&cluster, name, count).await.key("ada")).await, ["tea"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_old_program_starts_after_the_new_one_is_gone_and_takes_the_kind_back() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let b = start(&cluster, "b", "more", 16, &["carts"]).await.unwrap();
    let ada = caller(&cluster, "carts", SHARDS).await.key("ada");
    assert_eq!(add(&ada, "tea").await, Ok(1));
    stop(a).await;
    stop(b).await;

    let refusal = start(&cluster, "typo", "crats", SHARDS, &[]).await.err().unwrap().to_string();
    assert!(refusal.contains("belong to the group `more`"), "{refusal}");
    let _a = start(&cluster, "a", "carts", SHARDS, &[]).await.unwrap();
    assert_eq!(add(&ada, "milk").await, Ok(2));
}

#[tokio::test]
async fn the_refusal_of_a_forgotten_group_names_the_statement_that_lets_it_start() {
    let cluster = Cluster::sqlite();
    let b = start(&cluster, "b", "more", 16, &[]).await.unwrap();
    add(&b.carts.key("ada"), "tea").await.unwrap();
    stop(b).await;
    let refusal = start(&cluster, "a", "carts", SHARDS, &[]).await.err().unwrap().to_string();
    cluster.sql(&refusal[refusal.find("DELETE").unwrap()..]);
    let a = start(&cluster, "a", "carts", SHARDS, &[]).await.unwrap();
    assert_eq!(add(&a.carts.key("ada"), "milk").await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn an_old_replica_leaves_the_kind_to_a_group_that_runs() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let b = start(&cluster, "b", "more", 16, &["carts"]).await.unwrap();
    stop(a).await;
    let a = start(&cluster, "a", "carts", SHARDS, &[]).await.unwrap();
    sleep(2 * MINUTE).await;
    let admin = leasehold_entity::extension::admin::Admin::beside(&cluster.storage().await).await.unwrap();
    assert_eq!(admin.layout("cart").await.unwrap(), Layout::new("more", 16).unwrap());
    assert_eq!(add(&a.carts.key("ada"), "tea").await, Ok(1));

    // A caller with a wrong count is still told so.
    let wrong = add(&Entities::new(&b.network, "more", 4).unwrap().key("ada"), "tea").await.unwrap_err();
    assert!(matches!(wrong.reason(), Reason::Layout(why) if why.contains("16 shards")), "{wrong}");
}
