//! Calls to an actor that has too many, and to the neighbours of one that is stuck.

use super::echo::{Echo, Msg};
use crate::table::{
    Figure::{Count, Percent, Rate, Time},
    Table, median,
};
use anyhow::Result;
use leasehold::Node;
use leasehold_service::{Network, Proxy, Transport, call};
use std::time::Duration;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

const WORK: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(1);
const LOAD_FOR: Duration = Duration::from_secs(5);
const SHARDS: u32 = 8;
/// Calls a second, and their timeout. After half of `LOAD_FOR`, more are waiting than a shard's proxy takes. A higher rate
/// would measure the one thread that all of this runs on.
const FLOOD: (f64, Duration) = (500.0, Duration::from_secs(4));

pub(super) async fn run(table: &mut Table) -> Result<()> {
    let node = Node::connect("memory:").await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let _shards =
        network.serve_actor_shards(node.shards("echo", SHARDS), |_, _, events| (Echo(events), ())).await?;
    // A network of its own, so that the calls cross a connection.
    let callers = Network::builder(&node, Transport::loopback()).start().await?;
    let shards: Vec<_> = callers.sharded::<Msg>("echo", SHARDS)?.shards().collect();
    for shard in &shards {
        call!(shard, Msg::Worked)?;
    }
    let (loaded, others) = (&shards[0], &shards[1..]);

    let (began, mut calls) = (Instant::now(), JoinSet::new());
    for _ in 0..200 {
        let loaded = loaded.clone();
        calls.spawn(async move { call!(loaded, Msg::Work, WORK) });
    }
    calls.join_all().await;
    let capacity = call!(loaded, Msg::Worked)? as f64 / began.elapsed().as_secs_f64();
    let began = Instant::now();
    let answered = load(loaded, (10.0 * capacity, TIMEOUT)).await as f64;
    let (rate, ran) = (answered / began.elapsed().as_secs_f64(), call!(loaded, Msg::Worked)?);
    table.compare("answers under a tenfold overload", Rate(rate), "capacity", Rate(capacity));
    table.figure("their share of the calls that ran", Percent(100.0 * answered / ran as f64));

    let (mut usual, _) = sample(others).await;
    let _ = call!(loaded.timeout(TIMEOUT), Msg::Work, Duration::from_hours(1));
    let (_, (mut times, failed)) = tokio::join!(load(loaded, FLOOD), async {
        sleep(LOAD_FOR / 2).await;
        sample(others).await
    });
    let (during, usual) = (median(&mut times), median(&mut usual));
    table.compare("a call beside a stuck shard", Time(during), "none stuck", Time(usual));
    table.figure("such calls that failed", Count(failed as f64));
    Ok(())
}

/// Sends `rate` calls a second, whether or not they are answered. Returns how many were answered.
async fn load(proxy: &Proxy<Msg>, (rate, timeout): (f64, Duration)) -> usize {
    let (began, mut calls) = (Instant::now(), JoinSet::new());
    let sent = (rate * LOAD_FOR.as_secs_f64()) as usize;
    for n in 0..sent {
        sleep_until(began + Duration::from_secs_f64(n as f64 / rate)).await;
        let proxy = proxy.timeout(timeout);
        calls.spawn(async move { call!(proxy, Msg::Work, WORK) });
    }
    calls.join_all().await.iter().flatten().count()
}

/// Calls the shards in turn. Returns the times, and how many calls failed.
async fn sample(shards: &[Proxy<Msg>]) -> (Vec<Duration>, usize) {
    let (end, mut times, mut failed) = (Instant::now() + LOAD_FOR / 2, Vec::new(), 0);
    for shard in shards.iter().cycle().take_while(|_| Instant::now() < end) {
        let began = Instant::now();
        failed += usize::from(call!(shard.timeout(TIMEOUT), Msg::Echo, (String::new(), 0)).is_err());
        times.push(began.elapsed());
    }
    (times, failed)
}
