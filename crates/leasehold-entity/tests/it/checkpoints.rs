//! A checkpoint belongs to the term that has claimed it last.

use crate::{
    agent::{Agent, Agents, Msg, World, note, send},
    cluster::{Cluster, SECOND, on_both},
};
use futures_util::FutureExt;
use leasehold::{Election, Node, Stopped, Term, shards::Layout, store::Verb};
use leasehold_entity::{
    Storage, StorageError,
    extension::{self, Failure, Fate, intercept},
};
use leasehold_testkit::{
    faults::{Fault, FaultyStore, Proxy},
    steps::{TTL, eventually, expire, within},
};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use std::{collections::HashMap, time::Duration};

on_both!(
    the_next_term_loads_what_was_saved_last,
    a_former_term_cannot_save_even_before_its_successor_has,
    a_second_claim_of_one_term_voids_the_first,
    a_value_that_cannot_be_stored_or_read_changes_nothing,
    a_sharer_has_a_checkpoint_only_under_an_exclusive_name,
    a_place_of_a_semaphore_has_no_checkpoint_unless_an_earlier_release_made_one,
    checkpoints_are_named_read_reset_and_deleted_from_outside,
);

pub(crate) async fn lead(node: &Node) -> (Election, Term) {
    let (sender, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let work = move |term: Term| {
        sender.send(term.clone()).ok();
        async move { _ = term.quiescing().await }
    };
    let election = node.election("consumer").ttl(TTL).lead(work).await.unwrap();
    (election, within(terms.recv()).await.unwrap())
}

async fn the_next_term_loads_what_was_saved_last(cluster: Cluster) {
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    let (election, term) = lead(&node).await;
    let mut checkpoint = storage.checkpoint(&term).await.unwrap();
    assert_eq!((checkpoint.version(), checkpoint.load::<u64>(1).unwrap()), (None, None));
    assert!(checkpoint.save(1, &6).now_or_never().is_none(), "this save is cancelled");
    checkpoint.save(1, &7).await.unwrap();
    assert_eq!(cluster.sql("SELECT kind, key, version, state FROM @state"), "checkpoint|consumer|1|7");
    let _ = election.stop(TTL).await;
    assert!(matches!(checkpoint.save(1, &8).await, Err(StorageError::Lost(_))));

    let (_election, term) = lead(&node).await;
    assert_eq!(cluster.storage().await.checkpoint(&term).await.unwrap().load(1).unwrap(), Some(7));
}

async fn checkpoints_are_named_read_reset_and_deleted_from_outside(cluster: Cluster) {
    let (node, storage, operator) =
        (cluster.node("a").await, cluster.storage().await, cluster.storage().await);
    let (election, term) = lead(&node).await;
    let mut plain = storage.checkpoint(&term).await.unwrap();
    let mut named = storage.named_checkpoint(&term, "a\tb").await.unwrap();
    plain.save(1, &1).await.unwrap();
    named.save(1, &2).await.unwrap();
    let [stored, stored_named] = operator.checkpoints("cons").await.unwrap().try_into().unwrap();
    assert_eq!((stored.lease(), stored.name(), stored_named.name()), ("consumer", None, Some("a\tb")));
    assert_eq!(stored_named.load(1).await.unwrap(), Some(2));
    assert!(operator.checkpoints("%").await.unwrap().is_empty());
    plain.save(1, &3).await.unwrap();

    stored.reset(1, &0).await.unwrap();
    within(term.ended()).await;
    assert!(plain.save(1, &4).await.is_err());
    let _ = election.stop(TTL).await;
    let (_election, term) = lead(&node).await;
    let plain = storage.checkpoint(&term).await.unwrap();
    assert_eq!(plain.load(1).unwrap(), Some(0));
    let mut named = storage.named_checkpoint(&term, "a\tb").await.unwrap();

    plain.delete().await.unwrap();
    assert_eq!(cluster.sql("SELECT lease FROM @lease_store"), "consumer");
    stored_named.delete().await.unwrap();
    assert!(named.save(1, &5).await.is_err());
    let rows =
        "SELECT kind FROM @state UNION ALL SELECT kind FROM @owner UNION ALL SELECT kind FROM @lease_store";
    assert_eq!(cluster.sql(rows), "");
}

async fn a_former_term_cannot_save_even_before_its_successor_has(cluster: Cluster) {
    let ((store, faults), storage) = (FaultyStore::new(cluster.store.clone()), cluster.storage().await);
    faults.always(Verb::Watch, Fault::Deaf);
    let (a, b) = (Node::builder(store).replica("a").start().await.unwrap(), cluster.node("b").await);
    let (_a, former) = lead(&a).await;
    let mut checkpoint = storage.checkpoint(&former).await.unwrap();
    checkpoint.save(1, &1).await.unwrap();

    // The former term does not learn that it is over.
    faults.always(Verb::Renew, Fault::Hang);
    expire(cluster.store.driver(), "consumer").await;
    let (_b, successor) = lead(&b).await;
    assert_eq!(storage.checkpoint(&successor).await.unwrap().load(1).unwrap(), Some(1));
    assert!(matches!(checkpoint.save(1, &2).await, Err(StorageError::Stale(_))));
    within(former.ended()).await;
    assert_eq!(cluster.sql("SELECT state FROM @state"), "1");
}

async fn a_second_claim_of_one_term_voids_the_first(cluster: Cluster) {
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    let (_election, term) = lead(&node).await;
    let mut first = storage.checkpoint(&term).await.unwrap();
    first.save(1, &1).await.unwrap();
    let mut second = storage.checkpoint(&term).await.unwrap();
    assert!(matches!(first.save(1, &2).await, Err(StorageError::Unclaimed(why)) if why.contains("again")));
    second.save(1, &3).await.unwrap();
    assert!(term.check().is_ok() && cluster.sql("SELECT state FROM @state") == "3");
}

async fn a_value_that_cannot_be_stored_or_read_changes_nothing(cluster: Cluster) {
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    let (_election, term) = lead(&node).await;
    let mut checkpoint = storage.checkpoint(&term).await.unwrap();
    checkpoint.save(2, &1.5).await.unwrap();
    for error in [checkpoint.save(2, &f64::NAN).await, checkpoint.save(2, &"x".repeat(256 << 10)).await] {
        assert!(matches!(&error, Err(error @ StorageError::Invalid(_)) if !error.is_unknown()), "{error:?}");
    }
    assert!(
        matches!(checkpoint.load::<f64>(3), Err(StorageError::Unreadable(why)) if why.contains("version 2, not 3"))
    );
    assert!(matches!(checkpoint.load::<String>(2), Err(StorageError::Unreadable(_))));
    assert_eq!((checkpoint.version(), checkpoint.load(2).unwrap()), (Some(2), Some(1.5)));
}

async fn a_sharer_has_a_checkpoint_only_under_an_exclusive_name(cluster: Cluster) {
    let node = cluster.node("a").await;
    let storage = cluster.storage().await;
    let hold = node.lease("repo").shared().and("backup").ttl(TTL).hold_scoped(async |term| {
        for claimed in [storage.checkpoint(&term).await, storage.named_checkpoint(&term, "files").await] {
            assert!(matches!(claimed, Err(StorageError::Config(why)) if why.contains("repo is held shared")));
        }
        storage.checkpoint(&term.of("backup").unwrap()).await?.save(1, &7).await
    });
    Box::pin(hold).await.unwrap().output.unwrap();
    assert_eq!(cluster.sql("SELECT key, state FROM @state"), "backup|7");
}

async fn a_place_of_a_semaphore_has_no_checkpoint_unless_an_earlier_release_made_one(cluster: Cluster) {
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    let load = async |term: Term| storage.checkpoint(&term).await?.load::<u64>(1);
    let in_a_place = async || {
        Box::pin(node.semaphore("exports", 3).hold_scoped(|_, term| load(term))).await.unwrap().output
    };
    let refusal = in_a_place().await.unwrap_err();
    assert!(matches!(&refusal, StorageError::Config(why) if why.contains("semaphore")), "{refusal}");
    let lease = Box::pin(node.lease("parking/place/0").hold_scoped(load)).await;
    assert_eq!(lease.unwrap().output.unwrap(), None);

    cluster.sql("INSERT INTO @owner (kind, lease) VALUES ('checkpoint', 'exports/place/2')");
    cluster.sql("INSERT INTO @state VALUES ('checkpoint', 'exports/place/0', 1, '7000')");
    assert_eq!(in_a_place().await.unwrap(), Some(7000));
}

#[tokio::test(start_paused = true)]
async fn a_value_that_json_would_change_is_refused() {
    #[derive(Serialize, Deserialize)]
    struct Patch {
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
        name: Option<Option<String>>,
    }
    fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<String>>, D::Error> {
        Option::deserialize(from).map(Some)
    }
    #[derive(Serialize, Deserialize)]
    enum Nested {
        Newtype(Wrapper),
        Tuple(u8, Option<()>),
        Struct { all: Vec<HashMap<String, (Option<Option<u8>>,)>> },
    }
    #[derive(Serialize, Deserialize)]
    struct Wrapper(Option<Value>);

    let cluster = Cluster::memory().await;
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    let (_election, term) = lead(&node).await;
    let mut checkpoint = storage.checkpoint(&term).await.unwrap();
    let deep = |value| Nested::Struct { all: vec![HashMap::from([("null".into(), (value,))])] };
    for lossy in [Nested::Newtype(Wrapper(Some(Value::Null))), Nested::Tuple(1, Some(())), deep(Some(None))] {
        let saved = checkpoint.save(1, &lossy).await;
        assert!(matches!(&saved, Err(StorageError::Invalid(why)) if why.contains("`None`")), "{saved:?}");
    }
    checkpoint.save(1, &Some(f32::INFINITY)).await.unwrap_err();
    for kept in [Nested::Newtype(Wrapper(Some(json!([null])))), deep(None), deep(Some(Some(1)))] {
        checkpoint.save(1, &kept).await.unwrap();
    }
    checkpoint.save(1, &Patch { name: Some(None) }).await.unwrap();
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_worker_whose_checkpoint_waits_for_the_database_moves_to_a_replica_that_has_it() {
    let cluster = Cluster::postgres().await;
    let proxy = Proxy::start(cluster.server().addr()).await.unwrap();
    let cut_off = Storage::install(&cluster.server().url_at(proxy.addr())).await.unwrap();
    proxy.refuse();
    proxy.reset();
    let mut replicas = Vec::new();
    for (id, storage) in [("a", cut_off), ("b", cluster.storage().await)] {
        let (node, save) = (cluster.node(id).await, move |term| {
            let storage = storage.clone();
            async move { storage.checkpoint(&term).await?.save(1, &1).await }
        });
        let election = node.election("consumer").ttl(TTL).lead(save).await.unwrap();
        eventually("a replica leads", async || election.leader().is_some()).await;
        replicas.push((node, election));
    }
    cluster.until("SELECT state FROM @state", "1").await;
}

#[tokio::test]
async fn a_save_that_waits_for_a_full_receiver_does_not_spoil_a_stop() {
    let cluster = Cluster::sqlite();
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    cluster.sql(&format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000)
        INSERT INTO @message (kind, key, slot, body, sent_at, due_at, failures) SELECT 'agent', 'full', {}, '7', 0, 9000000000000, 1 FROM n",
        Layout::new("slots", 4096).unwrap().shard_of("full")
    ));
    let is_refused = async || agents.tell("x", [send("full", [])]).await.is_err();
    eventually("the mailbox is found to be full", is_refused).await;

    let storage = agents.storage.clone();
    let (saving, mut saves) = tokio::sync::mpsc::unbounded_channel();
    let feed = move |term: Term| {
        let storage = storage.clone();
        let saving = saving.clone();
        async move {
            let mut checkpoint = storage.checkpoint(&term).await?;
            let mut offset = 0;
            while !term.is_quiescing() {
                checkpoint.send::<Agent>("full", Msg::Do(vec![note("fed")]));
                offset += 1;
                saving.send(()).unwrap();
                checkpoint.save(1, &offset).await?;
            }
            Ok::<_, StorageError>(())
        }
    };
    let election = agents.node.election("consumer").ttl(TTL).lead(feed).await.unwrap();
    within(saves.recv()).await.unwrap();

    assert_eq!(election.stop(20 * SECOND).await, Stopped::Clean);
    assert_eq!(cluster.sql("SELECT state FROM @state WHERE kind = 'checkpoint'"), "1");
    assert_eq!(cluster.sql("SELECT count(*) FROM @message WHERE body LIKE '%fed%'"), "1", "I22");
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_waits_for_the_database_does_not_spoil_a_stop() {
    let cluster = Cluster::memory().await;
    let storage = intercept(&cluster.storage().await, |request| {
        let fails = request.verb == extension::Verb::Read;
        Fate {
            runs_after: (!fails).then_some(Duration::ZERO),
            answers_after: Duration::ZERO,
            failure: fails.then_some(Failure::Unavailable),
        }
    });
    let (sender, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let work = move |term: Term| {
        let storage = storage.clone();
        sender.send(()).unwrap();
        async move { storage.checkpoint(&term).await.map(drop) }
    };
    let node = cluster.node("a").await;
    let election = node.election("consumer").ttl(TTL).lead(work).await.unwrap();
    within(terms.recv()).await.unwrap();
    assert_eq!(election.stop(20 * SECOND).await, Stopped::Clean);
}
