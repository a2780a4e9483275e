//! What a call writes to the WAL, and what its receipt stores, by the server's own counts.

use super::{
    KEYS,
    account::Msg,
    load::{Side, calls_during},
    messages::Run,
    pause,
};
use crate::table::{Figure::Count, Table};
use anyhow::Result;
use leasehold_entity::Entities;
use std::time::Duration;

/// The label, the callers, and the side.
type Case = (&'static str, usize, fn(Entities<Msg>) -> Side);

const CASES: [Case; 5] = [
    ("a call", 64, Side::Entities),
    ("a call of a lone caller", 1, Side::Entities),
    ("a call with a text as its reply", 64, Side::Texts),
    ("a call with `once`", 64, Side::Once),
    ("a call that sends a message", 64, Side::Transfers),
];

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> Result<()> {
    let run = Run::start(1).await?;
    let (theirs, _) = of_each_call(&run, &Side::RowLocks(run.row_locks().await?), 64).await?;
    for (what, callers, side) in CASES {
        let (wal, stored) = of_each_call(&run, &side(run.bench.accounts.clone()), callers).await?;
        table.compare(format!("bytes of WAL for {what}"), Count(wal), "row locks", Count(theirs));
        table.figure("stored bytes for its receipt", Count(stored));
    }
    Ok(())
}

async fn of_each_call(run: &Run, side: &Side, callers: usize) -> Result<(f64, f64)> {
    let number = |sql| run.bench.server.sql(sql).parse::<f64>();
    let counts = || {
        let wal = number("SELECT pg_current_wal_insert_lsn() - '0/0'")?;
        anyhow::Ok((wal, number("SELECT pg_total_relation_size('leasehold_entity.receipt')")?))
    };
    // The first change of a page after a checkpoint logs all of it.
    calls_during(side, 64, KEYS, pause(Duration::from_secs(1))).await?;
    run.drain(0).await?;
    let before = counts()?;
    let calls = calls_during(side, callers, KEYS, pause(Duration::from_secs(5))).await?.times.len() as f64;
    run.drain(0).await?;
    let after = counts()?;
    Ok(((after.0 - before.0) / calls, (after.1 - before.1) / calls))
}
