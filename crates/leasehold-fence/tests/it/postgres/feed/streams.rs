//! A stream of numbered records for each shard, and the check that a table has them once and in order.

use crate::redis::connect;
use leasehold_core::internal::sync::lock;
use leasehold_testkit::{
    postgres::PostgresServer,
    redis::{Redis, RedisServer},
    steps::count_down,
};
use redis::aio::MultiplexedConnection;
use std::{collections::BTreeMap, ops::Range, sync::Mutex};

/// For each shard: its records, those that are out of place, and those written with a wrong memory.
const CHECK: &str = "SELECT shard, count(*), count(*) FILTER (WHERE n <> place), count(*) FILTER (WHERE remembered <> place)
    FROM (SELECT *, row_number() OVER (PARTITION BY shard ORDER BY id) place FROM entry) t GROUP BY 1 ORDER BY 1";

pub(super) struct Streams {
    pub(super) server: RedisServer,
    admin: MultiplexedConnection,
    /// The last number of each shard.
    sent: Mutex<BTreeMap<u32, usize>>,
}

pub(super) fn key(shard: u32) -> String {
    format!("events:{shard}")
}

impl Streams {
    pub(super) async fn start() -> Self {
        let server = Redis::new().start().await.unwrap();
        Self { admin: connect(&server.url()).await, server, sent: Mutex::default() }
    }

    /// Adds the next `count` numbers to each of the shards, all at once.
    pub(super) async fn add(&self, shards: Range<u32>, count: usize) {
        let mut pipe = redis::pipe();
        for shard in shards {
            let mut sent = lock(&self.sent);
            let last = sent.entry(shard).or_default();
            for _ in 0..count {
                *last += 1;
                pipe.cmd("XADD").arg(key(shard)).arg("*").arg("n").arg(*last);
            }
        }
        pipe.atomic().exec_async(&mut self.admin.clone()).await.unwrap();
    }

    /// Adds a record that the table refuses, and returns its id. Its error needs quoting in SQL.
    pub(super) fn add_bad_record(&self, shard: u32) -> String {
        self.server.cli(&["XADD", &key(shard), "*", "n", r"bad\"]).text()
    }

    pub(super) async fn statistic(&self, name: &str) -> u64 {
        self.statistics([name]).await[0]
    }

    /// Returns the first number in each of these lines of one `INFO`.
    pub(super) async fn statistics<const N: usize>(&self, names: [&str; N]) -> [u64; N] {
        let info: String = redis::cmd("INFO").arg("all").query_async(&mut self.admin.clone()).await.unwrap();
        names.map(|name| {
            let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap();
            line.split([',', '=']).find_map(|word| word.parse().ok()).unwrap()
        })
    }

    /// Waits until each shard has reached the last record that was added before the call.
    pub(super) async fn until_reached(&self, server: &PostgresServer) {
        let sent = lock(&self.sent).clone();
        let mut session = server.session();
        count_down("records that have not arrived", async || {
            let mut left = sent.clone();
            for line in session.sql("SELECT shard, max(n) FROM entry GROUP BY 1").await.lines() {
                let (shard, last) = line.split_once('|').unwrap();
                let count = left.entry(shard.parse().unwrap()).or_default();
                *count = count.saturating_sub(last.parse().unwrap());
            }
            left.values().sum()
        })
        .await;
        session.close().await;
    }

    /// Waits for all records, and checks them with the server's own client.
    pub(super) async fn assert_copied(&self, server: &PostgresServer) {
        self.until_reached(server).await;
        let expected: Vec<_> =
            lock(&self.sent).iter().map(|(shard, count)| format!("{shard}|{count}|0|0")).collect();
        assert_eq!(server.sql(CHECK), expected.join("\n"), "I36");
    }
}
