//! What is asked of a bucket, for each request is paid for.

use crate::conformance::witness::Witness;
use leasehold_bucket::{BucketDocuments, BucketStore, Config};
use leasehold_core::{DriverStore, LeaseStore, Messages, Renew, Scope, driver::ObservedDriver};
use leasehold_testkit::{
    conformance::{lease, replica},
    steps::{message, release, renew, until, win, within},
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const POLL: Duration = Duration::from_secs(5);
const LEASE: &str = "leasehold/lease/feed";

async fn open(witness: &Arc<Witness>, poll: Duration) -> BucketStore {
    let config = Config::of("memory").unwrap().with_poll(poll).unwrap();
    let documents = BucketDocuments::on(witness.clone(), &config).await.unwrap();
    DriverStore::on(ObservedDriver::on(documents))
}

#[tokio::test(start_paused = true)]
async fn a_renewal_and_a_release_are_one_write_each() {
    let witness = Arc::new(Witness::default());
    let store = open(&witness, POLL).await;
    let conditions = "PUT leasehold/conditions";
    assert_eq!(witness.requests().len(), 65 + 2, "the first one of all races writes");
    let claim = win(&store, "feed").await.claim;
    // This bucket reports no time, so a new lease starts above its marks, and above all forgotten names.
    let floor = "GET leasehold/fence/leasehold/forgotten-names".to_owned();
    let marks = "LIST leasehold/fence/feed".to_owned();
    assert_eq!(witness.requests(), [floor, format!("GET {LEASE}"), marks, format!("PUT {LEASE}")]);
    for _ in 0..3 {
        assert!(matches!(renew(&store, &claim).await, Renew::Renewed { .. }));
        assert_eq!(witness.requests(), [format!("PUT {LEASE}")]);
    }
    release(&store, &claim).await;
    assert_eq!(witness.requests(), [format!("PUT {LEASE}")]);
    open(&witness, POLL).await;
    assert_eq!(witness.requests(), ["GET leasehold/conditions", conditions, conditions]);
}

/// The store refuses the repetition of a write that it has made: that says nothing of the write (I7).
#[tokio::test]
async fn a_refusal_that_may_be_the_answer_to_a_repetition_is_unknown_until_somebody_looks() {
    let witness = Arc::new(Witness::repeating());
    let store = open(&witness, POLL).await;
    let claim = win(&store, "feed").await.claim;
    witness.is_blind.store(true, Ordering::Relaxed);
    assert!(matches!(renew(&store, &claim).await, Renew::Unknown(_)));
    witness.is_blind.store(false, Ordering::Relaxed);
    assert!(matches!(renew(&store, &claim).await, Renew::Renewed { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_look_is_a_read_for_each_lease_and_one_for_all_messages() {
    let witness = Arc::new(Witness::default());
    let store = open(&witness, POLL).await;
    let mut inbox = store.inbox(&replica("me")).await.unwrap();
    let mut watch = store.watch(Scope::Names([lease("feed")].into())).await.unwrap();
    witness.requests();
    tokio::time::sleep(POLL * 12 + POLL / 2).await;
    let (notification, read) = ("GET leasehold/message/me/~notification".to_owned(), format!("GET {LEASE}"));
    assert_eq!(witness.requests(), [vec![read; 12], vec![notification; 12]].concat());

    let other = open(&witness, POLL).await;
    other.send(&replica("me"), &message("news")).await.unwrap();
    assert_eq!(within(inbox.next()).await.unwrap().kind, message("news").kind);
    let claim = win(&other, "feed").await.claim;
    until(&mut watch, |seen| seen.claim() == Some(&claim)).await;
}

#[tokio::test(start_paused = true)]
async fn a_message_is_read_although_its_first_notification_failed() {
    let witness = Arc::new(Witness::default());
    let store = open(&witness, POLL).await;
    let mut inbox = store.inbox(&replica("me")).await.unwrap();
    witness.loses_a_notification.store(true, Ordering::Relaxed);
    store.send(&replica("me"), &message("news")).await.unwrap();
    assert_eq!(within(inbox.next()).await.unwrap().kind, message("news").kind);
    assert!(!witness.loses_a_notification.load(Ordering::Relaxed));
}
