//! Many nodes that take turns with one name, beside the usual lock of each server.
//!
//! All nodes share one thread. The server and its relay have another core.

mod cases;
mod etcd;
mod locks;
mod traffic;

use crate::{
    cores::Cores,
    holds::relay,
    resource::Resource,
    server::Server,
    table::{
        Figure::{self, Bytes, Count, Rate, Time},
        Table,
    },
};
use anyhow::{Result, ensure};
use cases::{Case, Costs};
use leasehold::store::{BootClock, Clock};
use locks::{Lock, TTL};
use rustix::time::{ClockId, clock_gettime};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::sleep};
use traffic::Traffic;

const LATENCY: Duration = Duration::from_millis(1);
/// After this time, a fleet is measured even if it has made too few holds to be warm.
const MAX_WARM_UP: Duration = Duration::from_secs(10);

/// `part` may select a store, and then a fleet: `contention-etcd-32`, or `contention-few-redis-2`.
pub(crate) fn run(table: &mut Table, part: &str) -> Result<()> {
    let cases = cases::of_part(part);
    ensure!(!cases.is_empty(), "there is no part {part}");
    let cores = Cores::share_out()?;
    for (title, case) in cases {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let bench = runtime.block_on(cores.server(Bench::start(case)))??;
        let theirs = runtime.block_on(bench.measure_baseline())?;
        let ours = runtime.block_on(bench.measure_leasehold())?;
        add_rows(table, &title, case, &ours, &theirs);
    }
    Ok(())
}

fn add_rows(table: &mut Table, title: &str, case: Case, ours: &Sample, theirs: &Sample) {
    let baseline = locks::baseline_name(case.kind);
    let mut compare = |what: &str, figure: fn(&Sample) -> Figure| {
        table.compare(what, figure(ours), baseline, figure(theirs));
    };
    compare(title, |sample| Rate(sample.holds / sample.seconds));
    match case.costs {
        Costs::None => {}
        Costs::PerHold if ours.holds > 0.0 && theirs.holds > 0.0 => {
            compare("requests for a hold", |sample| Count(sample.requests / sample.holds));
            compare("its bytes", |sample| Bytes(sample.bytes / sample.holds));
            compare("its processor time: all nodes", |sample| Time(sample.nodes_cpu.div_f64(sample.holds)));
            compare("the server", |sample| Time(sample.server_cpu.div_f64(sample.holds)));
        }
        Costs::PerHold | Costs::PerSecond => {
            compare("requests a second", |sample| Count(sample.requests / sample.seconds));
            compare("bytes a second", |sample| Bytes(sample.bytes / sample.seconds));
        }
    }
    if ours.failures > 0 {
        table.figure("calls that failed or gave up", Count(ours.failures as f64));
    }
}

/// The totals of a fleet in the measured period.
struct Sample {
    seconds: f64,
    holds: f64,
    failures: usize,
    requests: f64,
    bytes: f64,
    nodes_cpu: Duration,
    server_cpu: Duration,
}

/// What the callers of a fleet share.
struct Progress {
    /// One for each name.
    resources: Vec<Resource>,
    failures: AtomicUsize,
}

impl Progress {
    fn holds(&self) -> usize {
        self.resources.iter().map(Resource::uses).sum()
    }
}

struct Bench {
    case: Case,
    server: Server,
    relay: SocketAddr,
    traffic: Traffic,
}

impl Bench {
    async fn start(case: Case) -> Result<Self> {
        let server = Server::start_for(case.kind, case.nodes).await?;
        let traffic = Traffic::new(case.kind);
        let relay = relay::start_with_tap(server.address, LATENCY, case.bytes_per_second, traffic.clone())?;
        Ok(Self { case, server, relay, traffic })
    }

    async fn measure_baseline(&self) -> Result<Sample> {
        let mut locks = Vec::new();
        for _ in 0..self.case.nodes {
            locks.push(Lock::baseline(&self.server, self.relay).await?);
        }
        self.contend(locks, Duration::ZERO).await
    }

    /// What a term leaves behind, such as a timer, costs nothing during the first ttl.
    async fn measure_leasehold(&self) -> Result<Sample> {
        let mut locks = Vec::new();
        for number in 0..self.case.nodes {
            locks.push(Lock::leasehold(&self.server.store_url_at(self.relay), number).await?);
        }
        self.contend(locks, TTL).await
    }

    /// Each node holds a lock in a loop. The callers are aborted at the end, because a fleet that has collapsed
    /// would never serve them all.
    async fn contend(&self, locks: Vec<Lock>, warm_up: Duration) -> Result<Sample> {
        let case = self.case;
        let resources = (0..case.names).map(|_| Resource::default()).collect();
        let progress = Arc::new(Progress { resources, failures: AtomicUsize::new(0) });
        let mut callers = JoinSet::new();
        for lock in locks {
            callers.spawn(call_until_error(lock, case, progress.clone()));
        }
        let measuring = async {
            let deadline = BootClock.now().after(MAX_WARM_UP);
            sleep(warm_up).await;
            // The first hold of a node opens connections and prepares statements.
            while progress.holds() <= case.nodes && BootClock.now() < deadline {
                sleep(Duration::from_millis(50)).await;
            }
            self.sample(&progress).await
        };
        tokio::select! {
            sample = measuring => sample,
            Some(error) = callers.join_next() => Err(error?),
        }
    }

    async fn sample(&self, progress: &Progress) -> Result<Sample> {
        let server_before = self.server.cpu()?;
        let nodes_before = thread_cpu()?;
        let holds_before = progress.holds();
        progress.failures.store(0, Relaxed);
        self.traffic.take();
        let begun = BootClock.now();
        sleep(self.case.period).await;
        let traffic = self.traffic.take();
        Ok(Sample {
            seconds: BootClock.now().since(begun).as_secs_f64(),
            holds: (progress.holds() - holds_before) as f64,
            failures: progress.failures.load(Relaxed),
            requests: traffic.requests as f64,
            bytes: traffic.bytes as f64,
            nodes_cpu: thread_cpu()?.saturating_sub(nodes_before),
            server_cpu: self.server.cpu()?.saturating_sub(server_before),
        })
    }
}

async fn call_until_error(mut lock: Lock, case: Case, progress: Arc<Progress>) -> anyhow::Error {
    loop {
        match lock.hold(case, &progress.resources).await {
            Ok(true) => {}
            Ok(false) => {
                progress.failures.fetch_add(1, Relaxed);
                // A call that fails at once must not keep the thread from the others.
                sleep(LATENCY).await;
            }
            Err(error) => return error,
        }
    }
}

fn thread_cpu() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ThreadCPUTime).try_into()?)
}
