//! What a long crontab costs the program while nothing is due.

use crate::table::{Figure, Table};
use anyhow::Context;
use leasehold_testkit::{process::Process, redis::Redis};
use std::{fs, path::Path, process::Command, time::Duration};

#[tokio::main]
pub(crate) async fn run(table: &mut Table, program: &Path) -> anyhow::Result<()> {
    let (long, short) = (measure(program, 1_000).await?, measure(program, 1).await?);
    table.compare("peak memory with a crontab of 1,000 lines", long, "one line", short);
    Ok(())
}

async fn measure(program: &Path, lines: usize) -> anyhow::Result<Figure> {
    let (server, file) = (Redis::new().start().await?, tempfile::NamedTempFile::new()?);
    fs::write(&file, (0..lines).map(|line| format!("@yearly echo {line}\n")).collect::<String>())?;
    let host = Process::spawn_as_given(
        Command::new(program).args(["--store", &server.url(), "crontab"]).arg(file.path()),
    )?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let status = fs::read_to_string(format!("/proc/{}/status", host.id()));
    drop(host);
    let started = leasehold::connect(&server.url()).await?.ledgers("").await?.len();
    anyhow::ensure!(started == lines, "only {started} of {lines} jobs had started");
    let peak = status?
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.trim_end_matches("kB").trim().parse::<f64>().ok());
    Ok(Figure::Bytes(peak.context("the program has ended")? * 1024.0))
}
