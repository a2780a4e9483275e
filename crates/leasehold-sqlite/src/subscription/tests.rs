use super::*;
use crate::SqliteStore;
use leasehold_core::driver::Driver;
use leasehold_testkit::steps::{eventually, win};
use tokio::{sync::oneshot, time::timeout};

/// Waits briefly for an event, while the reader is as slow as on a busy disk.
async fn next_with_busy_reader(subscription: &mut SqliteSubscription) -> Option<Event> {
    let (_resume, resumed) = oneshot::channel::<()>();
    let reader = subscription.reader.clone();
    tokio::select! {
        biased;
        _ = reader.run(move |_| Ok(resumed.blocking_recv())) => panic!("the reader was to wait"),
        event = timeout(Duration::from_millis(10), subscription.next()) => event.ok().map(Result::unwrap),
    }
}

#[tokio::test]
async fn a_change_is_reported_although_each_wait_ends_before_its_read() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("sqlite:{}", folder.path().join("leases.db").display());
    let store = SqliteStore::open(&address).await.unwrap();
    let mut subscription = store.driver().subscribe().await.unwrap();
    subscription.update(&[Topic::Leases], &[]).await.unwrap();
    win(&store, "feed").await;
    eventually("the change is reported", async || {
        subscription.check().await.unwrap();
        let event = next_with_busy_reader(&mut subscription).await;
        matches!(event, Some(Event::Changed(key, _)) if &*key.group == "feed")
    })
    .await;
}
