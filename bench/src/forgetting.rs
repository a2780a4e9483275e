//! A lock for each order on Redis, with `forget_after`: what it costs, and how much room the names take.

use crate::{
    server::cpu_of_tree,
    table::{Figure, Table},
};
use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use leasehold::Node;
use leasehold_testkit::redis::{Redis, RedisServer};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

const TIME: Duration = Duration::from_secs(30);
const CALLERS: u32 = 50;
const ORDERS: u32 = 1_000_000;
/// Orders a second. A fifth of all orders then takes a little more than twice [`TIME`].
const PACE: u32 = 3_000;
/// So many names show how much memory one takes.
const SAMPLE: u32 = 10_000;

async fn lock_order(node: &Node, number: u32, time: Option<Duration>) -> Result<()> {
    let mut lease = node.lease(format!("order/{number:08}"));
    if let Some(time) = time {
        lease = lease.forget_after(time);
    }
    lease.hold_scoped(async |_| anyhow::Ok(())).await?.output
}

/// Compares the rates of callers that never pause. With the setting, the measured time has three sweeps, which remove as many
/// names as are created.
pub(crate) fn rate(table: &mut Table) -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let (rate, cpu) = measure(Some(TIME), 2 * TIME, TIME * 3 / 2).await?;
        let (plain_rate, plain_cpu) = measure(None, Duration::from_secs(2), TIME).await?;
        table.compare("Redis: 50 callers of new names, with `forget_after`", rate, "without", plain_rate);
        table.compare("the processor time of a hold, in client and server", cpu, "without", plain_cpu);
        Ok(())
    })
}

/// Returns the rate, and the processor time of one hold.
async fn measure(time: Option<Duration>, warm_up: Duration, duration: Duration) -> Result<(Figure, Figure)> {
    let server = Redis::new().start().await?;
    let node = Node::connect(&server.url()).await?;
    let orders = Arc::new(AtomicU32::new(0));
    let mut callers = JoinSet::<Result<()>>::new();
    for _ in 0..CALLERS {
        let node = node.clone();
        let orders = orders.clone();
        callers.spawn(async move {
            loop {
                lock_order(&node, orders.fetch_add(1, Relaxed), time).await?;
            }
        });
    }

    sleep(warm_up).await;
    let orders_before = orders.load(Relaxed);
    // The server is a child of this process.
    let cpu_before = cpu_of_tree("self")?;
    sleep(duration).await;
    let count = orders.load(Relaxed) - orders_before;
    let cpu = cpu_of_tree("self")?.saturating_sub(cpu_before);
    if let Some(failed) = callers.try_join_next() {
        failed??;
    }
    Ok((Figure::Rate(f64::from(count) / duration.as_secs_f64()), Figure::Time(cpu / count)))
}

/// Passes a million orders through a server that has room for a fifth of their names, beside keys of an application.
pub(crate) fn million(table: &mut Table) -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let server = Redis::new().config("maxmemory-policy", "volatile-lru").start().await?;
        let node = Node::connect(&server.url()).await?;
        for number in 0..2_000 {
            server.cli(&["SET", &format!("session:{number}"), "ada", "EX", "3600"]);
        }
        let room = info(&server, "used_memory")? + bytes_per_name().await? * (ORDERS / 5);
        server.cli(&["CONFIG", "SET", "maxmemory", &room.to_string()]);

        let started_at = Instant::now();
        let callers = (0..CALLERS).map(|caller| tokio::spawn(keep_pace(node.clone(), caller)));
        let mut callers = Box::pin(try_join_all(callers));
        // The most memory that was used within three times `TIME`, and after that.
        let mut early_peak = 0;
        let mut late_peak = 0;
        let results = loop {
            tokio::select! {
                results = &mut callers => break results?,
                () = sleep(Duration::from_secs(1)) => {}
            }
            let peak = if started_at.elapsed() < 3 * TIME { &mut early_peak } else { &mut late_peak };
            *peak = info(&server, "used_memory")?.max(*peak);
        };
        results.into_iter().collect::<Result<()>>()?;
        ensure!(info(&server, "evicted_keys")? == 0, "keys of the application were evicted");

        let bytes = |bytes: u32| Figure::Bytes(f64::from(bytes));
        table
            .figure("a million orders", Figure::Rate(f64::from(ORDERS) / started_at.elapsed().as_secs_f64()));
        table.compare(
            "Redis' memory at most, in the first 90 s",
            bytes(early_peak),
            "its limit",
            bytes(room),
        );
        table.compare("after that", bytes(late_peak), "its limit", bytes(room));
        Ok(())
    })
}

/// Locks this caller's share of the orders. A caller that has fallen behind does not catch up.
async fn keep_pace(node: Node, caller: u32) -> Result<()> {
    let interval = Duration::from_secs(1) * CALLERS / PACE;
    let mut next = Instant::now() + interval * caller / CALLERS;
    for number in (caller..ORDERS).step_by(CALLERS as usize) {
        sleep_until(next).await;
        lock_order(&node, number, Some(TIME)).await?;
        next = (next + interval).max(Instant::now());
    }
    Ok(())
}

/// Returns the memory that one name takes. It is measured on a server of its own, where no name goes meanwhile.
async fn bytes_per_name() -> Result<u32> {
    let server = Redis::new().start().await?;
    let node = Node::connect(&server.url()).await?;
    let time = Some(Duration::from_hours(1));
    lock_order(&node, 0, time).await?;
    let before = info(&server, "used_memory")?;
    for number in 1..SAMPLE {
        lock_order(&node, number, time).await?;
    }
    Ok((info(&server, "used_memory")? - before) / SAMPLE)
}

fn info(server: &RedisServer, field: &str) -> Result<u32> {
    let info = server.cli(&["INFO"]).text();
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    Ok(value.context("a field of INFO")?.parse()?)
}
