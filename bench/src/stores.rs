//! What each kind of store is like to use, in four numbers: the table *Stores compared* of `docs/performance.md`.

use crate::{
    table::{Figure::Time, Table, median},
    takeover::{Way, handoffs, kills, releases},
};
use futures_util::future::try_join_all;
use leasehold::{Node, SharedStore};
use leasehold_testkit::{
    consul::Consul, etcd::Etcd, faults::Proxy, kube_apiserver::KubeApiServer, postgres::Postgres,
    redis::Redis, s3::S3, zookeeper::ZooKeeper,
};
use std::{any::Any, net::SocketAddr, time::Duration};

const TTL: Duration = Duration::from_secs(10);
const ROUNDS: usize = 20;
/// For gaps of seconds. Where candidates poll, a handoff takes up to two polls, and is not measured.
const SLOW_ROUNDS: usize = 3;
const COUNTED: Duration = Duration::from_secs(30);

/// A kind of store, and its server.
struct Kind {
    name: &'static str,
    url: String,
    /// The address of the server, if a proxy can count its requests.
    server: Option<SocketAddr>,
    kept: Box<dyn Any>,
}

impl Kind {
    fn on(name: &'static str, url: String, server: SocketAddr, kept: impl Any) -> Self {
        Self { name, url, server: Some(server), kept: Box::new(kept) }
    }
}

async fn all() -> anyhow::Result<Vec<Kind>> {
    let dir = tempfile::tempdir()?;
    let file = format!("sqlite:{}", dir.path().join("leases.db").display());
    let redis = Redis::new().start().await?;
    let postgres = Postgres::new().fsync().start().await?;
    let etcd = Etcd::new().start().await?;
    let zookeeper = ZooKeeper::new().start().await?;
    let consul = Consul::new().start().await?;
    let bucket = S3::start().await?;
    let kubernetes = KubeApiServer::start().await?;
    Ok(vec![
        Kind { name: "SQLite", url: file, server: None, kept: Box::new(dir) },
        Kind::on("Redis", redis.url(), redis.addr(), redis),
        Kind::on("PostgreSQL", format!("{}?migrate=yes", postgres.url()), postgres.addr(), postgres),
        Kind::on("etcd", etcd.url(), etcd.addr(), etcd),
        Kind::on("ZooKeeper", zookeeper.url(), zookeeper.addr(), zookeeper),
        Kind::on("Consul", consul.url(), consul.addr(), consul),
        Kind { name: "Kubernetes", url: kubernetes.url(), server: None, kept: Box::new(kubernetes) },
        Kind::on("S3", bucket.address(), bucket.addr(), bucket),
    ])
}

#[tokio::main]
pub(crate) async fn run(table: &mut Table, wanted: Option<&str>) -> anyhow::Result<()> {
    let mut kinds = all().await?;
    kinds.retain(|kind| wanted.is_none_or(|wanted| kind.name == wanted));
    let counted = try_join_all(kinds.iter().map(requests)).await?;
    // What only waits for a ttl or a poll disturbs nothing, so all stores do that at once.
    let waited = try_join_all(kinds.iter().map(|kind| gaps(kind, true))).await?;
    table.set_header(["store", "after a release", "after SIGKILL", "after a handoff", "requests a minute"]);
    for ((kind, requests), waited) in kinds.iter().zip(counted).zip(waited) {
        let quick = gaps(kind, false).await?;
        let [released, killed, handed] = [0, 1, 2]
            .map(|at| quick[at].or(waited[at]).map_or_else(String::new, |gap| Time(gap).to_string()));
        let requests = requests.map_or_else(String::new, |requests| requests.to_string());
        table.push([kind.name.to_owned(), released, killed, handed, requests]);
    }
    Ok(())
}

/// The median gap after a release, a kill and a handoff: either those that take seconds on this store, or the others.
async fn gaps(kind: &Kind, slow: bool) -> anyhow::Result<[Option<Duration>; 3]> {
    let store = leasehold::connect(&kind.url).await?;
    let has_witness = store.capabilities().crash_witness;
    let ttl = Duration::from_secs(1).max(store.capabilities().min_ttl);
    let is_polled = store.capabilities().wake_up >= ttl;
    let mut gaps = [None; 3];
    if is_polled == slow {
        let rounds = if is_polled { SLOW_ROUNDS } else { ROUNDS };
        gaps[0] = Some(median(&mut releases(&kind.url, Way::Leasehold, ttl, rounds).await?));
    }
    if has_witness != slow {
        let (way, rounds) =
            if has_witness { (Way::CrashWitness, ROUNDS) } else { (Way::Leasehold, SLOW_ROUNDS) };
        gaps[1] = Some(median(&mut kills(&kind.url, way, TTL, rounds, &store).await?));
    }
    if !is_polled && !slow {
        gaps[2] = Some(median(&mut handoffs(&kind.url, ROUNDS).await?));
    }
    Ok(gaps)
}

/// What one process that leads and one that waits send to a server in a minute.
async fn requests(kind: &Kind) -> anyhow::Result<Option<u64>> {
    let (url, count): (_, Box<dyn Fn() -> u64>) =
        match (kind.server, kind.kept.downcast_ref::<KubeApiServer>()) {
            (Some(server), _) => {
                let proxy = Proxy::start(server).await?;
                (
                    kind.url.replace(&server.to_string(), &proxy.addr().to_string()),
                    Box::new(move || proxy.commands()),
                )
            }
            (None, Some(kubernetes)) => (kind.url.clone(), Box::new(|| kubernetes.asked().values().sum())),
            (None, None) => return Ok(None),
        };
    let mut elections = Vec::new();
    for _ in 0..2 {
        let store: SharedStore = leasehold::connect(&url).await?;
        let node = Node::builder(store).start().await?;
        elections.push(node.election("idle").ttl(TTL).lead(|_| std::future::pending::<()>()).await?);
    }
    tokio::time::sleep(TTL).await;
    let before = count();
    tokio::time::sleep(COUNTED).await;
    let sent = count() - before;
    for election in elections {
        let _ = election.stop(Duration::from_secs(1)).await;
    }
    Ok(Some(sent * 60 / COUNTED.as_secs()))
}
