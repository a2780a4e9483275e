//! What happens: two replicas, a handoff, a late write, a crash.

use super::{args::Args, jaeger, replica::LEASE, said::Said, tree::Trace};
use leasehold::{
    BoxError, LeaseName, Node, Stopped,
    schedule::{AtMostOnce, Schedule},
    shards::Shards,
};
use leasehold_examples_common::{cast::Cast, store};
use leasehold_otel::Telemetry;
use leasehold_testkit::collector::{Collector, Span};
use paused_holder::document;
use rustix::process::Signal;
use serde::Serialize;
use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

/// For what takes milliseconds, on a machine that is busy with something else.
const PATIENCE: Duration = Duration::from_secs(60);

/// What the trace of a handoff ends with, in either process: each sends when it likes.
const WHOLE: [&str; 6] =
    ["roll out", "handoff", "handoff.confirm", "handoff.assume", "lease.acquire", "first write"];

/// What is left of the play when it is over. The replicas that live go on until it is dropped.
#[derive(Debug)]
pub struct Scene {
    cast: Cast<Said>,
    // Without it, the ledger would be gone, and with it the replicas' terms.
    node: Node,
    // So that there are slots and shards to be seen.
    _audit: Schedule,
    _index: Shards,
    telemetry: Telemetry,
    _dir: TempDir,
    /// What was seen.
    pub evidence: Evidence,
}

/// What was seen, and where to see more.
#[derive(Debug, Serialize)]
pub struct Evidence {
    /// The traces, but for those of requests that were told to wait. As JSON they are called `data`, for Jaeger.
    #[serde(rename = "data", serialize_with = "jaeger::serialize")]
    pub traces: Vec<Trace>,
    /// The trace of the handoff.
    pub handoff: String,
    /// The trace of the takeover after the crash.
    pub crash: String,
    /// For how long nobody led during the handoff, in microseconds.
    pub gap_us: u64,
    /// Where Prometheus finds metrics.
    pub metrics: Vec<SocketAddr>,
}

/// Plays it.
///
/// # Errors
/// When something could not be started, or did not happen within a minute.
pub async fn play(args: &Args) -> Result<Scene, BoxError> {
    let dir = tempfile::tempdir()?;
    let url = args.store.clone();
    let url = url.unwrap_or_else(|| format!("sqlite:{}", dir.path().join("leases.db").display()));
    let collector = Collector::start()?;
    // The ledger is where stale writes are counted.
    let telemetry = Telemetry::builder("ledger").prometheus((Ipv4Addr::LOCALHOST, 0).into()).start()?;
    let node = Node::builder(store::open(&url).await?).replica("ledger");
    let node = telemetry.observe(node).start().await?;
    let (ledger, _) = document::serve(&node, LEASE).await?;
    let audit = node.schedule("audit", AtMostOnce).every(Duration::from_secs(1));
    let audit = audit.run(|_| async { Ok::<_, BoxError>(()) }).await?;
    let index = node.shards("index", 2).lead(|_, term| async move { _ = term.quiescing().await }).await?;

    let mut cast = Cast::new(args.json);
    // Whoever is killed has sent what it did before.
    cast.environment("OTEL_BSP_SCHEDULE_DELAY", "100");
    let ttl = humantime::format_duration(args.ttl).to_string();
    let (ledger, sink) = (ledger.to_string(), collector.url());
    let start = |cast: &mut Cast<Said>, name| {
        let place = ["--store", &url, "--ttl", &ttl, "--ledger", &ledger, "--collector", &sink];
        cast.start(name, &[&place[..], &["--replica", name]].concat())
    };
    let mut metrics: Vec<_> = telemetry.metrics_address().into_iter().collect();
    let a = start(&mut cast, "a")?;
    metrics.push(campaigns(&mut cast, a).await?);
    let (fence, _) = leads(&mut cast, a).await?;
    cast.tell(&format!("a leads, fence {fence}"));
    let b = start(&mut cast, "b")?;
    metrics.push(campaigns(&mut cast, b).await?);
    in_line(&node, "b").await?;
    cast.tell("b waits");

    let gap_us = hand_over(&mut cast, a, b).await?;
    late_write(&mut cast, a).await?;
    let handoff =
        seen(&collector, "the handoff", |trace| WHOLE.iter().all(|name| trace.find(name).is_some()));
    let handoff = handoff.await?;

    cast.kill(b).await?;
    cast.tell("b is killed");
    let (fence, before) = leads(&mut cast, a).await?;
    cast.tell(&format!("a leads, fence {fence}; the term before {before}"));
    let after = |span: &Span| span.attributes.get("fence").is_some_and(|of| *of == fence.to_string());
    let crash = seen(&collector, "the takeover", |trace| {
        trace.find("lease.acquire").is_some_and(after) && trace.find("first write").is_some()
    });
    let crash = crash.await?;
    // As whatever runs a service would do.
    let again = start(&mut cast, "b")?;
    metrics.pop();
    metrics.push(campaigns(&mut cast, again).await?);
    cast.tell("b was started again, and waits");

    let traces = Trace::all(collector.spans()).into_iter().filter(|trace| !trace.is_idle()).collect();
    let evidence = Evidence { traces, handoff, crash, gap_us, metrics };
    Ok(Scene { cast, node, _audit: audit, _index: index, telemetry, _dir: dir, evidence })
}

