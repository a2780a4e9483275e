//! Transactions of 64 terms on one pool, 1 ms from PostgreSQL. Each commits a record with its offset.

use super::a_second;
use crate::{cores::Cores, holds::relay, table::Table};
use futures_util::future::try_join_all;
use leasehold::{
    Node,
    store::{BootClock, Clock},
};
use leasehold_fence::sqlx::Database;
use leasehold_testkit::postgres::Postgres;
use sqlx::{PgConnection, postgres::PgPoolOptions, query};
use std::time::Duration;

const SHARDS: u16 = 64;
const CONNECTIONS: u32 = 8;
const ROUNDS: usize = 20;
/// The transactions of each shard in one turn.
const TIMES: u16 = 5;

pub(crate) fn run(table: &mut Table) -> anyhow::Result<()> {
    let cores = Cores::share_out()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(measure(table, &cores))
}

async fn measure(table: &mut Table, cores: &Cores) -> anyhow::Result<()> {
    let server = cores.server(Postgres::new().fsync().start()).await??;
    server.sql("CREATE TABLE entry (shard int); CREATE TABLE progress (shard int PRIMARY KEY, next bigint)");
    let url = server.url_at(relay::start(server.addr(), Duration::from_millis(1))?);
    let pool = PgPoolOptions::new().max_connections(CONNECTIONS).connect(&url).await?;
    let db = Database::new(pool.clone());
    db.install().await?;

    let node = Node::connect("memory:").await?;
    let mut guards = Vec::new();
    let mut ledgers = Vec::new();
    for shard in 0..SHARDS {
        let guard =
            node.lease(format!("ledger/shard/{shard}")).ttl(Duration::from_secs(60)).acquire().await?;
        ledgers.push(guard.term().open("ledger", db.clone()).await?);
        guards.push(guard);
    }

    let fenced = async |shard: u16| {
        let mut tx = ledgers[usize::from(shard)].begin().await?;
        write(&mut tx, shard.into()).await?;
        anyhow::Ok(tx.commit().await?)
    };
    let bare = async |shard: u16| {
        let mut tx = pool.begin().await?;
        write(&mut tx, shard.into()).await?;
        anyhow::Ok(tx.commit().await?)
    };
    let mut turns = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        turns[0].push(time_turn(&fenced).await?);
        turns[1].push(time_turn(&bare).await?);
    }
    let [fenced, bare] = turns.map(|turns| a_second((SHARDS * TIMES).into(), turns));
    let what = format!(
        "**transactions of {SHARDS} shards on an opened PostgreSQL**, sqlx, pool of {CONNECTIONS}, 1 ms away"
    );
    table.compare(what, fenced, "no fence", bare);
    Ok(())
}

async fn time_turn(transaction: impl AsyncFn(u16) -> anyhow::Result<()>) -> anyhow::Result<Duration> {
    let begun = BootClock.now();
    let shards = (0..SHARDS).map(async |shard| {
        for _ in 0..TIMES {
            transaction(shard).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(shards).await?;
    Ok(BootClock.now().since(begun))
}

async fn write(tx: &mut PgConnection, shard: i32) -> sqlx::Result<()> {
    const SAVE: &str =
        "INSERT INTO progress VALUES ($1, 1) ON CONFLICT (shard) DO UPDATE SET next = progress.next + 1";
    query("INSERT INTO entry VALUES ($1)").bind(shard).execute(&mut *tx).await?;
    query(SAVE).bind(shard).execute(tx).await.map(drop)
}
