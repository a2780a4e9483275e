//! `hold`, `hold_scoped` and semaphores as a service calls them, beside another lock on the same server.

mod relay;
pub(crate) mod round_trips;

use crate::{
    cores::Cores,
    table::{Table, median, ms},
};
use anyhow::{Context as _, Result};
use futures_util::future::try_join_all;
use leasehold::{
    Node,
    store::{Acquire, AcquireRequest, AttemptId, BootClock, Clock, Release, ReleaseOptions, TraceContext},
};
use leasehold_testkit::{postgres::Postgres, redis::Redis};
use sqlx::postgres::{PgAdvisoryLock, PgPool};
use std::time::Duration;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::sleep,
};

const WORK: Duration = Duration::from_millis(1);
const ROUNDS: usize = 9;

#[derive(Clone)]
enum Lock {
    Hold(Node),
    Scoped(Node),
    /// The two requests of a hold, which bound its speed.
    Store(Node),
    Rslock(rslock::LockManager),
    Advisory(PgPool),
}

impl Lock {
    async fn open(kind: &str, url: &str) -> Result<Self> {
        Ok(match kind {
            "hold" => Self::Hold(Node::connect(url).await?),
            "scoped" => Self::Scoped(Node::connect(url).await?),
            "store" => Self::Store(Node::connect(url).await?),
            "rslock" => {
                let mut locks = rslock::LockManager::new(vec![url]);
                locks.set_retry(u32::MAX, Duration::from_millis(20));
                Self::Rslock(locks)
            }
            _ => Self::Advisory(PgPool::connect(url).await?),
        })
    }

    async fn hold(&self, name: &str, takes: Duration) -> Result<()> {
        let work = async move {
            if !takes.is_zero() {
                sleep(takes).await;
            }
            anyhow::Ok(())
        };
        match self {
            Self::Hold(node) => node.lease(name).hold(|_| work).await?.output,
            Self::Scoped(node) => node.lease(name).hold_scoped(|_| work).await?.output?,
            Self::Store(node) => {
                let request = AcquireRequest {
                    name: name.try_into()?,
                    replica: node.replica().clone(),
                    attempt: AttemptId::random(),
                    ttl: Duration::from_secs(10),
                    floor: None,
                    crash_witness: false,
                    trace: TraceContext::NONE,
                };
                let Acquire::Granted(granted) = node.store().acquire(&request).await else {
                    anyhow::bail!("it is held")
                };
                anyhow::ensure!(
                    node.store().release(&granted.claim, &ReleaseOptions::default()).await
                        == Release::Released
                );
            }
            Self::Rslock(locks) => {
                let lock = locks
                    .lock(name, Duration::from_secs(10))
                    .await
                    .map_err(|error| anyhow::anyhow!("{error}"))?;
                work.await?;
                locks.unlock(&lock).await;
            }
            Self::Advisory(pool) => {
                let lock = PgAdvisoryLock::new(name);
                let guard = lock.acquire(pool.acquire().await?).await?;
                work.await?;
                guard.release_now().await?;
            }
        }
        Ok(())
    }

    /// The time in which each caller, a task of its own, holds a name so many times.
    async fn time(
        &self,
        callers: usize,
        times: usize,
        name: fn(usize) -> String,
        work: Duration,
    ) -> Result<Duration> {
        let begun = BootClock.now();
        let tasks = (0..callers).map(|caller| {
            let lock = self.clone();
            tokio::spawn(async move {
                for _ in 0..times {
                    lock.hold(&name(caller), work).await?;
                }
                anyhow::Ok(())
            })
        });
        try_join_all(tasks).await?.into_iter().collect::<Result<()>>()?;
        Ok(BootClock.now().since(begun))
    }
}

fn one_name(_: usize) -> String {
    "order".to_owned()
}

fn own_name(caller: usize) -> String {
    format!("order/{caller}")
}

fn new_name(_: usize) -> String {
    AttemptId::random().to_hex()
}

pub(crate) fn run(table: &mut Table) -> Result<()> {
    let cores = Cores::share_out()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let redis = cores.server(Redis::new().start()).await??;
        measure(table, "Redis", "rslock", &redis.url()).await?;
        let postgres = cores.server(Postgres::new().start()).await??;
        measure(table, "PostgreSQL", "advisory lock", &format!("{}?migrate=yes", postgres.url())).await
    })
}

