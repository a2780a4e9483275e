//! `hold`, `hold_scoped` and semaphores as a service calls them, beside another lock on the same server.
//! The callers share one core, and the server has the other. Commits are not forced to the disk.

pub(crate) mod cost;
pub(crate) mod relay;
pub(crate) mod round_trips;

use crate::{
    cores::Cores,
    table::{Figure, Table, median},
};
use anyhow::{Context as _, Result};
use futures_util::future::try_join_all;
use leasehold::{
    Node,
    store::{AttemptId, BootClock, Clock},
};
use leasehold_testkit::{postgres::Postgres, redis::Redis};
use sqlx::postgres::{PgAdvisoryLock, PgPool};
use std::time::Duration;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::sleep,
};

const WORK: Duration = Duration::from_millis(1);
const ROUNDS: usize = 7;
/// Longer than the 50 ms for which a node relies on its last read of a queue.
const PAUSE_AFTER_USE: Duration = Duration::from_millis(100);

#[derive(Clone)]
enum Lock {
    Hold(Node),
    Scoped(Node),
    Guard(Node),
    Rslock(rslock::LockManager),
    Advisory(PgPool),
}

impl Lock {
    async fn open(kind: &str, url: &str) -> Result<Self> {
        Ok(match kind {
            "hold" => Self::Hold(Node::connect(url).await?),
            "scoped" => Self::Scoped(Node::connect(url).await?),
            "guard" => Self::Guard(Node::connect(url).await?),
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
            Self::Guard(node) => {
                let guard = node.lease(name).acquire().await?;
                work.await?;
                guard.release().await?;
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

    /// The time in which each caller, a task of its own, holds its names one after another.
    async fn time(&self, callers: Vec<Vec<String>>, work: Duration) -> Result<Duration> {
        let begun = BootClock.now();
        let tasks = callers.into_iter().map(|names| {
            let lock = self.clone();
            tokio::spawn(async move {
                for name in names {
                    lock.hold(&name, work).await?;
                }
                anyhow::Ok(())
            })
        });
        try_join_all(tasks).await?.into_iter().collect::<Result<()>>()?;
        Ok(BootClock.now().since(begun))
    }
}

/// The names of each caller.
fn names(callers: usize, times: usize, name: fn(usize) -> String) -> Vec<Vec<String>> {
    (0..callers).map(|caller| (0..times).map(|_| name(caller)).collect()).collect()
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

/// What the callers do in one round.
struct Load {
    what: &'static str,
    callers: usize,
    times: usize,
    name: fn(usize) -> String,
    work: Duration,
    history: History,
}

/// Who has held the names before a round. The other client has its own connections and cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum History {
    None,
    OtherClient,
    /// The measured client, and then the other one.
    BothClients,
}

impl Load {
    const fn new(what: &'static str, callers: usize, times: usize, name: fn(usize) -> String) -> Self {
        Self { what, callers, times, name, work: Duration::ZERO, history: History::None }
    }
}

/// The two kinds of lock take turns, so that a busy moment meets both.
async fn compare(table: &mut Table, kind: &str, peer: &str, url: &str, loads: &[Load]) -> Result<()> {
    let locks = [Lock::open(kind, url).await?, Lock::open(peer, url).await?];
    for &Load { what, callers, times, name, work, history } in loads {
        let mut took = [const { Vec::new() }; 2];
        for _ in 0..ROUNDS {
            for ((lock, side), took) in locks.iter().zip([kind, peer]).zip(&mut took) {
                let names = names(callers, times, name);
                if history == History::BothClients {
                    lock.time(names.clone(), work).await?;
                }
                if history != History::None {
                    Lock::open(side, url).await?.time(names.clone(), work).await?;
                    sleep(PAUSE_AFTER_USE).await;
                }
                took.push(lock.time(names, work).await?);
            }
        }
        let [ours, other] = took.map(|mut took| (callers * times) as f64 / median(&mut took).as_secs_f64());
        table.compare(what, Figure::Rate(ours), peer, Figure::Rate(other));
    }
    Ok(())
}

pub(crate) fn run(table: &mut Table) -> Result<()> {
    let cores = Cores::share_out()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let redis = cores.server(Redis::new().start()).await??;
        let loads = [
            Load::new("Redis, `hold`: one caller, one name", 1, 500, one_name),
            Load::new("Redis, `hold`: 50 callers of 50 names", 50, 40, own_name),
        ];
        compare(table, "hold", "rslock", &redis.url(), &loads).await?;
        contention(table, &redis.url()).await?;

        let postgres = cores.server(Postgres::new().start()).await??;
        let loads = [
            Load::new("PostgreSQL: one caller, one name", 1, 500, one_name),
            Load::new("PostgreSQL: one caller, new names", 1, 200, new_name),
            Load::new("PostgreSQL: 50 callers of 50 names", 50, 40, own_name),
            Load {
                work: WORK,
                ..Load::new("PostgreSQL: 50 callers of one name, 1 ms of work", 50, 1, one_name)
            },
        ];
        compare(table, "scoped", "advisory lock", &format!("{}?migrate=yes", postgres.url()), &loads).await
    })
}

async fn contention(table: &mut Table, url: &str) -> Result<()> {
    let (ours, other) = (in_processes("hold", url).await?, in_processes("rslock", url).await?);
    let what = "Redis: 50 callers of one name in three processes";
    table.compare(what, Figure::Time(ours), "rslock", Figure::Time(other));

    let lock = Lock::open("hold", url).await?;
    let few = lock.time(names(50, 1, one_name), WORK).await?;
    let many = lock.time(names(500, 1, one_name), WORK).await?;
    let what = "Redis: a turn among 500 callers of one name";
    table.compare(what, Figure::Time(many / 500), "among 50", Figure::Time(few / 50));

    let nodes = try_join_all([url; 3].map(Node::connect)).await?;
    shares(table, &nodes).await?;
    let (begun, job) = (BootClock.now(), Duration::from_millis(300));
    try_join_all((0..60).map(|at| nodes[at % 3].semaphore("exports", 3).hold(move |_, _| sleep(job))))
        .await?;
    let (what, took) = ("Redis: 60 jobs of 300 ms on three places", BootClock.now().since(begun));
    table.compare(what, Figure::Time(took), "ideal", Figure::Time(job * 20));
    Ok(())
}

/// 48, 1 and 1 callers on three nodes hold one name in a loop.
async fn shares(table: &mut Table, nodes: &[Node]) -> Result<()> {
    let time = Duration::from_secs(10);
    let end = BootClock.now().after(time);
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
    let rate = |turns: f64| Figure::Rate(turns / time.as_secs_f64());
    let what = "Redis: the caller with the fewest turns, of 48, 1 and 1 on three nodes";
    table.compare(what, rate(*fewest as f64), "an equal share", rate(all as f64 / turns.len() as f64));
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
        lock.time(names(count, 1, one_name), WORK).await?;
        println!();
    }
    Ok(())
}
