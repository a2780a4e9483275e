//! Durable entities on PostgreSQL with forced commits, beside row locks. The callers are in this process, and each replica has
//! its own. The leases are in the same database.

mod account;
mod load;
pub(crate) mod messages;
mod row_locks;

pub(crate) use account::replica;

use crate::{
    memory::resident_of,
    table::{
        Figure::{self, Bytes, Count, Rate, Time},
        Table, median, p99,
    },
};
use account::{Account, CACHED, GROUP, Msg, Replica, SHARDS, TTL};
use anyhow::{Result, ensure};
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use leasehold::{Node, shards::Layout};
use leasehold_entity::{Entities, Entity, Storage};
use leasehold_service::{Network, Transport, call};
use leasehold_testkit::{
    postgres::{Postgres, PostgresServer},
    process::Signal,
};
use load::{Side, calls_during};
use row_locks::RowLocks;
use std::{ops::Range, sync::Arc, time::Duration};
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

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> Result<()> {
    let mut bench = Bench::start("", KEYS).await?;
    bench.throughput(table, false).await?;
    table.figure("longest call in a handoff", Time(bench.handoffs().await?));
    let with_few = bench.crashes(KEYS).await?;
    bench.fill(KEYS..MANY_KEYS)?;
    let with_many = bench.crashes(MANY_KEYS).await?;
    table.compare(
        "longest call after a crash, 1,000,000 keys",
        Time(with_many),
        "10,000 keys",
        Time(with_few),
    );
    bench.memory(table).await
}

/// Only the rates, each with its details.
#[tokio::main]
pub(crate) async fn throughput(table: &mut Table) -> Result<()> {
    Bench::start("", KEYS).await?.throughput(table, true).await
}

impl Bench {
    /// Runs the statements of `alter` on the new tables, before the replica starts. That then reads `cached` keys.
    async fn start(alter: &str, cached: u32) -> Result<Self> {
        // The testkit's default of 16 MB would not hold the index.
        let server = Postgres::new().fsync().config("shared_buffers", "256MB").start().await?;
        // Replicas do not migrate, because that would undo `alter`.
        let url = server.url();
        leasehold::connect(&format!("{url}?migrate=true")).await?;
        Storage::install(&url).await?;
        server.sql(alter);
        let replica = Replica::start(&url).await?;
        let network = Network::builder(&Node::connect(&url).await?, Transport::loopback()).start().await?;
        let bench = Self { replica, accounts: Entities::new(&network, GROUP, SHARDS)?, url, server };
        bench.fill(0..KEYS)?;
        bench.read(0..cached).await?;
        Ok(bench)
    }

    /// No replica has read these keys yet.
    fn fill(&self, Range { start, end }: Range<u32>) -> Result<()> {
        let (kind, state) = (Account::KIND, serde_json::to_string(&Account::example())?);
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

    async fn throughput(&mut self, table: &mut Table, is_detailed: bool) -> Result<()> {
        self.server.sql(row_locks::CREATE);
        let row_locks = Arc::new(RowLocks::connect(&self.server.url()).await?);
        let sides = [Side::Entities(self.accounts.clone()), Side::RowLocks(row_locks)];
        let mut deposits = [0; 2];
        for (side, deposits) in sides.iter().zip(&mut deposits) {
            *deposits += calls_during(side, 64, KEYS, pause(ROUND / 2)).await?.times.len();
        }
        for (case, callers, keys) in [
            ("durable calls, 1 caller", 1, KEYS),
            ("durable calls, 512 callers", 512, KEYS),
            ("**durable calls, 64 callers on one key**", 64, 1),
            ("**durable calls, 64 callers on 10,000 keys**", 64, KEYS),
        ] {
            let (mut rates, mut times): ([Vec<_>; 2], [Vec<_>; 2]) = Default::default();
            let before = self.replica.commits().await?;
            for side in [0, 1].repeat(ROUNDS) {
                let calls = calls_during(&sides[side], callers, keys, pause(ROUND)).await?;
                rates[side].push(calls.times.len() as f64 / calls.took.as_secs_f64());
                deposits[side] += calls.times.len();
                times[side].extend(calls.times);
            }
            let (commits, calls) = (self.replica.commits().await? - before, times[0].len());
            let [ours, theirs] = rates.map(median_rate);
            table.compare(case, ours, "row locks", theirs);
            if is_detailed || (callers, keys) == (64, KEYS) {
                times.iter_mut().for_each(|times| times.sort_unstable());
                table.compare(
                    "their 99th percentile",
                    Time(p99(&times[0])),
                    "row locks",
                    Time(p99(&times[1])),
                );
                table.figure("their calls for each commit", Count(calls as f64 / commits as f64));
            }
        }
        self.check_sum(STATES, deposits[0])?;
        self.check_sum(row_locks::TABLE, deposits[1])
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
