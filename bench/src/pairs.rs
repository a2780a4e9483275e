//! Acquire and release on Redis, uncontended and one after another.

use crate::{
    cores::Cores,
    table::{Figure::Rate, Table, median},
};
use leasehold::store::{
    Acquire, AcquireRequest, AttemptId, BootClock, Clock, LeaseStore, Release, ReleaseOptions, TraceContext,
};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::Redis;
use redis::aio::MultiplexedConnection;
use std::{sync::Arc, time::Duration};

/// Many short ones, taken in turns, so that a busy moment meets all of them.
const ROUNDS: usize = 100;
const PAIRS: u32 = 250;
const TTL: Duration = Duration::from_secs(10);

pub(crate) fn run(table: &mut Table) -> anyhow::Result<()> {
    let cores = Cores::share_out()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let server = cores.server(Redis::new().start()).await??;
        measure(table, &server.url()).await
    })
}

/// The same on a server that runs already, as on another host.
#[tokio::main]
pub(crate) async fn at(table: &mut Table, url: &str) -> anyhow::Result<()> {
    measure(table, url).await
}

async fn measure(table: &mut Table, url: &str) -> anyhow::Result<()> {
    let store = Arc::new(RedisStore::open(url).await?);
    let bare = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    let mut turns = [const { Vec::new() }; 2];
    // As tasks, as in a service: the thread of `main` is no worker, and each answer would have to wake it.
    for _ in 0..ROUNDS {
        turns[0].push(tokio::spawn(ours(store.clone())).await??);
        turns[1].push(tokio::spawn(bare_commands(bare.clone())).await??);
    }
    let [ours, bare] = turns.map(|mut turns| Rate(f64::from(PAIRS) / median(&mut turns).as_secs_f64()));
    table.compare("acquire and release, Redis", ours, "`SET NX`, `DEL`", bare);
    Ok(())
}

async fn ours(store: Arc<RedisStore>) -> anyhow::Result<Duration> {
    let mut request = AcquireRequest {
        name: "pair".try_into()?,
        replica: "bench".try_into()?,
        attempt: AttemptId::random(),
        ttl: TTL,
        floor: None,
        crash_witness: false,
        trace: TraceContext::NONE,
    };
    let options = ReleaseOptions::default();
    let begun = BootClock.now();
    for _ in 0..PAIRS {
        request.attempt = AttemptId::random();
        let Acquire::Granted(granted) = store.acquire(&request).await else { anyhow::bail!("it is held") };
        if store.release(&granted.claim, &options).await != Release::Released {
            anyhow::bail!("it was not released");
        }
    }
    Ok(BootClock.now().since(begun))
}

async fn bare_commands(mut connection: MultiplexedConnection) -> anyhow::Result<Duration> {
    let begun = BootClock.now();
    for _ in 0..PAIRS {
        let token = AttemptId::random().to_hex();
        let set: String = redis::cmd("SET")
            .arg("lock")
            .arg(token)
            .arg("NX")
            .arg("PX")
            .arg(10_000)
            .query_async(&mut connection)
            .await?;
        anyhow::ensure!(set == "OK");
        let gone: u32 = redis::cmd("DEL").arg("lock").query_async(&mut connection).await?;
        anyhow::ensure!(gone == 1);
    }
    Ok(BootClock.now().since(begun))
}
