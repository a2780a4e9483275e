//! Callers that keep arriving, however slow the answers are, beside `SET NX` and advisory locks.
//!
//! The callers share the processors with the server. The *capacity* is what leasehold gives callers in loops.

pub(crate) mod chart;
mod load;
mod locks;

use crate::{
    server::{KINDS, Kind, Server},
    table::{Figure::Rate, Table},
};
use anyhow::{Result, ensure};
use leasehold::Node;
use load::Callers;
use locks::{Lock, WAIT};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

/// The offered loads, as multiples of the capacity.
const LOADS: [f64; 4] = [0.5, 1.0, 2.0, 4.0];
/// How long each load is measured.
const PERIOD: Duration = Duration::from_secs(4);

#[derive(Clone, Copy)]
enum Workload {
    /// No two callers want the same name, so the store or the processors are the limit.
    Orders,
    /// All callers want one name.
    HotName,
}

impl Workload {
    const fn nodes(self) -> usize {
        match self {
            Self::Orders => 3,
            Self::HotName => 10,
        }
    }
}

/// `part` may select a workload, and then a store: `overload-orders-etcd`.
pub(crate) fn run(table: &mut Table, part: &str) -> Result<()> {
    let workloads =
        [("orders", "a name for each order", Workload::Orders), ("hot", "one name", Workload::HotName)];
    let mut cases = Vec::new();
    for (word, title, workload) in workloads {
        for (store, kind) in KINDS {
            if format!("overload-{word}-{}-", store.to_lowercase()).starts_with(&format!("{part}-")) {
                cases.push((format!("{store}, {title}"), kind, workload));
            }
        }
    }
    ensure!(!cases.is_empty(), "there is no part {part}");
    table.set_header(["case", "offered", "leasehold", "baseline", "its figure"]);
    cases.into_iter().try_for_each(|(title, kind, workload)| measure(table, &title, kind, workload))
}

#[tokio::main]
async fn measure(table: &mut Table, title: &str, kind: Kind, workload: Workload) -> Result<()> {
    let server = Server::start(kind).await?;
    let mut nodes = Vec::new();
    let mut baselines = Vec::new();
    for _ in 0..workload.nodes() {
        nodes.push(Node::connect(&server.store_url_at(server.address)).await?);
        baselines.extend(Lock::baseline(&server).await?);
    }
    let terms = Arc::<AtomicU32>::default();
    let begun_terms = terms.clone();
    let election = nodes[0].election("leader").lead(move |term| {
        begun_terms.fetch_add(1, Relaxed);
        async move { _ = term.quiescing().await }
    });
    let _election = election.await?;

    let callers = Callers::new(nodes.into_iter().map(Lock::Leasehold).collect(), workload);
    let capacity = callers.capacity(PERIOD).await;
    let ours = goodputs(&callers, capacity).await?;
    ensure!(terms.load(Relaxed) == 1, "{title}: the election has lost its term");

    let baseline = baselines.first().map_or("", Lock::name);
    let mut theirs = Vec::new();
    if !baselines.is_empty() {
        theirs = goodputs(&Callers::new(baselines, workload), capacity).await?;
    }
    for (at, goodput) in ours.into_iter().enumerate() {
        let (case, load) = LOADS.get(at).map_or((chart::AFTERWARDS, LOADS[0]), |load| (title, *load));
        table.push([
            case.to_owned(),
            Rate(capacity * load).to_string(),
            Rate(goodput).to_string(),
            baseline.to_owned(),
            theirs.get(at).map(|goodput| Rate(*goodput).to_string()).unwrap_or_default(),
        ]);
    }
    Ok(())
}

/// The holds a second at each of the [`LOADS`], and then at the lowest again.
async fn goodputs(callers: &Arc<Callers>, capacity: f64) -> Result<Vec<f64>> {
    let mut goodputs = Vec::new();
    for load in LOADS.into_iter().chain([LOADS[0]]) {
        // By then, callers give up under an overload, and those of the previous load have left.
        callers.offer(capacity * load, 2 * WAIT).await?;
        goodputs.push(callers.offer(capacity * load, PERIOD).await?);
    }
    Ok(goodputs)
}
