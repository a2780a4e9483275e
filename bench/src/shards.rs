//! Groups of shards in processes on Redis: moves, takeovers, idle traffic, and growth with the number of shards.

mod fleet;

pub(crate) use fleet::member;

use crate::table::{Table, median, ms};
use anyhow::Context as _;
use fleet::Fleet;
use leasehold_testkit::redis::{Redis, RedisServer};
use std::time::Duration;

const KILLS: usize = 3;

async fn start(count: usize, replicas: usize) -> anyhow::Result<(Fleet, fleet::Rest, RedisServer)> {
    let server = Redis::new().start().await?;
    // A hundred replicas that start on a few cores keep each other waiting.
    let mut fleet = Fleet::new(format!("{}?timeout=20s&response_timeout=20s", server.url()), count);
    fleet.join(replicas).await?;
    let rest = fleet.rest().await?;
    Ok((fleet, rest, server))
}

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> anyhow::Result<()> {
    for (small, large) in growth(256).await?.into_iter().zip(growth(2_560).await?) {
        table.row(small.0, small.1, format!("2,560 shards: {}", large.1), 1);
    }

    let (mut fleet, _, _server) = start(256, 10).await?;
    for _ in 0..10 {
        fleet.exit().await?;
        fleet.join(1).await?;
    }
    let stop_first = fleet.rest().await?.moves;
    for _ in 0..10 {
        fleet.join(1).await?;
        fleet.exit().await?;
    }
    let start_first = format!("if its replacement starts first: {}", fleet.rest().await?.moves);
    table.row(
        "moves in a rolling restart of 10 replicas, each stopped first",
        stop_first.to_string(),
        start_first,
        1,
    );
    drop(fleet);

    for (killed, replicas) in [(1, 3), (2, 6)] {
        let mut took = Vec::new();
        for _ in 0..KILLS {
            let (mut fleet, _, _server) = start(256, replicas).await?;
            took.push(fleet.kill(killed).await?);
        }
        let what = format!("all are led after SIGKILL of {killed} of {replicas} replicas");
        table.row(what, ms(median(&mut took)), format!("longest: {}", ms(took[KILLS - 1])), KILLS);
    }
    Ok(())
}

#[tokio::main]
pub(crate) async fn large(table: &mut Table) -> anyhow::Result<()> {
    let (mut fleet, started, _server) = start(4_096, 100).await?;
    let loads = format!("{} to {} each", started.loads[0], started.loads[99]);
    table.row(
        "4,096 shards on 100 replicas",
        loads,
        format!("{} terms in {}", started.moves, ms(started.took)),
        1,
    );
    let took = fleet.kill(2).await?;
    let moves = format!("{} moves", fleet.rest().await?.moves);
    table.row("all of them are led after SIGKILL of 2", ms(took), moves, 1);
    Ok(())
}

async fn growth(count: usize) -> anyhow::Result<[(&'static str, String); 4]> {
    let (mut fleet, started, _server) = start(count, 3).await?;
    let memory = fleet.memory()? as f64 / 3e6;
    fleet.join(1).await?;
    let grown = fleet.rest().await?;
    Ok([
        ("shards on 3 replicas at rest", format!("{:?}", started.loads).replace(['[', ']'], "")),
        ("their start, from the first worker to the last", ms(started.took)),
        ("resident memory of each of them", format!("{memory:.1} MB")),
        ("a fourth replica joins", format!("{} moves in {}", grown.moves, ms(grown.took))),
    ])
}

#[tokio::main]
pub(crate) async fn idle(table: &mut Table) -> anyhow::Result<()> {
    let (three, ten) = tokio::try_join!(Box::pin(idle_minute(3)), Box::pin(idle_minute(10)))?;
    for (what, at) in [("Redis commands, with those in scripts,", 0), ("scripts called", 1)] {
        let beside = format!("10 replicas: {} ({:.2} times)", ten[at], ten[at] as f64 / three[at] as f64);
        table.row(format!("{what} in an idle minute, 3 replicas"), three[at].to_string(), beside, 1);
    }
    Ok(())
}

async fn idle_minute(replicas: usize) -> anyhow::Result<[u64; 2]> {
    let (_fleet, _, server) = start(256, replicas).await?;
    // Until all timers have run once.
    tokio::time::sleep(Duration::from_secs(10)).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let info = server.cli(&["INFO", "all"]).text();
    let number = |after| info.split_once(after)?.1.split([',', '\r']).next()?.parse::<u64>().ok();
    let numbers = number("total_commands_processed:").zip(number("cmdstat_evalsha:calls="));
    numbers.map(Into::into).context("INFO does not count commands")
}
