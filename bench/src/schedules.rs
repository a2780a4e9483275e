//! What schedules cost while nothing is due, how punctual they are, and what it takes to claim a slot.

use crate::{
    cores::Cores,
    scale::cpu,
    table::{Table, median, ms, p99},
};
use anyhow::{bail, ensure};
use leasehold::{
    BoxError, Node, SharedStore,
    schedule::{AtMostOnce, Missed, Overlap, Timetable},
    store::{
        BootClock, Clock, SystemWallClock, WallClock,
        schedule::{Definition, Ledger, Promise, Slot, StoredLedger, WriteLedger},
    },
};
use leasehold_testkit::{postgres::Postgres, redis::Redis};
use std::{
    process::Command,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// Schedules of one process.
const IDLE: usize = 10_000;
/// Longer than the longest sleep of a schedule, so that each wakes up once at least.
const WATCHED: Duration = Duration::from_secs(40);
/// In turns, so that a busy moment meets all of them.
const ROUNDS: usize = 20;
const CLAIMS: u32 = 250;

pub(crate) fn run(table: &mut Table) -> anyhow::Result<()> {
    // A process of its own, so that nothing else is measured.
    let child = Command::new(std::env::current_exe()?).arg("schedules").output()?;
    if !child.status.success() {
        bail!("{IDLE} schedules: {}", String::from_utf8_lossy(&child.stderr));
    }
    let told = String::from_utf8(child.stdout)?;
    let [share, median, p99, runs] = told.split_whitespace().collect::<Vec<_>>()[..] else { bail!("{told}") };
    table.row(
        format!("{IDLE} schedules of one process, of which one is due in each second (memory store): processor; start after the slot"),
        format!("{:.2} % of a core; {median} ms (p99 {p99} ms)", share.parse::<f64>()? * 100.0),
        "of this a random pause of at most 10 ms, by which replicas take turns",
        runs.parse()?,
    );
    let cores = Cores::share_out()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let dir = tempfile::tempdir()?;
        let sqlite =
            leasehold::connect(&format!("sqlite:{}", dir.path().join("leases.db").display())).await?;
        let bare = Bare::sqlite(&dir.path().join("bare.db"))?;
        row(table, "SQLite", sqlite, bare).await?;
        let redis = cores.server(Redis::new().start()).await??;
        row(table, "Redis", leasehold::connect(&redis.url()).await?, Bare::redis(&redis.url()).await?)
            .await?;
        let postgres = cores.server(Postgres::new().start()).await??;
        let url = postgres.url();
        let store = leasehold::connect(&format!("{url}?migrate=yes")).await?;
        row(table, "PostgreSQL, each commit forced to the disk", store, Bare::postgres(&url).await?).await
    })
}

#[tokio::main]
pub(crate) async fn child() -> anyhow::Result<()> {
    let node = Node::connect("memory:").await?;
    let mut schedules = Vec::new();
    for number in 0..IDLE {
        let yearly = node.schedule(format!("yearly {number}").as_str(), AtMostOnce).cron("0 0 1 1 *", "UTC");
        schedules.push(yearly.run(|_| async { Ok::<_, BoxError>(()) }).await?);
    }
    let late = Arc::new(Mutex::new(Vec::new()));
    let noting = late.clone();
    let job = move |run: leasehold::schedule::Run| {
        noting.lock().unwrap_or_else(PoisonError::into_inner).push(run.slot().since(SystemWallClock.time()));
        async { Ok::<_, BoxError>(()) }
    };
    schedules.push(node.schedule("each second", AtMostOnce).every(Duration::from_secs(1)).run(job).await?);
    // What it took to begin is not counted.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let (begun, busy) = (BootClock.now(), cpu()?);
    tokio::time::sleep(WATCHED).await;
    let share = (cpu()? - busy) / BootClock.now().since(begun).as_secs_f64();
    let mut late = late.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let of_a_ms = |time: Duration| format!("{:.1}", time.as_secs_f64() * 1e3);
    let median = median(&mut late);
    println!("{share} {} {} {}", of_a_ms(median), of_a_ms(p99(&late)), late.len());
    // So many orderly ends prove nothing here.
    std::process::exit(0);
}

async fn row(table: &mut Table, place: &str, store: SharedStore, bare: Bare) -> anyhow::Result<()> {
    let bare = Arc::new(tokio::sync::Mutex::new(bare));
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        // As tasks, as in a service: the thread of `main` is no worker.
        ours.push(tokio::spawn(claims(store.clone())).await??);
        let bare = bare.clone();
        theirs.push(tokio::spawn(async move { bare.lock().await.writes().await }).await??);
    }
    let (ours, theirs) = (median(&mut ours) / CLAIMS, median(&mut theirs) / CLAIMS);
    table.row(
        format!("a slot claimed in its ledger ({place})"),
        ms(ours),
        format!(
            "a bare conditional write: {} ({:.2}× as many a second)",
            ms(theirs),
            theirs.as_secs_f64() / ours.as_secs_f64()
        ),
        ROUNDS * CLAIMS as usize,
    );
    Ok(())
}

