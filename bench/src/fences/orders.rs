//! Short transactions on PostgreSQL: those of an opened database beside unfenced ones, and those under a lock for each order
//! beside an advisory lock.

use super::a_second;
use crate::{cores::Cores, holds::relay, table::Table};
use anyhow::Result;
use deadpool_postgres::{Manager, Pool};
use futures_util::future::try_join_all;
use leasehold::{Node, Term, store::AttemptId};
use leasehold_fence::{postgres, sqlx::Database};
use leasehold_testkit::postgres::{Postgres, PostgresServer};
use sqlx::{PgConnection, postgres::PgPoolOptions, query};
use std::time::Duration;
use tokio::time::Instant;
use tokio_postgres::NoTls;

const ROUNDS: usize = 15;
const CONNECTIONS: u32 = 16;
const INSERT: &str = "INSERT INTO entry VALUES ($1)";

pub(crate) fn run(table: &mut Table) -> Result<()> {
    let cores = Cores::share_out()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let server = cores.server(Postgres::new().fsync().start()).await??;
        server.sql("CREATE TABLE entry (body text)");
        Database::new(PgPoolOptions::new().connect(&server.url()).await?).install().await?;
        opened(table, &server).await?;
        let far = cores.server(async { relay::start(server.addr(), Duration::from_millis(1)) }).await??;
        orders(table, &server.url_at(far), 1, "one caller, 1 ms away").await?;
        orders(table, &server.url(), 32, "32 callers").await
    })
}

async fn opened(table: &mut Table, server: &PostgresServer) -> Result<()> {
    let guard = Node::connect("memory:").await?.lease("ledger").ttl(Duration::from_mins(2)).acquire().await?;
    let pool = PgPoolOptions::new().connect(&server.url()).await?;
    let sqlx = guard.term().open("sqlx", Database::new(pool.clone())).await?;
    let deadpool = Pool::builder(Manager::new(server.url().parse()?, NoTls)).build()?;
    let db =
        postgres::Database::new(deadpool.clone(), async |pool| pool.get().await, |connection| connection);
    let tokio = guard.term().open("tokio", db).await?;

    for (bytes, size) in [(100, "100 bytes"), (100_000, "100 KB")] {
        let body = &"x".repeat(bytes);
        let fenced = async || {
            let mut tx = sqlx.begin().await?;
            insert(&mut tx, body).await?;
            Ok(tx.commit().await?)
        };
        let bare = async || {
            let mut tx = pool.begin().await?;
            insert(&mut tx, body).await?;
            Ok(tx.commit().await?)
        };
        compare(table, format!("opened transactions of {size}, sqlx"), 1, fenced, "no fence", bare).await?;

        let fenced = async || {
            let tx = tokio.begin().await?;
            tx.execute(&tx.prepare_cached(INSERT).await?, &[body]).await?;
            Ok(tx.commit().await?)
        };
        let bare = async || {
            let mut connection = deadpool.get().await?;
            let tx = connection.transaction().await?;
            tx.execute(&tx.prepare_cached(INSERT).await?, &[body]).await?;
            Ok(tx.commit().await?)
        };
        compare(table, "the same with tokio-postgres".to_owned(), 1, fenced, "no fence", bare).await?;
    }
    guard.release().await?;
    Ok(())
}

/// The leases are in the same server as the orders.
async fn orders(table: &mut Table, url: &str, callers: u32, load: &str) -> Result<()> {
    let node = Node::connect(&format!("{url}?migrate=yes")).await?;
    let pool = PgPoolOptions::new().max_connections(CONNECTIONS).connect(url).await?;
    let db = &Database::new(pool.clone());
    let order = || format!("order/{}", AttemptId::random().to_hex());
    let advisory = async || {
        let mut tx = pool.begin().await?;
        query("SELECT pg_advisory_xact_lock(hashtextextended($1, 0))")
            .bind(order())
            .execute(&mut *tx)
            .await?;
        insert(&mut tx, "paid").await?;
        Ok(tx.commit().await?)
    };
    let ways = ["begin", "open"];
    for way in ways {
        let pay = |term: Term| async move {
            let mut tx = match way {
                "begin" => term.begin("orders", db.clone()).await?,
                _ => term.open("orders", db.clone()).await?.begin().await?,
            };
            insert(&mut tx, "paid").await?;
            anyhow::Ok(tx.commit().await?)
        };
        let locked = async || node.lease(order()).hold_scoped(pay).await?.output;
        let what = format!("lock an order, write with `Term::{way}`, and release: {load}");
        compare(table, what, callers, locked, "advisory lock", &advisory).await?;
    }
    Ok(())
}

async fn compare(
    table: &mut Table,
    what: String,
    callers: u32,
    ours: impl AsyncFn() -> Result<()>,
    baseline: &str,
    theirs: impl AsyncFn() -> Result<()>,
) -> Result<()> {
    let times = if callers == 1 { 40 } else { 15 };
    let mut turns = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        turns[0].push(time_turn(callers, times, &ours).await?);
        turns[1].push(time_turn(callers, times, &theirs).await?);
    }
    let [ours, theirs] = turns.map(|turns| a_second(callers * times, turns));
    table.compare(what, ours, baseline, theirs);
    Ok(())
}

async fn time_turn(callers: u32, times: u32, transaction: &impl AsyncFn() -> Result<()>) -> Result<Duration> {
    let begun = Instant::now();
    let caller = async |_| {
        for _ in 0..times {
            transaction().await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..callers).map(caller)).await?;
    Ok(begun.elapsed())
}

async fn insert(tx: &mut PgConnection, body: &str) -> sqlx::Result<()> {
    query(INSERT).bind(body).execute(tx).await.map(drop)
}
