//! A lock for one transaction, and a write under it.

use super::{ROUNDS, a_second, client};
use crate::table::Table;
use anyhow::ensure;
use leasehold::store::{BootClock, Clock};
use leasehold_postgres_locks::exclusive;
use leasehold_testkit::postgres::PostgresServer;
use std::time::Duration;
use tokio_postgres::Client;

const WRITE: &str = "UPDATE counter SET n = n + 1";

pub(super) async fn run(table: &mut Table, server: &PostgresServer, count: u32) -> anyhow::Result<()> {
    server.sql("CREATE TABLE counter AS SELECT 0 AS n");
    let mut client = client(&server.url()).await?;
    let mut turns = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        let (ours, back) = tokio::spawn(under_exclusive(client, count)).await??;
        let (bare, back) = tokio::spawn(by_hand(back, count)).await??;
        client = back;
        turns[0].push(ours);
        turns[1].push(bare);
    }
    let [ours, bare] = turns.map(|mut turns| a_second(count, &mut turns));
    table.compare("`exclusive` transactions", ours, "`pg_advisory_xact_lock`", bare);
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
