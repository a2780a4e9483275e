//! A lock for one transaction, and a write under it.

use super::{ROUNDS, a_second, client};
use crate::table::Table;
use anyhow::ensure;
use leasehold::store::{BootClock, Clock};
use leasehold_postgres_locks::exclusive;
use leasehold_testkit::postgres::PostgresServer;
use sqlx::{
    Connection as _, PgConnection,
    postgres::{PgAdvisoryLock, PgAdvisoryLockKey},
};
use std::time::Duration;
use tokio_postgres::Client;

const WRITE: &str = "UPDATE counter SET n = n + 1";

pub(super) async fn run(
    table: &mut Table,
    server: &PostgresServer,
    how: &str,
    count: u32,
) -> anyhow::Result<()> {
    server.sql("CREATE TABLE counter AS SELECT 0 AS n");
    let mut client = client(&server.url()).await?;
    let mut session = PgConnection::connect(&server.url()).await?;
    let mut turns = [const { Vec::new() }; 3];
    for _ in 0..ROUNDS {
        let (ours, back) = tokio::spawn(under_exclusive(client, count)).await??;
        let (bare, back) = tokio::spawn(by_hand(back, count)).await??;
        client = back;
        let (theirs, back) = tokio::spawn(under_a_session_lock(session, count)).await??;
        session = back;
        turns[0].push(ours);
        turns[1].push(bare);
        turns[2].push(theirs);
    }
    let [ours, bare, theirs] = turns.map(|mut turns| a_second(count, &mut turns));
    table.row(
        format!("`exclusive` and one write in it, transactions a second (PostgreSQL, {how})"),
        format!("{ours:.0}"),
        format!(
            "the bare transaction with `pg_advisory_xact_lock`: {bare:.0} ({:.2}×); `PgAdvisoryLock` of sqlx around a \
             transaction: {theirs:.0} ({:.2}×)",
            ours / bare,
            ours / theirs
        ),
        ROUNDS * count as usize,
    );
    Ok(())
}

async fn under_exclusive(mut client: Client, count: u32) -> anyhow::Result<(Duration, Client)> {
    let write = client.prepare(WRITE).await?;
    let begun = BootClock.now();
    for _ in 0..count {
        exclusive(&mut client, "counter", async |tx| tx.execute(&write, &[]).await).await?;
    }
    Ok((BootClock.now().since(begun), client))
}

async fn by_hand(mut client: Client, count: u32) -> anyhow::Result<(Duration, Client)> {
    let lock = client.prepare("SELECT pg_advisory_xact_lock($1)").await?;
    let write = client.prepare(WRITE).await?;
    let begun = BootClock.now();
    for _ in 0..count {
        let tx = client.transaction().await?;
        tx.execute(&lock, &[&4_711_i64]).await?;
        ensure!(tx.execute(&write, &[]).await? == 1);
        tx.commit().await?;
    }
    Ok((BootClock.now().since(begun), client))
}

async fn under_a_session_lock(
    mut session: PgConnection,
    count: u32,
) -> anyhow::Result<(Duration, PgConnection)> {
    let lock = PgAdvisoryLock::with_key(PgAdvisoryLockKey::BigInt(4_711));
    let begun = BootClock.now();
    for _ in 0..count {
        let mut guard = lock.acquire(session).await?;
        let mut tx = guard.as_mut().begin().await?;
        sqlx::query(WRITE).execute(&mut *tx).await?;
        tx.commit().await?;
        session = guard.release_now().await?;
    }
    Ok((BootClock.now().since(begun), session))
}
