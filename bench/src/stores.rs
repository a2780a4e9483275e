//! What each kind of store is like to use, in four numbers: the table *Stores compared* of `docs/performance.md`.

use crate::{
    handoff::handoffs,
    table::{median, ms},
    takeover::{Way, kills, releases},
};
use leasehold::{Node, SharedStore};
use leasehold_testkit::{
    consul::Consul, etcd::Etcd, faults::Proxy, kube_apiserver::KubeApiServer, postgres::Postgres,
    redis::Redis, s3::S3, zookeeper::ZooKeeper,
};
use std::{any::Any, net::SocketAddr, time::Duration};

const TTL: Duration = Duration::from_secs(10);
const KILLS: usize = 3;
/// Releases, and as many handoffs.
const ROUNDS: usize = 20;
/// Releases where each takes seconds, since candidates poll. A handoff takes up to two polls there, and is not measured.
const SLOW_ROUNDS: usize = 5;
const COUNTED: Duration = Duration::from_secs(60);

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
pub(crate) async fn run(wanted: Option<&str>) -> anyhow::Result<()> {
    println!(
        "| store | next leader after a release | after SIGKILL, ttl 10 s | after a handoff | requests a minute |"
    );
    println!("|---|---|---|---|---|");
    let mut kinds = all().await?;
    kinds.retain(|kind| wanted.is_none_or(|wanted| kind.name == wanted));
    let counted = futures_util::future::join_all(kinds.iter().map(requests)).await;
    for (kind, requests) in kinds.iter().zip(counted) {
        let store = leasehold::connect(&kind.url).await?;
        let way = if store.capabilities().crash_witness { Way::CrashWitness } else { Way::Leasehold };
        let ttl = Duration::from_secs(1).max(store.capabilities().min_ttl);
        let is_polled = store.capabilities().wake_up >= ttl;
        let rounds = if is_polled { SLOW_ROUNDS } else { ROUNDS };
        let released = median(&mut releases(&kind.url, Way::Leasehold, ttl, rounds).await?);
        let killed = median(&mut kills(&kind.url, way, TTL, KILLS, &store).await?);
        let handed = match is_polled {
            true => "–".to_owned(),
            false => ms(median(&mut handoffs(&kind.url, rounds).await?.0)),
        };
        let requests = requests?.map_or_else(|| "–".to_owned(), |requests| requests.to_string());
        println!("| {} | {} | {} | {} | {requests} |", kind.name, ms(released), ms(killed), handed);
    }
    Ok(())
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
    Ok(Some(sent))
}
