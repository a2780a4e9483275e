//! Calls a second, beside row locks and beside one statement.

use super::{
    Bench, KEYS, ROUND, STATES,
    account::Account,
    load::{Side, calls_during},
    median_rate, pause,
    processes::{Cpu, Processes},
    row_locks::{self, RowLocks},
    statement::{self, Statements},
};
use crate::table::{
    Figure::{Bytes, Count, Rate, Time},
    Table, p99,
};
use anyhow::{Result, ensure};
use std::{sync::Arc, time::Duration};

/// A round of one side can differ by a quarter from its next.
const ROUNDS: usize = 7;

/// The name that selects a case, its label, its callers and its keys.
pub(super) const CASES: [(&str, &str, usize, u32); 11] = [
    ("1", "durable calls, 1 caller", 1, KEYS),
    ("64", "**durable calls, 64 callers on 10,000 keys**", 64, KEYS),
    ("512", "durable calls, 512 callers", 512, KEYS),
    ("hot", "**durable calls, 64 callers on one key**", 64, 1),
    ("reads", "reads, 64 callers", 64, KEYS),
    ("large", "states of 10 KB, 64 callers", 64, KEYS),
    ("far-1", "database 1 ms away: 1 caller", 1, KEYS),
    ("far-64", "database 1 ms away: 64 callers", 64, KEYS),
    ("far-512", "database 1 ms away: 512 callers", 512, KEYS),
    ("far-hot", "database 1 ms away: 64 callers on one key", 64, 1),
    ("sustained", "durable calls, 64 callers, at first", 64, KEYS),
];

/// Each case has a database of its own, so that its figures are the same when it is selected alone.
pub(super) async fn run(table: &mut Table, case: (&str, &str, usize, u32)) -> Result<()> {
    let (name, label, callers, keys) = case;
    let state = if name == "large" { Account::large() } else { Account::example() };
    let latency = name.starts_with("far").then_some(Duration::from_millis(1));
    let mut bench = Bench::start_with(KEYS, &state, latency).await?;
    bench.server.sql(&format!("{}; {}; CHECKPOINT", row_locks::CREATE, statement::CREATE));
    let (accounts, statements) = (bench.accounts.clone(), Arc::new(Statements::connect(&bench.url).await?));
    let mut sides = match name {
        "reads" => vec![
            ("", Side::Reads(accounts), STATES),
            ("one `SELECT`", Side::Select(statements), statement::ROWS),
        ],
        _ => vec![
            ("", Side::Entities(accounts), STATES),
            ("row locks", Side::RowLocks(Arc::new(RowLocks::connect(&bench.url).await?)), row_locks::TABLE),
            ("one statement", Side::Update(statements), statement::ROWS),
        ],
    };
    let mut round = ROUND;
    if let Ok(seconds) = std::env::var("BENCH_PROFILE") {
        round = Duration::from_secs(seconds.parse()?) / ROUNDS as u32;
        sides.truncate(1);
    }
    let (mut rates, mut times): ([Vec<_>; 3], [Vec<_>; 3]) = Default::default();
    let mut deposits = Vec::new();
    for (_, side, _) in &sides {
        deposits.push(calls_during(side, 64, KEYS, pause(ROUND / 2)).await?.times.len());
    }
    let before = bench.replica.commits().await?;
    let processes = Processes::of(&bench);
    let mut cpu = [Cpu::default(); 3];
    for at in (0..sides.len()).cycle().take(sides.len() * ROUNDS) {
        let cpu_before = processes.cpu()?;
        let calls = calls_during(&sides[at].1, callers, keys, pause(round)).await?;
        cpu[at].add_interval(cpu_before, processes.cpu()?);
        rates[at].push(calls.rate());
        deposits[at] += calls.times.len();
        times[at].extend(calls.times);
    }
    let after = bench.replica.commits().await?;
    let commits = after.count - before.count;
    let rates: Vec<_> = rates.into_iter().take(sides.len()).map(median_rate).collect();
    let compare = |table: &mut Table, label: &str, ours| {
        for (at, (baseline, ..)) in sides.iter().enumerate().skip(1) {
            // The chart shows bold rows, and needs only the first baseline.
            let what = if at == 1 { label } else { label.trim_matches('*') };
            table.compare(what, ours, baseline, rates[at]);
        }
        if sides.len() == 1 {
            table.figure(label, ours);
        }
    };
    compare(table, label, rates[0]);
    if name == "64" && sides.len() > 1 {
        times.iter_mut().for_each(|times| times.sort_unstable());
        table.compare("their 99th percentile", Time(p99(&times[0])), sides[1].0, Time(p99(&times[1])));
    }
    if matches!(name, "1" | "64" | "512") && sides.len() > 1 {
        table.figure("their calls for each commit", Count(times[0].len() as f64 / f64::from(commits)));
        table.figure("time of a commit", Time((after.took - before.took) / commits));
        // The first side is that of the entities, and the second that of row locks.
        let of_call =
            |at: usize, seconds: f64| Time(Duration::from_secs_f64(seconds / times[at].len() as f64));
        let [ours, theirs, _] = cpu;
        let baseline = sides[1].0;
        table.figure("processor time for a call: the replica", of_call(0, ours.replica));
        table.compare("the server", of_call(0, ours.server), baseline, of_call(1, theirs.server));
        table.compare("the callers", of_call(0, ours.callers), baseline, of_call(1, theirs.callers));
    }
    if name == "sustained" {
        // No setting keeps a receipt for less than five minutes.
        let mut rate = 0.0;
        for minute in 1..=6 {
            let calls = calls_during(&sides[0].1, callers, keys, pause(Duration::from_mins(1))).await?;
            deposits[0] += calls.times.len();
            rate = calls.rate();
            eprintln!("minute {minute}: {}", Rate(rate));
        }
        let receipts =
            |what| bench.server.sql(&format!("SELECT {what} FROM leasehold_entity.receipt")).parse::<f64>();
        // `now()` is the start of the statement, whose snapshot the sweep does not change.
        let overdue = receipts("count(*) FILTER (WHERE expires_at < now())")?;
        ensure!(receipts("count(*)")? < deposits[0] as f64, "no receipt was deleted");
        compare(table, "in the sixth minute, while receipts expire", Rate(rate));
        table.figure("expired receipts that wait for the sweep", Count(overdue));
        let size = bench.server.sql("SELECT pg_total_relation_size('leasehold_entity.receipt')");
        table.figure("size of the receipts and their indexes", Bytes(size.parse()?));
    }
    let mut totals = sides.iter().zip(deposits);
    totals.try_for_each(|((.., rows), calls)| bench.check_sum(rows, if name == "reads" { 0 } else { calls }))
}
