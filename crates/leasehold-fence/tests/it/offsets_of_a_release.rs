//! A consumer goes on from the offsets and the stalls that a release has stored (I36).
//!
//! `testdata/write_offsets.sh` records them.

mod program;

use crate::postgres::support::{deadpool, server, url_of};
use leasehold::{Node, feed::Destination};
use leasehold_testkit::{redis::Redis, steps::eventually};
use program::{Applied, STREAMS, consume};

const SQLITE: &str = include_str!("../../testdata/402b3d5/offsets.sqlite.sql");
const POSTGRES: &str = include_str!("../../testdata/402b3d5/offsets.postgres.sql");

/// `change` runs an `UPDATE` of the offsets, and is given the text after its `SET`.
async fn assert_goes_on(database: impl Destination + Sync, change: impl Fn(&str)) {
    let redis = Redis::new().start().await.unwrap();
    // The entries of the script, and then a further one in the first stream.
    for (stream, numbers) in STREAMS.into_iter().zip([&["1", "2", "3"][..], &["11", "x", "13"], &["21"]]) {
        for (number, id) in numbers.iter().zip(1..) {
            redis.cli(&["XADD", stream, &format!("{id}-0"), "number", number]);
        }
    }
    let applied = Applied::default();
    let has = |number| applied.0.lock().unwrap().contains(&number);
    // The release has stored where a skip leads.
    change("position = skip_to WHERE source = 'bad'");
    let node = Node::connect("memory:").await.unwrap();
    let _shards = consume(&node, &redis.url(), database, applied.clone()).await;
    eventually("both offsets are continued", async || has(3) && has(13)).await;
    assert!(!has(21), "I36: nobody has chosen a start");
    change("position = '' WHERE source = 'unstarted' AND position = '?'");
    eventually("the last stream starts", async || has(21)).await;

    let mut numbers = applied.0.lock().unwrap().clone();
    numbers.sort_unstable();
    assert_eq!(numbers, [3, 13, 21], "I36");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn on_sqlite() {
    let dir = tempfile::tempdir().unwrap();
    let open = || rusqlite::Connection::open(dir.path().join("app.db")).unwrap();
    let operator = open();
    operator.busy_timeout(leasehold_testkit::steps::PATIENCE).unwrap();
    operator.execute_batch(&format!("PRAGMA journal_mode = WAL; {SQLITE}")).unwrap();
    let change = |set: &str| operator.execute_batch(&format!("UPDATE leasehold_progress SET {set}")).unwrap();
    assert_goes_on(leasehold_fence::sqlite::Database::new(open()), change).await;
}

#[tokio::test]
#[ignore = "needs Redis and PostgreSQL"]
async fn on_postgres_as_they_are_and_after_an_installation() {
    let server = server().await;
    let url = url_of(&server, "postgres");
    let change = |set: &str| drop(server.sql(&format!("UPDATE leasehold.progress SET {set}")));
    for installs in [false, true] {
        server.reset().sql(POSTGRES);
        let database = leasehold_fence::sqlx::Database::new(sqlx::PgPool::connect(&url).await.unwrap());
        if installs {
            database.install().await.unwrap();
            assert_goes_on(database, change).await;
        } else {
            assert_goes_on(deadpool(&url, 4), change).await;
        }
    }
}
