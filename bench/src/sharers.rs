//! What the sharers of one lease cost, who all write its one entry.

mod counting;
pub(crate) mod readers;

use crate::{
    server::{KINDS, Kind, Server, replica},
    table::{
        Figure::{Count, Rate, Time},
        Table, median,
    },
};
use anyhow::{Context, Result, anyhow, ensure};
use counting::Counting;
use futures_util::future::join_all;
use leasehold::{Node, SharedStore, observe::Happening};
use leasehold_core::{
    AcquireRequest, AttemptId, DriverStore, Renew, Renewal, Verb,
    driver::{Connect, Driver},
    store::ShareMode,
};
use leasehold_etcd::EtcdDriver;
use leasehold_postgres::PostgresDriver;
use leasehold_redis::RedisDriver;
use leasehold_testkit::{
    conformance::{lease, won},
    steps::{eventually, request, within},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout_at},
};

const TTL: Duration = Duration::from_secs(10);
/// Joins that take longer show that the entry is overloaded.
const JOIN_LIMIT: Duration = Duration::from_secs(15);
const RENEWALS_IN_A_TTL: f64 = 3.0;
const TIMED_WRITES: usize = 200;

/// Opens the stores of one server.
struct Stores {
    server: Server,
    /// The swaps of leases by all of them.
    swaps: Arc<AtomicUsize>,
}

impl Stores {
    async fn start(kind: Kind) -> Result<Self> {
        Ok(Self { server: Server::start(kind).await?, swaps: Arc::default() })
    }

    /// A store with connections and a cache of its own, as another process has them.
    async fn open(&self) -> Result<SharedStore> {
        match self.server.kind {
            Kind::Redis => Box::pin(self.open_with::<RedisDriver>()).await,
            Kind::Postgres => Box::pin(self.open_with::<PostgresDriver>()).await,
            Kind::Etcd => Box::pin(self.open_with::<EtcdDriver>()).await,
        }
    }

    async fn open_with<D: Driver + Connect>(&self) -> Result<SharedStore> {
        let config =
            D::parse(&self.server.store_url_at(self.server.address)).map_err(|kind| anyhow!("{kind}"))?;
        let driver = D::connect(&config)
            .await
            .map_err(|error| error.into_store_error(Verb::Connect, D::KIND, None))?;
        Ok(Arc::new(DriverStore::on(Counting { driver, swaps: self.swaps.clone() })))
    }
}

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> Result<()> {
    table.set_header(["sharers", "swaps for a join", "swaps for a renewal", "all have joined", "takeover"]);
    for (store, kind) in KINDS {
        let stores = Stores::start(kind).await?;
        for count in [1, 10, 100] {
            table.push(one_term(&stores, format!("{count} on {store}"), count).await?);
        }
    }
    Ok(())
}

/// All join at once, renew once, and leave at once while a writer waits. Each is a node, because the holds of one node share a seat.
async fn one_term(stores: &Stores, name: String, count: usize) -> Result<[String; 5]> {
    let renewals = Arc::new(AtomicUsize::new(0));
    let mut nodes = Vec::new();
    for number in 0..count {
        let renewals = renewals.clone();
        let node =
            Node::builder(stores.open().await?).replica(replica(number).as_str()).observe(move |event| {
                renewals.fetch_add(matches!(event.what, Happening::Renewed { .. }).into(), Relaxed);
            });
        nodes.push(node.start().await?);
    }

    let (joined, mut joins) = mpsc::unbounded_channel();
    let (end, ended) = watch::channel(());
    let mut holds = Vec::new();
    stores.swaps.store(0, Relaxed);
    let begun = Instant::now();
    for node in &nodes {
        let joined = joined.clone();
        let mut ended = ended.clone();
        holds.push(tokio::spawn(node.lease(&name).shared().ttl(TTL).hold(move |_| async move {
            let _ = joined.send(());
            let _ = ended.changed().await;
        })));
    }
    for so_far in 0..count {
        if timeout_at(begun + JOIN_LIMIT, joins.recv()).await.is_err() {
            let swaps = Count(stores.swaps.load(Relaxed) as f64 / so_far.max(1) as f64).to_string();
            stop(nodes).await;
            return Ok([
                name,
                swaps,
                String::new(),
                format!("only {so_far} in {}", Time(JOIN_LIMIT)),
                String::new(),
            ]);
        }
    }
    let joining = begun.elapsed();
    let join_swaps = stores.swaps.swap(0, Relaxed) as f64 / count as f64;

    renewals.store(0, Relaxed);
    eventually("the sharers renew", async || renewals.load(Relaxed) >= count).await;
    let renewal_swaps = stores.swaps.load(Relaxed) as f64 / renewals.load(Relaxed) as f64;

    let store = stores.open().await?;
    let writer = Node::builder(store.clone()).start().await?;
    let writing = tokio::spawn(writer.lease(&name).ttl(TTL).hold(move |_| async move {
        let _ = joined.send(());
    }));
    let is_waiting = async || {
        store.candidates(&lease(&name)).await.is_ok_and(|all| all.iter().any(|waiter| !waiter.id.is_shared()))
    };
    eventually("the writer waits", is_waiting).await;
    let left = Instant::now();
    end.send(())?;
    within(joins.recv()).await;
    let takeover = left.elapsed();

    for hold in holds.into_iter().chain([writing]) {
        ensure!(hold.await??.lost.is_none(), "a holder has lost its lease");
    }
    nodes.push(writer);
    stop(nodes).await;
    Ok([
        name,
        Count(join_swaps).to_string(),
        Count(renewal_swaps).to_string(),
        Time(joining).to_string(),
        Time(takeover).to_string(),
    ])
}

async fn stop(nodes: Vec<Node>) {
    join_all(nodes.into_iter().map(async |node| node.shutdown(Duration::from_secs(1)).await)).await;
}

/// How many seats one entry has, and how fast the writes of a full one can follow each other.
#[tokio::main]
pub(crate) async fn limits(table: &mut Table) -> Result<()> {
    table.set_header(["store", "seats", "one write", "writes", "sharers whose renewals need them all"]);
    for (name, kind) in KINDS {
        let stores = Stores::start(kind).await?;
        let store = stores.open().await?;
        let mut renewals = Vec::new();
        for number in 0..100 {
            let attempt = AttemptId::random().into_shared();
            let request = AcquireRequest { attempt, ttl: TTL, ..request("full", &replica(number)) };
            renewals.push(Renewal {
                claim: won(store.share(&request, ShareMode::JoinOrBegin).await).claim,
                ttl: TTL,
            });
        }
        let sharers = store.sharers(&lease("full")).await?.context("the term has ended")?;
        ensure!(sharers.has_more, "the entry is not full");
        let mut times = Vec::new();
        for renewal in renewals.chunks(1).cycle().take(TIMED_WRITES) {
            let begun = Instant::now();
            ensure!(
                matches!(store.renew(renewal).await[..], [Renew::Renewed { .. }]),
                "a renewal has failed"
            );
            times.push(begun.elapsed());
        }
        let write = median(&mut times);
        let rate = write.as_secs_f64().recip();
        table.push([
            name.to_owned(),
            sharers.seats.len().to_string(),
            Time(write).to_string(),
            Rate(rate).to_string(),
            Count(rate * TTL.as_secs_f64() / RENEWALS_IN_A_TTL).to_string(),
        ]);
    }
    Ok(())
}
