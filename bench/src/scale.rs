//! What it costs one process to hold many leases.

use crate::{
    crowd,
    memory::resident,
    table::{
        Figure::{Bytes, Count, Percent, Time},
        Table,
    },
};
use anyhow::{Context as _, bail};
use leasehold::{
    Node,
    store::{BootClock, Clock, Renew},
};
use std::{process::Command, time::Duration};

const TTL: Duration = Duration::from_secs(10);
/// How long they are held once all are.
const HELD: Duration = Duration::from_secs(20);

/// What a child process measured.
struct Cost {
    /// Until the last was held, in seconds.
    reached: f64,
    /// Of one processor core.
    share: f64,
    /// Resident memory, in bytes.
    memory: f64,
    lost: usize,
}

pub(crate) fn run(table: &mut Table, store: &str, leases: usize) -> anyhow::Result<()> {
    let (held, bare) = (in_child("held", store, leases)?, in_child("bare", store, leases)?);
    table.figure(format!("time to acquire {leases} leases"), Time(Duration::from_secs_f64(held.reached)));
    let [ours, theirs] = [&held, &bare].map(|cost| Percent(cost.share * 100.0));
    table.compare("share of a core to hold them", ours, "renewals alone", theirs);
    table.figure("memory of each", Bytes((held.memory - bare.memory) / leases as f64));
    table.figure("leases lost", Count(held.lost as f64));
    Ok(())
}

/// A process of its own, so that nothing else is measured.
fn in_child(what: &str, store: &str, leases: usize) -> anyhow::Result<Cost> {
    let child =
        Command::new(std::env::current_exe()?).args(["scale", what, store, &leases.to_string()]).output()?;
    if !child.status.success() {
        bail!("{leases} leases: {}", String::from_utf8_lossy(&child.stderr));
    }
    let numbers: Result<Vec<f64>, _> =
        String::from_utf8(child.stdout)?.split_whitespace().map(str::parse).collect();
    let [reached, share, memory, lost] = numbers?[..] else { bail!("the child printed something else") };
    Ok(Cost { reached, share, memory, lost: lost as usize })
}

#[tokio::main]
pub(crate) async fn child(what: &str, store: &str, leases: &str) -> anyhow::Result<()> {
    let leases = leases.parse()?;
    let dir = tempfile::tempdir()?;
    let url = match store {
        "memory" => "memory:".to_owned(),
        _ => format!("sqlite:{}", dir.path().join("leases.db").display()),
    };
    let store = leasehold::connect(&url).await?;
    let (before, begun) = (resident()?, BootClock.now());
    let Cost { reached, share, memory, lost } = match what {
        "bare" => {
            let renewals = crowd::acquire(&store, leases, TTL * 60).await?;
            let reached = BootClock.now().since(begun).as_secs_f64();
            let (begun, rounds) = (cpu()?, 5);
            for _ in 0..rounds {
                for batch in renewals.chunks(512) {
                    let answers = store.renew(batch).await;
                    if !answers.iter().all(|answer| matches!(answer, Renew::Renewed { .. })) {
                        bail!("a renewal failed");
                    }
                }
            }
            let share = (cpu()? - begun) / f64::from(rounds) / (TTL / 3).as_secs_f64();
            Cost { reached, share, memory: (resident()? - before) as f64, lost: 0 }
        }
        _ => {
            let node = Node::builder(store).replica("bench").start().await?;
            let lost = crowd::hold(&node, leases, TTL).await?;
            let reached = BootClock.now().since(begun).as_secs_f64();
            let (begun, busy) = (BootClock.now(), cpu()?);
            tokio::time::sleep(HELD).await;
            let share = (cpu()? - busy) / BootClock.now().since(begun).as_secs_f64();
            let lost = lost.load(std::sync::atomic::Ordering::Relaxed);
            Cost { reached, share, memory: (resident()? - before) as f64, lost }
        }
    };
    println!("{reached} {share} {memory} {lost}");
    drop(dir);
    // So many orderly ends prove nothing here.
    std::process::exit(0);
}

/// Seconds of the processor that this process has had.
pub(crate) fn cpu() -> anyhow::Result<f64> {
    cpu_of("self", false)
}

/// The same for any process, and if wanted for its children that have ended.
pub(crate) fn cpu_of(process: &str, with_children: bool) -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))
        .context("processor time is read from /proc")?;
    let ticks =
        stat[stat.rfind(')').unwrap_or(0)..].split(' ').skip(12).take(if with_children { 4 } else { 2 });
    let ticks: f64 = ticks.filter_map(|ticks| ticks.parse::<f64>().ok()).sum();
    Ok(ticks / rustix::param::clock_ticks_per_second() as f64)
}
