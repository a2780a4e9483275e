//! Entities beside an open snapshot, as a backup holds it. PostgreSQL then keeps each old version of each row.

use super::{
    Bench, KEYS, STATES,
    account::Msg,
    load::{Side, key},
    messages::Run,
    processes::Processes,
    row_locks::{self, connect},
};
use crate::table::{
    Figure::{Rate, Time},
    Table,
};
use anyhow::Result;
use leasehold_service::call;
use std::{num::NonZero, time::Duration};
use tokio::{task::JoinSet, time::interval};
use tokio_postgres::Client;

const AGE: Duration = Duration::from_mins(1);
const LONG_MINUTES: u32 = 20;
const STEADY_RATE: u32 = 500;

/// The snapshot lasts as long as the client.
async fn open_snapshot(bench: &Bench) -> Result<Client> {
    let backup = connect(&bench.server.url()).await?;
    backup
        .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM leasehold_entity.layout")
        .await?;
    Ok(backup)
}

/// The rates over a minute. Each side has a database of its own, so that it meets only its own versions.
#[tokio::main]
pub(crate) async fn rates(table: &mut Table, divisor: NonZero<u32>) -> Result<()> {
    for (what, are_transfers) in [("calls", false), ("transfers", true)] {
        let [before, ours] = before_and_beside(false, are_transfers, divisor.get()).await?;
        let [_, theirs] = before_and_beside(true, are_transfers, divisor.get()).await?;
        let what = format!("{what} during a snapshot of {} s", (AGE / divisor.get()).as_secs());
        table.compare(what.as_str(), Rate(ours), "just before it", Rate(before));
        table.compare(what, Rate(ours), "row locks during one", Rate(theirs));
    }
    Ok(())
}

async fn before_and_beside(has_row_locks: bool, are_transfers: bool, divisor: u32) -> Result<[f64; 2]> {
    let run = Run::start(divisor).await?;
    let (accounts, rows) = (run.bench.accounts.clone(), run.row_locks().await?);
    let side = match (has_row_locks, are_transfers) {
        (false, false) => Side::Entities(accounts),
        (false, true) => Side::Transfers(accounts),
        (true, false) => Side::RowLocks(rows),
        (true, true) => Side::SqlTransfers(rows),
    };
    let before = run.rate(&side, KEYS, AGE / 6).await?;
    let _backup = open_snapshot(&run.bench).await?;
    let beside = run.rate(&side, KEYS, AGE).await?;
    if are_transfers {
        run.bench.check_sum(if has_row_locks { row_locks::TABLE } else { STATES }, 0)?;
    }
    Ok([before, beside])
}

/// What a call costs the server at a steady rate, while the snapshot ages.
#[tokio::main]
pub(crate) async fn cost(table: &mut Table, divisor: NonZero<u32>) -> Result<()> {
    let bench = Bench::start(KEYS).await?;
    let processes = Processes::of(&bench);
    let _backup = open_snapshot(&bench).await?;
    let (mut ticks, mut costs) = (interval(Duration::from_secs(1) / STEADY_RATE), Vec::new());
    let (minutes, each) = (LONG_MINUTES.div_ceil(divisor.get()), 60 * STEADY_RATE);
    for minute in 0..minutes {
        let (before, mut calls) = (processes.cpu()?.server, JoinSet::new());
        for number in minute * each..(minute + 1) * each {
            ticks.tick().await;
            // A prime step visits all keys.
            let account = bench.accounts.key(key(number % KEYS * 7919 % KEYS));
            calls.spawn(async move { call!(account, Msg::Deposit, 1) });
        }
        calls.join_all().await.into_iter().try_for_each(|result| result.map(drop))?;
        let cost = Time(Duration::from_secs_f64(processes.cpu()?.server - before) / each);
        eprintln!("minute {}: {cost}", minute + 1);
        costs.push(cost);
    }
    let what = format!("the server's processor time for a call, in minute {minutes} of a snapshot");
    table.compare(what, costs[costs.len() - 1], "in its first minute", costs[0]);
    bench.check_sum(STATES, (minutes * each) as usize)
}
