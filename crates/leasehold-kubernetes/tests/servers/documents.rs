//! What the documents tell whoever writes, removes and watches them.

use crate::{patient, place::Place};
use futures_util::FutureExt;
use leasehold_core::{
    StoreErrorKind,
    driver::{Change, Changes, Collection, Connect, Content, Documents, Key, Topic},
};
use leasehold_kubernetes::KubernetesDocuments;
use leasehold_testkit::{
    conformance::replica,
    kube_apiserver::KubeApiServer,
    kubernetes::KubernetesServer,
    steps::{eventually, within},
};
use std::time::Duration;

async fn open(address: &str) -> KubernetesDocuments {
    KubernetesDocuments::connect(&KubernetesDocuments::parse(&patient(address)).unwrap()).await.unwrap()
}

fn content(value: &str) -> Content {
    Content {
        value: value.into(),
        version: "1".into(),
        ttl: Some(Duration::from_secs(30)),
        writes: 0,
        written: None,
        place: 0,
        attachment: None,
    }
}

/// Or two would take the same message.
pub(crate) async fn only_one_removes_a_document(place: Place) {
    let (documents, key) = (open(&place.address).await, Key::new(Collection::Message, "a", "1"));
    documents.write(&key, &content("hello"), None).await.unwrap().unwrap();
    let document = documents.read(&key).await.unwrap().unwrap();
    assert!(documents.remove(&key, &document).await.unwrap());
    assert!(!documents.remove(&key, &document).await.unwrap());
}

/// As when the cluster changes our annotations.
pub(crate) async fn a_write_whose_outcome_cannot_be_read_is_not_told_as_refused(place: Place) {
    let key = Key::new(Collection::Lease, "feed", "");
    let error = open(&place.address).await.write(&key, &content("fence=-1"), None).await.unwrap_err();
    assert!(matches!(error.kind(), StoreErrorKind::Corrupt { .. }), "{error:?}");
    assert!(error.is_unknown());
}

/// A process does other things, too, and looks for changes between them.
#[tokio::test]
async fn a_watch_begins_again_also_if_nobody_waits_for_it_for_long() {
    let server = KubernetesServer::start().unwrap();
    let documents = open(&server.url()).await;
    let mut changes = documents.changes().await.unwrap();
    changes.update(&[Topic::Leases], &[]).await.unwrap();
    server.forget_history();
    eventually("the watch has begun again", async || {
        matches!(changes.next().now_or_never(), Some(Ok(Change::Missed)))
    })
    .await;
}

/// Otherwise the caller's own slow reads would use up the time limit of the watch.
#[tokio::test]
async fn a_watch_goes_on_starting_while_its_caller_does_other_work() {
    let server = KubernetesServer::start().unwrap();
    let documents = open(&server.url()).await;
    let mut changes = documents.changes().await.unwrap();
    let before = server.asked();
    server.forget_history();
    eventually("the current version is requested", async || {
        server.asked()["list"] > before["list"] || changes.next().now_or_never().is_some()
    })
    .await;
    eventually("the next watch is requested", async || server.asked()["watch"] > before["watch"]).await;
}

#[tokio::test]
async fn extended_a_watch_whose_end_is_read_late_goes_on_without_a_failure() {
    let server = KubeApiServer::start().await.unwrap();
    let (documents, key) = (open(&server.url()).await, Key::new(Collection::Message, "a", "1"));
    let mut changes = documents.changes().await.unwrap();
    changes.update(&[Topic::Messages(replica("a"))], &[]).await.unwrap();
    documents.write(&key, &content("hello"), None).await.unwrap().unwrap();
    // A watch lasts 30 s, and is overdue 5 s later.
    tokio::time::sleep(Duration::from_secs(36)).await;
    changes.check().await.unwrap();
    assert!(matches!(within(changes.next()).await, Ok(Change::Written(written, _)) if written == key));
}
