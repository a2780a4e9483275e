//! Calls to a kind that keeps a history, beside those to one that keeps none.

use super::{
    Bench, KEYS, ROUND,
    account::Replica,
    load::{Side, calls_during},
    median_rate, pause,
};
use crate::table::{Figure::Count, Table};
use anyhow::{Result, ensure};

/// For each side. The difference is small beside the drift of a shared machine, so the rounds are many and short.
const ROUNDS: usize = 40;

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> Result<()> {
    let (mut with, without) = (Bench::start(0).await?, Bench::start(KEYS).await?);
    with.replica.process.close_input();
    with.replica.process.wait().await;
    with.replica = Replica::start_as("history", &with.url).await?;
    with.read(0..KEYS).await?;
    let (sides, mut calls) = ([&with, &without].map(|bench| Side::Entities(bench.accounts.clone())), [0; 2]);
    for (label, callers, keys) in [
        ("calls with a history, 64 callers", 64, KEYS),
        ("64 callers on one key", 64, 1),
        ("512 callers", 512, KEYS),
        ("one caller", 1, KEYS),
    ] {
        let mut rates: [Vec<_>; 2] = Default::default();
        // Neither side is always the first.
        for side in [0, 1, 1, 0].repeat(ROUNDS / 2) {
            let round = calls_during(&sides[side], callers, keys, pause(ROUND / 4)).await?;
            rates[side].push(round.rate());
            calls[side] += round.times.len();
        }
        let [ours, theirs] = rates.map(median_rate);
        table.compare(label, ours, "no history", theirs);
    }
    let entries =
        [&with, &without].map(|bench| bench.server.sql("SELECT count(*) FROM leasehold_entity.history"));
    ensure!(
        entries == [calls[0].to_string(), "0".into()],
        "there are {entries:?} entries for {calls:?} calls"
    );
    let bytes: f64 = with.server.sql("SELECT pg_total_relation_size('leasehold_entity.history')").parse()?;
    table.figure("stored bytes for an entry without values", Count(bytes / calls[0] as f64));
    Ok(())
}
