//! A worker that logs through `Telemetry::install`, beside a plain task whose subscriber writes directly.

use super::{Host, ROUNDS, TTL};
use crate::{
    table::{
        Figure::{Rate, Time},
        Table, median,
    },
    telemetry::processor,
};
use anyhow::{Context, Result, ensure};
use leasehold_otel::Telemetry;
use std::{fs, process::Command, time::Duration};

const LINES: u32 = 50_000;

#[derive(Default)]
struct Samples {
    elapsed: Vec<Duration>,
    processor: Vec<Duration>,
}

pub(super) fn run(table: &mut Table) -> Result<()> {
    let mut sides = [Samples::default(), Samples::default()];
    for _ in 0..ROUNDS {
        measure("worker", &mut sides[0])?;
        measure("plain", &mut sides[1])?;
    }
    let [ours, plain] =
        sides.each_mut().map(|side| Rate(f64::from(LINES) / median(&mut side.elapsed).as_secs_f64()));
    table.compare("lines of the log, to a file", ours, "a plain task, direct writes", plain);
    let [ours, plain] = sides.each_mut().map(|side| Time(median(&mut side.processor) / LINES));
    table.compare("processor time for a line", ours, "a plain task, direct writes", plain);
    Ok(())
}

/// Starts a process, because each has one subscriber for good.
fn measure(side: &str, samples: &mut Samples) -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let mut command = Command::new(std::env::current_exe()?);
    let output = command.args(["log", side]).env_remove("RUST_LOG").stderr(file.reopen()?).output()?;
    let log = fs::read_to_string(file.path())?;
    ensure!(output.status.success(), "measuring the log failed: {:?}", log.lines().next_back());
    let records = log.lines().filter_map(|line| line.split_once("record=")?.1.parse::<u32>().ok());
    ensure!(records.eq(0..LINES), "the log of the side `{side}` is incomplete or out of order");

    let printed = String::from_utf8(output.stdout)?;
    let (elapsed, processor) = printed.trim().split_once(' ').context("the child printed no numbers")?;
    samples.elapsed.push(Duration::from_nanos(elapsed.parse()?));
    samples.processor.push(Duration::from_nanos(processor.parse()?));
    Ok(())
}

#[tokio::main]
pub(crate) async fn child(side: &str) -> Result<()> {
    let telemetry = Telemetry::builder("bench").start()?;
    let host = if side == "worker" {
        telemetry.install()?;
        Host::ElectedWorker
    } else {
        tracing_subscriber::fmt()
            .with_env_filter("info")
            .with_ansi(false)
            .with_writer(std::io::stderr)
            .init();
        Host::PlainTask
    };
    let work = async move {
        let before = processor();
        for record in 0..LINES {
            tokio::task::consume_budget().await;
            tracing::info!(record, "handled");
        }
        telemetry.shutdown(TTL).await?;
        Ok(processor().saturating_sub(before))
    };
    let (used, elapsed) = host.run(work).await?;
    println!("{} {}", elapsed.as_nanos(), used.as_nanos());
    Ok(())
}