impl Scene {
    /// Ends the replicas, in order.
    ///
    /// # Errors
    /// When one ends in a failure.
    pub async fn end(mut self) -> Result<(), BoxError> {
        self.cast.end().await?;
        let stopped = self.node.shutdown(PATIENCE).await;
        self.telemetry.shutdown(Duration::from_secs(2)).await?;
        if stopped == Stopped::Clean { Ok(()) } else { Err("the ledger's node did not end in order".into()) }
    }
}

/// Waits until a replica stands in the line of candidates, so that the handoff need not.
async fn in_line(node: &Node, replica: &str) -> Result<(), BoxError> {
    let lease = LeaseName::try_from(LEASE)?;
    let end = Instant::now() + PATIENCE;
    while !node.store().candidates(&lease).await?.iter().any(|one| one.replica.as_str() == replica) {
        if Instant::now() > end {
            return Err(format!("{replica} never became a candidate").into());
        }
        sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// From `from` to `to`. For how long nobody led, in microseconds.
async fn hand_over(cast: &mut Cast<Said>, from: usize, to: usize) -> Result<u64, BoxError> {
    cast.tell("a is told to hand over");
    cast.process(from)?.signal(Signal::USR1)?;
    let (mut gap, mut successor) = (None, None);
    let handed_over = hear(cast, "the handoff", |who, said| {
        match said {
            Said::HandedOver { to: Some(_), gap_us } => gap = Some(gap_us),
            Said::Leads { fence, .. } if who == to => successor = Some(fence),
            _ => {}
        }
        gap.zip(successor)
    });
    let (gap_us, fence) = handed_over.await?;
    cast.tell(&format!("b leads, fence {fence}; nobody did for {:.1} ms", gap_us as f64 / 1e3));
    Ok(gap_us)
}

async fn late_write(cast: &mut Cast<Said>, by: usize) -> Result<(), BoxError> {
    cast.process(by)?.signal(Signal::USR2)?;
    let refused = hear(cast, "a refusal", |_, said| match said {
        Said::Refused { presented, highest } => Some((presented, highest)),
        _ => None,
    });
    let (presented, highest) = refused.await?;
    cast.tell(&format!("a write of a arrives late, and is refused: fence {presented} is below {highest}"));
    Ok(())
}

async fn campaigns(cast: &mut Cast<Said>, replica: usize) -> Result<SocketAddr, BoxError> {
    let metrics = |who, said| match said {
        Said::Campaigns { metrics } if who == replica => Some(metrics),
        _ => None,
    };
    hear(cast, "a replica that campaigns", metrics).await
}

async fn leads(cast: &mut Cast<Said>, replica: usize) -> Result<(u64, String), BoxError> {
    let term = |who, said| match said {
        Said::Leads { fence, before } if who == replica => Some((fence, before)),
        _ => None,
    };
    hear(cast, "a leader", term).await
}

/// Waits for what is wanted, or for a replica that cannot go on.
async fn hear<T>(
    cast: &mut Cast<Said>,
    what: &str,
    mut wanted: impl FnMut(usize, Said) -> Option<T>,
) -> Result<T, BoxError> {
    let heard = cast.until(what, |who, said| match said {
        Said::Failed { why } => Some(Err(why)),
        said => wanted(who, said).map(Ok),
    });
    Ok(heard.await??)
}

/// Waits for a trace, and says which it is.
async fn seen(collector: &Collector, what: &str, is_it: impl Fn(&Trace) -> bool) -> Result<String, BoxError> {
    let end = Instant::now() + PATIENCE;
    while Instant::now() < end {
        if let Some(trace) = Trace::all(collector.spans()).into_iter().find(|trace| is_it(trace)) {
            return Ok(trace.id);
        }
        sleep(Duration::from_millis(20)).await;
    }
    Err(format!("the trace of {what} never came whole").into())
}
