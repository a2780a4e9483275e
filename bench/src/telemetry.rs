//! What telemetry adds to a renewal and to a fenced write.

use crate::{
    crowd,
    table::{Figure::Time, Table},
};
use anyhow::{Context as _, bail};
use leasehold::{Fence, MemoryStore, Node};
use leasehold_otel::{Telemetry, opentelemetry_sdk::trace::Sampler};
use rustix::time::{ClockId, clock_gettime};
use std::{process::Command, sync::Arc, time::Duration};

const LEASES: u32 = 2_000;
const TTL: Duration = Duration::from_millis(1_200);
/// Renewals are due each third of the ttl.
const ROUNDS: u32 = 10;
const WRITES: u32 = 20_000;
/// The best of them counts: whatever disturbs makes it longer.
const TURNS: usize = 15;
/// Children of each kind, in turn.
const TRIES: usize = 3;

/// Processor time in µs.
#[derive(Debug, Clone, Copy)]
struct Cost {
    renewal: f64,
    write: f64,
}

pub(crate) fn run(table: &mut Table) -> anyhow::Result<()> {
    let (mut without, mut on) = (Vec::new(), Vec::new());
    for _ in 0..TRIES {
        without.push(in_child("without")?);
        on.push(in_child("on")?);
    }
    let (without, on) = (middle(&without), middle(&on));
    let time = |micros: f64| Time(Duration::from_secs_f64(micros / 1e6));
    table.compare("a renewal with metrics", time(on.renewal), "no telemetry", time(without.renewal));
    table.compare("`Fenced::write()` with metrics", time(on.write), "no telemetry", time(without.write));
    Ok(())
}

fn middle(costs: &[Cost]) -> Cost {
    let median = |of: fn(&Cost) -> f64| {
        let mut values: Vec<f64> = costs.iter().map(of).collect();
        values.sort_unstable_by(f64::total_cmp);
        values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
    };
    Cost { renewal: median(|cost| cost.renewal), write: median(|cost| cost.write) }
}

/// A process of its own: it has one subscriber for good.
fn in_child(what: &str) -> anyhow::Result<Cost> {
    let output = Command::new(std::env::current_exe()?).args(["telemetry", what]).output()?;
    if !output.status.success() {
        bail!("measuring telemetry failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    let line = String::from_utf8(output.stdout)?;
    let (renewal, write) = line.trim().split_once(' ').context("the child printed no numbers")?;
    Ok(Cost { renewal: renewal.parse()?, write: write.parse()? })
}

// One thread: what others would spend on looking for work is not counted.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn child(what: &str) -> anyhow::Result<()> {
    let telemetry = match what {
        "without" => None,
        _ => {
            let nobody = Telemetry::builder("bench").otlp("http://127.0.0.1:9");
            Some(nobody.prometheus(([127, 0, 0, 1], 0).into()).sampler(Sampler::AlwaysOff).start()?)
        }
    };
    let mut node = Node::builder(Arc::new(MemoryStore::default())).replica("bench");
    if let Some(telemetry) = &telemetry {
        telemetry.install()?;
        node = telemetry.observe(node);
    }
    let node = node.start().await?;
    let write = writes(&node).await?;
    let renewal = renewals(&node).await?;
    println!("{renewal} {write}");
    // Two thousand orderly ends prove nothing here.
    std::process::exit(0);
}

async fn writes(node: &Node) -> anyhow::Result<f64> {
    let fenced = node.fenced("counter", "bench", 0_u64).await?;
    let mut best = f64::INFINITY;
    for _ in 0..TURNS {
        let before = processor();
        for _ in 0..WRITES {
            fenced.write(Fence::FIRST, |n| *n += 1).await?;
        }
        best = best.min(each(before, WRITES));
    }
    Ok(best)
}

async fn renewals(node: &Node) -> anyhow::Result<f64> {
    crowd::hold(node, LEASES as usize, TTL).await?;
    tokio::time::sleep(TTL / 3).await;
    let before = processor();
    tokio::time::sleep(TTL / 3 * ROUNDS).await;
    Ok(each(before, LEASES * ROUNDS))
}

/// What this process has had of the processor.
pub(crate) fn processor() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

fn each(before: Duration, times: u32) -> f64 {
    processor().saturating_sub(before).as_secs_f64() * 1e6 / f64::from(times)
}
