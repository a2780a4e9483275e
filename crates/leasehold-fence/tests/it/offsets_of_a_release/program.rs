//! Consumes three streams. `testdata/write_offsets.sh` builds this file with the libraries of a release.

use leasehold::{
    BoxError, Node,
    feed::{Consumer, Destination, Handler, Record},
    shards::Shards,
};
use leasehold_fence::redis::{Connection, Entry, Stream};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

/// The script fills these. The release reads the first to its end, stalls at a record of the second, and has no
/// start for the third.
pub(crate) const STREAMS: [&str; 3] = ["read {ä}", "bad", "unstarted"];

/// The numbers of the records that were committed.
#[derive(Clone, Default)]
pub(crate) struct Applied(pub(crate) Arc<Mutex<Vec<u32>>>);

impl<Tx: Send> Handler<Tx, Entry, Vec<u32>> for Applied {
    async fn write(
        &self,
        _: &mut Tx,
        records: &[Record<Entry>],
        batch: &mut Vec<u32>,
    ) -> Result<(), BoxError> {
        for record in records {
            batch.push(record.value.text("number").ok_or("no number")?.parse()?);
        }
        Ok(())
    }

    async fn committed(&mut self, batch: Vec<u32>) -> Result<(), BoxError> {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

pub(crate) async fn consume(
    node: &Node,
    redis: &str,
    database: impl Destination + Sync,
    applied: Applied,
) -> Shards {
    let redis = Connection::from_url(redis).unwrap();
    let group = node.shards("ledger", 3).ttl(Duration::from_secs(60)).settle(Duration::ZERO);
    let group = group.lead(move |shard, term| {
        let stream = Stream::new(redis.clone(), STREAMS[shard as usize]);
        Consumer::new(term, "ledger", stream, database.clone(), applied.clone()).run()
    });
    group.await.unwrap()
}

/// Its arguments are the URL of Redis, and a file of SQLite or the URL of PostgreSQL. It runs until it is killed.
#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "only the program of `write_offsets.sh` calls it")]
pub(crate) async fn main() {
    let [redis, database] = [1, 2].map(|index| std::env::args().nth(index).unwrap());
    let node =
        Node::builder(leasehold::connect("memory:").await.unwrap()).replica("web-1").start().await.unwrap();
    let _shards = if database.starts_with("postgres://") {
        let database = leasehold_fence::sqlx::Database::new(sqlx::PgPool::connect(&database).await.unwrap());
        database.install().await.unwrap();
        consume(&node, &redis, database, Applied::default()).await
    } else {
        let connection = rusqlite::Connection::open(database).unwrap();
        consume(&node, &redis, leasehold_fence::sqlite::Database::new(connection), Applied::default()).await
    };
    std::future::pending::<()>().await;
}
