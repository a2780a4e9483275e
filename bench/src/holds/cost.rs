//! What a hold costs its own process: processor time while nobody contends, and memory while it lasts.

use super::{Lock, names, new_name};
use crate::{
    cores::Cores,
    memory::resident,
    table::{Figure, Table, median},
};
use anyhow::{Context as _, Result, ensure};
use leasehold::Node;
use leasehold_testkit::redis::Redis;
use rustix::time::{ClockId, clock_gettime};
use std::{future::pending, process::Command, time::Duration};
use tokio::{sync::oneshot, time::sleep};

/// The ways to hold a lease, each with its name in the table.
const KINDS: [(&str, &str); 3] = [("scoped", "`hold_scoped`"), ("guard", "a guard"), ("hold", "`hold`")];
const CALLERS: usize = 50;
const HOLDS_PER_CALLER: usize = 100;
const ROUNDS: usize = 15;
const HELD_LEASES: usize = 10_000;
/// A held lease is watched after 100 ms, and its watch is opened within a second.
const WATCHED_AFTER: Duration = Duration::from_secs(2);

pub(crate) fn run(table: &mut Table) -> Result<()> {
    let cores = Cores::share_out()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let redis = cores.server(Redis::new().start()).await??;
        let url = redis.url();
        let peer = Lock::open("rslock", &url).await?;
        for (kind, label) in KINDS {
            let lock = Lock::open(kind, &url).await?;
            let mut ours = Vec::new();
            let mut theirs = Vec::new();
            for _ in 0..ROUNDS {
                ours.push(time_per_hold(&lock).await?);
                theirs.push(time_per_hold(&peer).await?);
            }
            let what = format!("the client's processor time for {label}: Redis, 50 callers, new names");
            table.compare(what, Figure::Time(median(&mut ours)), "rslock", Figure::Time(median(&mut theirs)));
        }
        anyhow::Ok(())
    })?;
    for (kind, label) in KINDS {
        table.figure(format!("the memory of a lease held by {label}"), Figure::Bytes(memory_in_child(kind)?));
    }
    Ok(())
}

/// Runs one round, and returns the processor time of this process for each hold.
async fn time_per_hold(lock: &Lock) -> Result<Duration> {
    let names = names(CALLERS, HOLDS_PER_CALLER, new_name);
    let before = processor_time()?;
    lock.time(names, Duration::ZERO).await?;
    Ok((processor_time()? - before) / (CALLERS * HOLDS_PER_CALLER) as u32)
}

fn processor_time() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

/// A process of its own has no freed memory to reuse, so its growth is that of the heap.
fn memory_in_child(kind: &str) -> Result<f64> {
    let child = Command::new(std::env::current_exe()?).args(["hold-memory", kind]).output()?;
    ensure!(child.status.success(), "{kind}: {}", String::from_utf8_lossy(&child.stderr));
    Ok(String::from_utf8(child.stdout)?.trim().parse()?)
}

/// Holds many leases of the memory store, and prints the resident bytes of each. They include the caller's
/// task and the store's entry.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn child(kind: &str) -> Result<()> {
    let node = Node::connect("memory:").await?;
    let before = resident()?;
    for number in 0..HELD_LEASES {
        let lease = node.lease(format!("lease {number}")).ttl(Duration::from_mins(10));
        let (held_tx, held_rx) = oneshot::channel();
        let work = async move {
            let _ = held_tx.send(());
            pending::<Result<()>>().await
        };
        match kind {
            "scoped" => drop(tokio::spawn(lease.hold_scoped(|_| work))),
            "hold" => drop(tokio::spawn(lease.hold(|_| work))),
            _ => drop(tokio::spawn(async move {
                let _guard = lease.acquire().await?;
                work.await
            })),
        }
        held_rx.await.context("a lease was not acquired")?;
    }
    sleep(WATCHED_AFTER).await;
    println!("{}", (resident()? - before) as f64 / HELD_LEASES as f64);
    // Releasing them would only take time.
    std::process::exit(0);
}
