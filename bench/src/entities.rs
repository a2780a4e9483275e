//! Durable entities on PostgreSQL with forced commits, beside plain SQL. The callers are in this process, and each replica has
//! its own. The leases are in the same database.

mod account;
pub(crate) mod bytes;
pub(crate) mod history;
mod load;
pub(crate) mod messages;
mod processes;
mod rates;
mod row_locks;
pub(crate) mod snapshot;
mod statement;

pub(crate) use account::replica;

use crate::{
    holds::relay,
    memory::resident_of,
    table::{
        Figure::{self, Bytes, Count, Rate, Time},
        Table, median,
    },
};
use account::{Account, CACHED, GROUP, Msg, Replica, SHARDS, TTL};
use anyhow::{Result, ensure};
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use leasehold::{Node, shards::Layout};
use leasehold_entity::{Entities, Entity, Storage};
use leasehold_service::{Network, Transport, call};
use leasehold_testkit::{
    postgres::{Flavour, Postgres, PostgresServer},
    process::Signal,
};
use load::{Side, calls_during};
use std::{ops::Range, time::Duration};
use tokio::time::sleep;

const KEYS: u32 = 10_000;
const MANY_KEYS: u32 = 1_000_000;
/// The sides take turns, so that a busy moment of the machine does not favour one.
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(1);
const MOVES: usize = 3;
const STATES: &str = "leasehold_entity.state";

struct Bench {
    replica: Replica,
    accounts: Entities<Msg>,
    url: String,
    server: PostgresServer,
}

/// Runs `entities`, or the cases whose names start with the words after it, as in `entities-far`.
#[tokio::main]
pub(crate) async fn run(table: &mut Table, part: &str) -> Result<()> {
    let is_named = |case: &str| match part {
        "entities" | "entities-throughput" => case != "sustained",
        _ => format!("entities-{case}-").starts_with(&format!("{part}-")),
    };
    let (names, has_takeover) =
        (rates::CASES.map(|case| case.0), matches!(part, "entities" | "entities-takeover"));
    ensure!(
        has_takeover || names.into_iter().any(is_named),
        "there is no part {part}; entities has throughput, takeover, {}",
        names.join(", ")
    );
    for case in rates::CASES.into_iter().filter(|case| is_named(case.0)) {
        rates::run(table, case).await?;
    }
    if has_takeover { takeover(table).await } else { Ok(()) }
}

async fn takeover(table: &mut Table) -> Result<()> {
    let mut bench = Bench::start(KEYS).await?;
    table.figure("longest call in a handoff", Time(bench.handoffs().await?));
    let with_few = bench.crashes(KEYS).await?;
    bench.fill(KEYS..MANY_KEYS, &Account::example())?;
    let with_many = bench.crashes(MANY_KEYS).await?;
    table.compare(
        "longest call after a crash, 1,000,000 keys",
        Time(with_many),
        "10,000 keys",
        Time(with_few),
    );
    bench.memory(table).await
}

impl Bench {
    /// The replica reads `cached` keys at its start.
    async fn start(cached: u32) -> Result<Self> {
        Self::start_with(cached, &Account::example(), None).await
    }

    async fn start_with(cached: u32, state: &Account, latency: Option<Duration>) -> Result<Self> {
        // The testkit's default of 16 MB would not hold the index.
        let server = Postgres::new()
            .flavour(Flavour::Postgres18)
            .fsync()
            .config("shared_buffers", "256MB")
            .start()
            .await?;
        let far = latency.map(|latency| relay::start(server.addr(), latency)).transpose()?;
        let url = far.map_or_else(|| server.url(), |far| server.url_at(far));
        leasehold::connect(&format!("{url}?migrate=true")).await?;
        Storage::install(&url).await?;
        let replica = Replica::start(&url).await?;
        let network = Network::builder(&Node::connect(&url).await?, Transport::loopback()).start().await?;
        let bench = Self { replica, accounts: Entities::new(&network, GROUP, SHARDS)?, url, server };
        bench.fill(0..KEYS, state)?;
        bench.read(0..cached).await?;
        Ok(bench)
    }

