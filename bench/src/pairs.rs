//! Acquire and release on Redis, uncontended and one after another.

use crate::{
    cores::Cores,
    table::{Table, median},
};
use anyhow::Context as _;
use leasehold::store::{
    Acquire, AcquireRequest, AttemptId, BootClock, Clock, LeaseStore, Release, ReleaseOptions, TraceContext,
};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::Redis;
use redis::aio::MultiplexedConnection;
use std::{
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

/// Many short ones, taken in turns, so that a busy moment meets all of them.
const ROUNDS: usize = 100;
const PAIRS: u32 = 250;
const TTL: Duration = Duration::from_secs(10);

pub(crate) fn run(table: &mut Table) -> anyhow::Result<()> {
    let cores = Cores::share_out()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let server = cores.server(Redis::new().start()).await??;
        measure(table, &server.url(), "Redis on a core of its own").await
    })
}

/// The same on a server that runs already, as on another host.
#[tokio::main]
pub(crate) async fn at(table: &mut Table, url: &str) -> anyhow::Result<()> {
    measure(table, url, "your Redis").await
}

async fn measure(table: &mut Table, url: &str, place: &str) -> anyhow::Result<()> {
    let store = Arc::new(RedisStore::open(url).await?);
    let bare = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    let locks = rslock::LockManager::new(vec![url]);
    let mut turns = [const { Vec::new() }; 4];
    // As tasks, as in a service: the thread of `main` is no worker, and each answer would have to wake it.
    for _ in 0..ROUNDS {
        turns[0].push(tokio::spawn(ours(store.clone())).await??);
        turns[1].push(tokio::spawn(bare_commands(bare.clone())).await??);
        turns[2].push(tokio::spawn(rslock_pairs(locks.clone())).await??);
        turns[3].push(tokio::spawn(least_scripts(bare.clone())).await??);
    }
    let [ours, bare, rslock, least] =
        turns.map(|mut turns| f64::from(PAIRS) / median(&mut turns).as_secs_f64());
    let python = redis_py(url).map_or_else(
        |error| format!("redis-py was not measured: {error}"),
        |rate| format!("redis-py: {rate:.0} ({:.1}×)", ours / rate),
    );
    table.row(
        format!("acquire and release, uncontended, pairs a second ({place}, one after another)"),
        format!("{ours:.0}"),
        format!(
            "bare SET NX PX and DEL on the same client: {bare:.0} ({:.2}×); the least scripts that give a fence: {least:.0} \
             ({:.2}×); rslock: {rslock:.0} ({:.2}×); {python}",
            ours / bare,
            ours / least,
            ours / rslock
        ),
        ROUNDS * PAIRS as usize,
    );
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

/// The least that a lease with a fence needs, each a script: count, set and tell; compare, delete and tell. Nobody learns how the
/// last term ended, and a late request is not known as such.
async fn least_scripts(mut connection: MultiplexedConnection) -> anyhow::Result<Duration> {
    let acquire = redis::Script::new(
        "local claim = redis.call('INCR', KEYS[2]) .. ARGV[1]
         redis.call('SET', KEYS[1], claim, 'PX', ARGV[2])
         redis.call('PUBLISH', ARGV[3], claim)
         return claim",
    );
    let release = redis::Script::new(
        "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
         redis.call('DEL', KEYS[1])
         redis.call('PUBLISH', ARGV[2], 'released')
         return 1",
    );
    acquire.load_async(&mut connection).await?;
    release.load_async(&mut connection).await?;
    let begun = BootClock.now();
    for _ in 0..PAIRS {
        let claim: String = redis::cmd("EVALSHA")
            .arg(acquire.get_hash())
            .arg(&["2", "{least}:claim", "{least}:fence"][..])
            .arg(format!(" attempt={} replica=bench", AttemptId::random().to_hex()))
            .arg(10_000)
            .arg("{least}:events")
            .query_async(&mut connection)
            .await?;
        let released: u32 = redis::cmd("EVALSHA")
            .arg(release.get_hash())
            .arg(&["1", "{least}:claim"][..])
            .arg(claim)
            .arg("{least}:events")
            .query_async(&mut connection)
            .await?;
        anyhow::ensure!(released == 1);
    }
    Ok(BootClock.now().since(begun))
}

async fn rslock_pairs(locks: rslock::LockManager) -> anyhow::Result<Duration> {
    let begun = BootClock.now();
    for _ in 0..PAIRS {
        let lock = locks.lock("rslock", TTL).await.map_err(|error| anyhow::anyhow!("{error}"))?;
        locks.unlock(&lock).await;
    }
    Ok(BootClock.now().since(begun))
}

/// The pairs a second of the usual Python client's lock, in a process of its own, with the client's own settings.
fn redis_py(url: &str) -> anyhow::Result<f64> {
    const SCRIPT: &str = "
import statistics, sys, time, redis
client = redis.Redis.from_url(sys.argv[1])
rates = []
for _ in range(41):
    begun = time.monotonic()
    for _ in range(250):
        lock = client.lock('py', timeout=10)
        assert lock.acquire(blocking=False)
        lock.release()
    rates.append(250 / (time.monotonic() - begun))
print(statistics.median(rates))
";
    let packages = std::env::current_exe()?.with_file_name("python");
    let installed = Command::new("python3")
        .args(["-m", "pip", "install", "--quiet", "--target"])
        .arg(&packages)
        .arg("redis==8.1.0")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()?;
    anyhow::ensure!(installed.success(), "it could not be installed");
    let run = Command::new("python3").args(["-c", SCRIPT, url]).env("PYTHONPATH", packages).output()?;
    let said = String::from_utf8_lossy(&run.stdout);
    said.trim().parse().with_context(|| String::from_utf8_lossy(&run.stderr).into_owned())
}
