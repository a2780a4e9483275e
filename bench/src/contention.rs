//! Many nodes that take turns with one name, beside the usual lock of each server.
//!
//! All nodes share one thread. The server and its relay have another core.

mod etcd;
mod locks;
mod traffic;

use crate::{
    cores::Cores,
    holds::relay,
    resource::Resource,
    server::{KINDS, Kind, Server},
    table::{
        Figure::{Bytes, Count, Rate, Time},
        Table,
    },
};
use anyhow::{Result, ensure};
use futures_util::future::{try_join, try_join_all};
use leasehold::store::{BootClock, Clock};
use locks::{Lock, TTL};
use rustix::time::{ClockId, clock_gettime};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;
use traffic::Traffic;

const LATENCY: Duration = Duration::from_millis(1);
const FLEETS: [usize; 4] = [2, 8, 32, 100];
/// From this many nodes on, the table also has the costs of a hold.
const LARGE_FLEET: usize = 32;
/// How long each lock is measured.
const PERIOD: Duration = Duration::from_secs(5);

/// `part` may select a store, and then a fleet: `contention-etcd-32`.
pub(crate) fn run(table: &mut Table, part: &str) -> Result<()> {
    let mut cases = Vec::new();
    for (store, kind) in KINDS {
        for nodes in FLEETS {
            if format!("contention-{}-{nodes}-", store.to_lowercase()).starts_with(&format!("{part}-")) {
                cases.push((store, kind, nodes));
            }
        }
    }
    ensure!(!cases.is_empty(), "there is no part {part}");
    let cores = Cores::share_out()?;
    for (store, kind, nodes) in cases {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let bench = runtime.block_on(cores.server(Bench::start(kind)))??;
        let theirs = runtime.block_on(bench.measure_baseline(nodes))?;
        let ours = runtime.block_on(bench.measure_leasehold(nodes))?;
        let baseline = locks::baseline_name(kind);
        table.compare(format!("{store}, {nodes} nodes"), Rate(ours.rate), baseline, Rate(theirs.rate));
        if nodes >= LARGE_FLEET {
            table.compare("requests for a hold", Count(ours.requests), baseline, Count(theirs.requests));
            table.compare("its bytes", Bytes(ours.bytes), baseline, Bytes(theirs.bytes));
            table.compare(
                "its processor time: all nodes",
                Time(ours.nodes_cpu),
                baseline,
                Time(theirs.nodes_cpu),
            );
            table.compare("the server", Time(ours.server_cpu), baseline, Time(theirs.server_cpu));
        }
    }
    Ok(())
}

/// The holds a second, and the average costs of one.
struct Figures {
    rate: f64,
    requests: f64,
    bytes: f64,
    nodes_cpu: Duration,
    server_cpu: Duration,
}

struct Bench {
    server: Server,
    relay: SocketAddr,
    traffic: Traffic,
}

impl Bench {
    async fn start(kind: Kind) -> Result<Self> {
        let server = Server::start(kind).await?;
        let traffic = Traffic::new(kind);
        let relay = relay::start_with_tap(server.address, LATENCY, traffic.clone())?;
        Ok(Self { server, relay, traffic })
    }

    async fn measure_baseline(&self, nodes: usize) -> Result<Figures> {
        let mut locks = Vec::new();
        for _ in 0..nodes {
            locks.push(Lock::baseline(&self.server, self.relay).await?);
        }
        self.contend(locks, Duration::ZERO).await
    }

    /// What a term leaves behind, such as a timer, costs nothing during the first ttl.
    async fn measure_leasehold(&self, nodes: usize) -> Result<Figures> {
        let mut locks = Vec::new();
        for number in 0..nodes {
            locks.push(Lock::leasehold(&self.server.store_url_at(self.relay), number).await?);
        }
        self.contend(locks, TTL).await
    }

    /// Each node holds its lock in a loop.
    async fn contend(&self, locks: Vec<Lock>, warm_up: Duration) -> Result<Figures> {
        let nodes = locks.len();
        let resource = Arc::new(Resource::default());
        let is_over = Arc::new(AtomicBool::new(false));
        let callers = locks.into_iter().map(|mut lock| {
            let resource = resource.clone();
            let is_over = is_over.clone();
            let caller = tokio::spawn(async move {
                while !is_over.load(Relaxed) {
                    lock.hold(&resource).await?;
                }
                lock.close().await;
                anyhow::Ok(())
            });
            async { caller.await? }
        });
        let measuring = async {
            sleep(warm_up).await;
            // The first hold of a node opens connections and prepares statements.
            while resource.uses() <= nodes {
                sleep(Duration::from_millis(50)).await;
            }
            let figures = self.sample(&resource).await;
            is_over.store(true, Relaxed);
            figures
        };
        Ok(try_join(measuring, try_join_all(callers)).await?.0)
    }

    async fn sample(&self, resource: &Resource) -> Result<Figures> {
        let server_before = self.server.cpu()?;
        let nodes_before = thread_cpu()?;
        let holds_before = resource.uses();
        self.traffic.take();
        let begun = BootClock.now();
        sleep(PERIOD).await;
        let holds = (resource.uses() - holds_before) as f64;
        ensure!(holds > 0.0, "nobody has got the lock in {PERIOD:?}");
        let traffic = self.traffic.take();
        Ok(Figures {
            rate: holds / BootClock.now().since(begun).as_secs_f64(),
            requests: traffic.requests as f64 / holds,
            bytes: traffic.bytes as f64 / holds,
            nodes_cpu: thread_cpu()?.saturating_sub(nodes_before).div_f64(holds),
            server_cpu: self.server.cpu()?.saturating_sub(server_before).div_f64(holds),
        })
    }
}

fn thread_cpu() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ThreadCPUTime).try_into()?)
}