/// Each claim is one compare-and-swap of the ledger.
async fn claims(store: SharedStore) -> anyhow::Result<Duration> {
    let name = "bench".try_into()?;
    let definition = Definition {
        revision: 0,
        timetable: Timetable::every(Duration::from_secs(1))?,
        promise: Promise::AtMostOnce,
        missed: Missed::RunLatest,
        overlap: Overlap::Skip,
        pause_after: None,
    };
    let mut stored: Option<StoredLedger> = store.ledger(&name).await?;
    let begun = BootClock.now();
    for _ in 0..CLAIMS {
        let mut next = match &stored {
            Some(stored) => (*stored.ledger).clone(),
            None => Ledger::new(definition.clone(), Slot::from_unix(0)),
        };
        next.through = next.through.plus(1);
        match store.write_ledger(&name, stored.as_ref(), &next).await {
            WriteLedger::Written(written) => stored = Some(written),
            other => bail!("it was not written: {other:?}"),
        }
    }
    Ok(BootClock.now().since(begun))
}

/// What one writes by hand: a value that is replaced if it is still as it was read.
enum Bare {
    Sqlite(rusqlite::Connection),
    Redis(redis::aio::MultiplexedConnection, redis::Script),
    Postgres(Box<(tokio_postgres::Client, tokio_postgres::Statement)>),
}

const VALUE: &str = "a value about as long as the ledger of a schedule, which has some 200 bytes when nothing was run, and grows with its \
                     latest runs up to four times as much, of which a store makes no difference";

impl Bare {
    fn sqlite(path: &std::path::Path) -> anyhow::Result<Self> {
        let db = rusqlite::Connection::open(path)?;
        db.execute_batch(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
             CREATE TABLE entry (name TEXT PRIMARY KEY, version INTEGER, value TEXT) WITHOUT ROWID;
             INSERT INTO entry VALUES ('bench', 0, '')",
        )?;
        Ok(Self::Sqlite(db))
    }

    async fn redis(url: &str) -> anyhow::Result<Self> {
        let mut connection = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
        let swap = redis::Script::new(
            "if redis.call('HGET', KEYS[1], 'version') ~= ARGV[1] then return 0 end
             redis.call('HSET', KEYS[1], 'version', ARGV[1] + 1, 'value', ARGV[2])
             return 1",
        );
        swap.load_async(&mut connection).await?;
        let _: u32 =
            redis::cmd("HSET").arg(&["bare", "version", "0"][..]).query_async(&mut connection).await?;
        Ok(Self::Redis(connection, swap))
    }

    async fn postgres(url: &str) -> anyhow::Result<Self> {
        let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        client
            .batch_execute(
                "CREATE TABLE entry (name text PRIMARY KEY, version bigint, value text);
                 INSERT INTO entry VALUES ('bench', 0, '')",
            )
            .await?;
        let swap = "UPDATE entry SET version = version + 1, value = $2 WHERE name = 'bench' AND version = $1";
        let swap = client.prepare(swap).await?;
        Ok(Self::Postgres(Box::new((client, swap))))
    }

    async fn writes(&mut self) -> anyhow::Result<Duration> {
        let mut version = self.version().await?;
        let begun = BootClock.now();
        for _ in 0..CLAIMS {
            let written = match self {
                Self::Sqlite(db) => {
                    let swap = "UPDATE entry SET version = version + 1, value = ?2 WHERE name = 'bench' AND version = ?1";
                    db.prepare_cached(swap)?.execute((version, VALUE))? as u64
                }
                Self::Redis(connection, swap) => {
                    redis::cmd("EVALSHA")
                        .arg(swap.get_hash())
                        .arg(1)
                        .arg("bare")
                        .arg(version)
                        .arg(VALUE)
                        .query_async(connection)
                        .await?
                }
                Self::Postgres(client) => client.0.execute(&client.1, &[&version, &VALUE]).await?,
            };
            ensure!(written == 1);
            version += 1;
        }
        Ok(BootClock.now().since(begun))
    }

    async fn version(&mut self) -> anyhow::Result<i64> {
        Ok(match self {
            Self::Sqlite(db) => db.query_row("SELECT version FROM entry", (), |row| row.get(0))?,
            Self::Redis(connection, _) => {
                redis::cmd("HGET").arg(&["bare", "version"][..]).query_async(connection).await?
            }
            Self::Postgres(client) => client.0.query_one("SELECT version FROM entry", &[]).await?.get(0),
        })
    }
}
