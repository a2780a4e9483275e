//! Groups of shards in processes on Redis: moves, takeovers, idle traffic, and growth with the number of shards.

mod fleet;

pub(crate) use fleet::member;

use crate::table::{Figure, Table};
use anyhow::Context as _;
use fleet::Fleet;
use leasehold_testkit::redis::{Redis, RedisServer};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The default, which the replicas use.
const TTL: Duration = Duration::from_secs(10);
/// Three times the mean time between two refreshes of a standby, which is the slowest timer that counts.
const IDLE: Duration = Duration::from_secs(45);

async fn empty(count: usize) -> anyhow::Result<(Fleet, RedisServer)> {
    let server = Redis::new().start().await?;
    // A hundred replicas that start on a few cores keep each other waiting.
    Ok((Fleet::new(format!("{}?timeout=20s&response_timeout=20s", server.url()), count), server))
}

/// A group at rest.
async fn start(count: usize, replicas: usize) -> anyhow::Result<(Fleet, RedisServer)> {
    let (mut fleet, server) = empty(count).await?;
    fleet.join(replicas).await?;
    fleet.rest().await?;
    Ok((fleet, server))
}

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let (mut fleet, _server) = start(256, 3).await?;
    fleet.join(1).await?;
    let grown = fleet.rest().await?;
    table.figure(format!("a fourth replica gets {} of 256 shards", grown.moves), Figure::Time(grown.took));
    table.figure("all are led after SIGKILL of one replica", Figure::Time(fleet.kill(1).await?));
    drop(fleet);

    let (mut fleet, _server) = start(256, 10).await?;
    for _ in 0..10 {
        fleet.join(1).await?;
        fleet.exit().await?;
    }
    table
        .figure("moves in a rolling restart of 10 replicas", Figure::Count(fleet.rest().await?.moves as f64));
    drop(fleet);

    crowd(table, "1,024 shards on 50 processes", 1_024, 50).await
}

#[tokio::main]
pub(crate) async fn large(table: &mut Table) -> anyhow::Result<()> {
    crowd(table, "4,096 shards on 100 processes", 4_096, 100).await
}

/// Starts all processes at once, and keeps them for a ttl after they have reached balance.
async fn crowd(table: &mut Table, what: &str, count: usize, replicas: usize) -> anyhow::Result<()> {
    let (mut fleet, _server) = empty(count).await?;
    let begun = Instant::now();
    fleet.join(replicas).await?;
    fleet.balance().await?;
    table.figure(format!("{what}: start until balance"), Figure::Time(begun.elapsed()));
    sleep(TTL).await;
    let terms = fleet.rest().await?.moves;
    table.figure(format!("leases lost in these {terms} terms"), Figure::Count(fleet.lost() as f64));
    table.figure("resident memory of each process", Figure::Bytes(fleet.memory()? as f64 / replicas as f64));
    Ok(())
}

#[tokio::main]
pub(crate) async fn idle(table: &mut Table) -> anyhow::Result<()> {
    let (_fleet, server) = start(256, 3).await?;
    server.cli(&["CONFIG", "RESETSTAT"]);
    sleep(IDLE).await;
    let info = server.cli(&["INFO", "commandstats"]).text();
    let calls = info.split_once("cmdstat_evalsha:calls=").and_then(|(_, rest)| rest.split(',').next());
    let calls: f64 = calls.context("INFO does not count scripts")?.parse()?;
    table.figure(
        "scripts a minute, 256 idle shards, 3 replicas",
        Figure::Count(calls * 60.0 / IDLE.as_secs_f64()),
    );
    Ok(())
}