    /// No replica has read these keys yet.
    fn fill(&self, Range { start, end }: Range<u32>, state: &Account) -> Result<()> {
        let (kind, state) = (Account::KIND, serde_json::to_string(state)?);
        self.server.sql(&format!(
            "INSERT INTO leasehold_entity.state (kind, key, version, state)
            SELECT '{kind}', lpad(n::text, 7, '0'), 1, '{state}' FROM generate_series({start}, {end} - 1) n;
            CHECKPOINT"
        ));
        Ok(())
    }

    async fn read(&self, keys: Range<u32>) -> Result<()> {
        let read = async |n| anyhow::Ok(call!(self.accounts.key(load::key(n)), Msg::Balance).map(drop)?);
        stream::iter(keys).map(read).buffer_unordered(256).try_collect().await
    }

    fn check_sum(&self, rows: &str, deposits: usize) -> Result<()> {
        let sum = self.server.sql(&format!("SELECT sum((state->>'balance')::bigint) FROM {rows}"));
        ensure!(sum == deposits.to_string(), "{rows} has {sum} of {deposits} deposits");
        Ok(())
    }

    async fn handoffs(&mut self) -> Result<Duration> {
        let leave = async |former: &mut Replica| {
            former.process.close_input();
            former.process.wait().await;
        };
        self.longest_call(KEYS, Duration::ZERO, leave).await
    }

    async fn crashes(&mut self, keys: u32) -> Result<Duration> {
        // Until a crashed replica has left the roster, one that starts later takes it for the standby of half the shards.
        self.longest_call(keys, TTL, async |former: &mut Replica| former.process.signal(Signal::KILL)).await
    }

    /// Replaces the replica under load, several times. Returns the median of the longest calls. The leases have a crash
    /// witness, so none waits for an expiry.
    async fn longest_call(
        &mut self,
        keys: u32,
        rest: Duration,
        end: impl AsyncFn(&mut Replica),
    ) -> Result<Duration> {
        let (layout, side) = (Layout::new(GROUP, SHARDS)?, Side::Entities(self.accounts.clone()));
        let key_of = |shard| (0..KEYS).map(load::key).find(|key| layout.shard_of(key) == shard);
        let one_of_each: Vec<_> = (0..SHARDS).filter_map(key_of).map(|key| self.accounts.key(key)).collect();
        let mut longest = Vec::new();
        for _ in 0..MOVES {
            let mut former = std::mem::replace(&mut self.replica, Replica::start(&self.url).await?);
            let replace = async {
                // The successor becomes the standby meanwhile.
                sleep(ROUND * 3 / 4).await;
                end(&mut former).await;
                try_join_all(one_of_each.iter().map(|account| account.ask(Msg::Balance))).await?;
                Ok(())
            };
            longest.extend(calls_during(&side, 64, keys, replace).await?.times.into_iter().max());
            sleep(rest).await;
        }
        Ok(median(&mut longest))
    }

    /// The replica has served 64 callers for a moment, so its cache is nearly empty.
    async fn memory(&self, table: &mut Table) -> Result<()> {
        let resident = || anyhow::Ok(resident_of(self.replica.process.id())? as f64);
        // These calls grow the buffers, which are not to be counted as the cache.
        self.read(0..KEYS).await?;
        let before = resident()?;
        self.read(KEYS..CACHED).await?;
        let (full, entities) = (resident()?, CACHED - KEYS);
        let state = serde_json::to_vec(&Account::example())?.len() as f64;
        table.figure(
            "bytes of a cached entity beyond its state",
            Count((full - before) / f64::from(entities) - state),
        );
        self.read(CACHED..3 * CACHED).await?;
        table.compare(
            "memory after 300,000 of 1,000,000 keys",
            Bytes(resident()?),
            "the cache just full",
            Bytes(full),
        );
        Ok(())
    }
}

fn median_rate(mut rates: Vec<f64>) -> Figure {
    rates.sort_by(f64::total_cmp);
    Rate(rates[rates.len() / 2])
}

async fn pause(time: Duration) -> Result<()> {
    sleep(time).await;
    Ok(())
}
