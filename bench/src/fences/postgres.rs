//! Transactions of one write on PostgreSQL.

use super::{ROUNDS, a_second, holder, mark};
use crate::{cores::Cores, table::Table};
use leasehold::store::{BootClock, Clock};
use leasehold_fence::postgres::{self, Identifier, marks_sql};
use leasehold_testkit::postgres::Postgres;
use std::time::Duration;
use tokio_postgres::{Client, NoTls};

const TIMES: u32 = 5;
const WRITE: &str = "UPDATE counter SET n = n + 1";

pub(super) async fn run(table: &mut Table, cores: &Cores) -> anyhow::Result<()> {
    let server = cores.server(Postgres::new().fsync().start()).await??;
    server.sql(&format!("CREATE SCHEMA leasehold; {}", marks_sql(&Identifier::new("leasehold")?)));
    server.sql("CREATE TABLE counter AS SELECT 0 AS n");
    let (mut client, connection) = tokio_postgres::connect(&server.url(), NoTls).await?;
    drop(tokio::spawn(connection));
    let mut turns = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        let (took, back) = tokio::spawn(fenced(client)).await??;
        turns[0].push(took);
        let (took, back) = tokio::spawn(bare(back)).await??;
        turns[1].push(took);
        client = back;
    }
    let [fenced, bare] = turns.map(|turns| a_second(TIMES, turns));
    table.compare("**fenced transactions, PostgreSQL**", fenced, "no fence", bare);
    Ok(())
}

async fn fenced(mut client: Client) -> anyhow::Result<(Duration, Client)> {
    let (mark, write) = (mark()?, client.prepare(WRITE).await?);
    let holder = holder(&mark);
    let begun = BootClock.now();
    for _ in 0..TIMES {
        postgres::write(&mut client, &mark, &holder, async |tx| tx.execute(&write, &[]).await).await?;
    }
    Ok((BootClock.now().since(begun), client))
}

async fn bare(mut client: Client) -> anyhow::Result<(Duration, Client)> {
    let write = client.prepare(WRITE).await?;
    let begun = BootClock.now();
    for _ in 0..TIMES {
        let tx = client.transaction().await?;
        tx.execute(&write, &[]).await?;
        tx.commit().await?;
    }
    Ok((BootClock.now().since(begun), client))
}
