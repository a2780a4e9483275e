//! A checkpoint belongs to the term that has claimed it last.

use crate::cluster::{Cluster, on_both};
use futures_util::FutureExt;
use leasehold::{Election, Node, Term};
use leasehold_entity::StorageError;
use leasehold_testkit::steps::{TTL, within};

on_both!(
    the_next_term_loads_what_was_saved_last,
    a_former_term_cannot_save_even_before_its_successor_has,
    a_second_claim_of_one_term_voids_the_first,
    a_value_that_cannot_be_stored_or_read_changes_nothing,
);

async fn lead(node: &Node) -> (Election, Term) {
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

async fn a_former_term_cannot_save_even_before_its_successor_has(cluster: Cluster) {
    // With a store of its own, the former term does not learn that it is over. The successor's token is the higher one.
    let (other, storage) = (Cluster::sqlite(), cluster.storage().await);
    let (a, b) = (other.node("a").await, cluster.node("b").await);
    let (_a, former) = lead(&a).await;
    let _ = lead(&b).await.0.stop(TTL).await;
    let (_b, successor) = lead(&b).await;
    assert!(successor.fence() > former.fence());

    let mut checkpoint = storage.checkpoint(&former).await.unwrap();
    checkpoint.save(1, &1).await.unwrap();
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
