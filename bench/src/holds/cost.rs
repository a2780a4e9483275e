//! What a hold costs: processor time of the client and the server while nobody contends, and heap while it lasts.

use super::{Lock, names, new_name};
use crate::{
    cores::Cores,
    memory::anonymous,
    server::cpu_of_tree,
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
        let mut redis = cores.server(Redis::new().start()).await??;
        let url = redis.url();
        let server = redis.process().id().to_string();
        let peer = Lock::open("rslock", &url).await?;
        for (kind, label) in KINDS {
            let lock = Lock::open(kind, &url).await?;
            let mut ours = Times::default();
            let mut theirs = Times::default();
            for _ in 0..ROUNDS {
                ours.add_round(&lock, &server).await?;
                theirs.add_round(&peer, &server).await?;
            }
            for (side, mut ours, mut theirs) in
                [("client", ours.client, theirs.client), ("server", ours.server, theirs.server)]
            {
                let what = format!("the {side}'s processor time for {label}: Redis, 50 callers, new names");
                table.compare(
                    what,
                    Figure::Time(median(&mut ours)),
                    "rslock",
                    Figure::Time(median(&mut theirs)),
                );
            }
        }
        anyhow::Ok(())
    })?;
    for (kind, label) in KINDS {
        table.figure(format!("the heap of a lease held by {label}"), Figure::Bytes(memory_in_child(kind)?));
    }
    Ok(())
}

/// The processor time for a hold, in each round.
#[derive(Default)]
struct Times {
    client: Vec<Duration>,
    server: Vec<Duration>,
}

impl Times {
    /// `server` is the id of its process.
    async fn add_round(&mut self, lock: &Lock, server: &str) -> Result<()> {
        let names = names(CALLERS, HOLDS_PER_CALLER, new_name);
        let holds = (CALLERS * HOLDS_PER_CALLER) as u32;
        let server_before = cpu_of_tree(server)?;
        let client_before = processor_time()?;
        lock.time(names, Duration::ZERO).await?;
        self.client.push((processor_time()? - client_before) / holds);
        self.server.push(cpu_of_tree(server)?.saturating_sub(server_before) / holds);
        Ok(())
    }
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

/// Holds many leases of the memory store, and prints the heap of each in bytes. That includes the caller's
/// task and the store's entry. The program's code does not count, because its size differs between releases.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn child(kind: &str) -> Result<()> {
    // Huge pages would make the heap grow in steps of 2 MB.
    #[cfg(target_os = "linux")]
    rustix::thread::disable_transparent_huge_pages(true)?;
    let node = Node::connect("memory:").await?;
    let before = anonymous()?;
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
    println!("{}", (anonymous()? - before) as f64 / HELD_LEASES as f64);
    // Releasing them would only take time.
    std::process::exit(0);
}
