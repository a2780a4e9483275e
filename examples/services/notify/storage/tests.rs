//! The statements of the nightly clean-up, which no test of the whole program waits for.

use super::{Postgres, Sqlite, Storage};
use crate::{NAME, PARTITIONS, start};
use leasehold::{feed::Source, shards::Layout};
use leasehold_fence::redis::Entry;
use leasehold_service::Replica;
use leasehold_testkit::{postgres, redis::Redis, steps::eventually};
use std::time::{Duration, UNIX_EPOCH};

async fn deletes_only_what_is_old<S: Storage>(storage: S) {
    let partition = Layout::new(NAME, PARTITIONS).unwrap().shard_of("ada");
    let append = async |text| {
        let entry = Entry::from_iter([("user", "ada"), ("topic", "news"), ("text", text)]);
        storage.append(partition, entry).await.unwrap();
    };
    let inbox = async || storage.inbox("ada".into()).await.unwrap();
    // No consumer has started yet, so this is also the case of a request at the very first start.
    append("first").await;
    let replica = Replica::in_memory().await.unwrap();
    start(&replica, storage.clone(), "0 0 1 1 *").await.unwrap();
    eventually("the first is delivered", async || inbox().await.len() == 1).await;

    storage.clone().delete_before(UNIX_EPOCH + Duration::from_hours(24)).await.unwrap();
    assert_eq!(inbox().await.len(), 1);
    storage.clone().delete_before(UNIX_EPOCH + Duration::from_hours(200 * 365 * 24)).await.unwrap();
    assert_eq!(inbox().await.len(), 0);
    assert_eq!(storage.feed(partition).read(None, 1).await.unwrap().len(), 0);

    append("second").await;
    eventually("the feed goes on", async || inbox().await.len() == 1).await;
    assert_eq!(inbox().await[0].text, "second");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clean_up_deletes_only_what_is_old_in_sqlite() {
    let dir = tempfile::tempdir().unwrap();
    deletes_only_what_is_old(Sqlite::open(&dir.path().join("notify.db")).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clean_up_deletes_only_what_is_old_in_postgres_and_redis() {
    let database = postgres::Postgres::new().start().await.unwrap();
    let redis = Redis::new().start().await.unwrap();
    deletes_only_what_is_old(Postgres::connect(&database.url(), &redis.url()).await.unwrap()).await;
}