async fn measure(table: &mut Table, store: &str, peer: &str, url: &str) -> Result<()> {
    let locks = try_join_all(["hold", "scoped", peer, "store"].map(|kind| Lock::open(kind, url))).await?;
    for (what, callers, times, name, work) in [
        ("one caller, no work", 1, 500, one_name as fn(usize) -> String, Duration::ZERO),
        ("one caller, a new name each time", 1, 200, new_name, Duration::ZERO),
        ("50 callers of 50 names, no work", 50, 40, own_name, Duration::ZERO),
        ("50 callers of one name, 1 ms of work", 50, 1, one_name, WORK),
    ] {
        let mut took = [const { Vec::new() }; 4];
        for _ in 0..ROUNDS {
            for (lock, took) in locks.iter().zip(&mut took).take(if work.is_zero() { 4 } else { 3 }) {
                took.push(lock.time(callers, times, name, work).await?);
            }
        }
        let [hold, scoped, other, bare] =
            took.map(|mut took| (callers * times) as f64 / median(&mut took).as_secs_f64());
        let bare =
            if work.is_zero() { format!("; the two store calls alone: {bare:.0}") } else { String::new() };
        table.row(
            format!("{what}: holds a second ({store})"),
            format!("`hold` {hold:.0}; `hold_scoped` {scoped:.0}"),
            format!("{peer}: {other:.0} ({:.2}×; {:.2}×){bare}", hold / other, scoped / other),
            ROUNDS * callers * times,
        );
    }
    let (ours, other) = (in_processes("hold", url).await?, in_processes(peer, url).await?);
    let beside = format!("{peer}: {} ({:.2}× as fast)", ms(other), other.div_duration_f64(ours));
    table.row(format!("50 callers of one name in three processes: time ({store})"), ms(ours), beside, ROUNDS);

    let (few, many) =
        (locks[0].time(50, 1, one_name, WORK).await?, locks[0].time(500, 1, one_name, WORK).await?);
    let beside = format!("50 callers: {} ({:.1}×)", ms(few), many.div_duration_f64(few));
    table.row(format!("500 callers of one name: time ({store})"), ms(many), beside, 1);

    let nodes = try_join_all([url; 3].map(Node::connect)).await?;
    shares(table, store, &nodes).await?;
    let (begun, job) = (BootClock.now(), Duration::from_millis(300));
    try_join_all((0..60).map(|at| nodes[at % 3].semaphore("exports", 3).hold(move |_, _| sleep(job))))
        .await?;
    let took = BootClock.now().since(begun);
    let beside = format!("ideal: {} ({:.2}×)", ms(job * 20), took.div_duration_f64(job * 20));
    table.row(
        format!("60 jobs of 300 ms of three nodes on three places: time ({store})"),
        ms(took),
        beside,
        1,
    );
    Ok(())
}

async fn shares(table: &mut Table, store: &str, nodes: &[Node]) -> Result<()> {
    let end = BootClock.now().after(Duration::from_secs(10));
    let callers = (0..50).map(async |caller: usize| {
        let (lock, mut turns) = (Lock::Hold(nodes[caller.min(2)].clone()), 0_usize);
        while BootClock.now() < end {
            lock.hold("order", WORK).await?;
            turns += 1;
        }
        anyhow::Ok(turns)
    });
    let turns = try_join_all(callers).await?;
    let (fewest, all) = (turns.iter().min().context("no caller")?, turns.iter().sum::<usize>());
    let what = format!("48, 1 and 1 callers on three nodes, in a loop for 10 s: fewest turns ({store})");
    table.row(what, fewest.to_string(), format!("an equal share: {}", all / turns.len()), all);
    Ok(())
}

async fn in_processes(kind: &str, url: &str) -> Result<Duration> {
    let mut children = Vec::new();
    for callers in ["17", "17", "16"] {
        let child = crate::child::start(&["callers", kind, url, callers])?;
        children.push((child.stdout(), child));
    }
    let mut took = Vec::new();
    for _ in 0..ROUNDS {
        let begun = BootClock.now();
        try_join_all(children.iter_mut().map(async |(done, child)| {
            child.write_line("")?;
            done.next_line().await.context("the callers have failed")
        }))
        .await?;
        took.push(BootClock.now().since(begun));
    }
    Ok(median(&mut took))
}

/// For each line of input, lets its callers hold one name once, and prints a line.
#[tokio::main]
pub(crate) async fn callers(kind: &str, url: &str, count: usize) -> Result<()> {
    let (lock, mut lines) = (Lock::open(kind, url).await?, BufReader::new(tokio::io::stdin()).lines());
    while lines.next_line().await?.is_some() {
        lock.time(count, 1, one_name, WORK).await?;
        println!();
    }
    Ok(())
}
