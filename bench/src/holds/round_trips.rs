//! The speed of `hold_scoped` over that of another lock, where the store is a network away and round trips decide.

use super::{Lock, WORK, new_name, one_name, own_name, relay};
use crate::{
    cores::Cores,
    table::{Table, median},
};
use anyhow::Result;
use leasehold_testkit::{postgres::Postgres, redis::Redis};
use std::time::Duration;

const LATENCY: Duration = Duration::from_millis(1);
const ROUNDS: usize = 7;

/// What the callers do in one round.
struct Load {
    what: &'static str,
    callers: usize,
    times: usize,
    name: fn(usize) -> String,
    work: Duration,
}

impl Load {
    const fn new(what: &'static str, callers: usize, times: usize, name: fn(usize) -> String) -> Self {
        Self { what, callers, times, name, work: Duration::ZERO }
    }
}

pub(crate) fn run(table: &mut Table) -> Result<()> {
    let cores = Cores::share_out()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let redis = cores.server(Redis::new().start()).await??;
        let far = cores.server(async { relay::start(redis.addr(), LATENCY) }).await??;
        let loads = [
            Load::new("one caller, one name", 1, 100, one_name),
            Load::new("one caller, a new name each time", 1, 100, new_name),
            Load::new("50 callers, new names", 50, 40, new_name),
            Load::new("50 callers of one name", 50, 4, one_name),
            Load { work: WORK, ..Load::new("50 callers of one name, 1 ms of work", 50, 1, one_name) },
        ];
        compare(table, "Redis at 1 ms", "rslock", &format!("redis://{far}"), &loads).await?;
        let loads = [
            Load::new("one caller, one name", 1, 500, one_name),
            Load::new("50 callers of 50 names", 50, 40, own_name),
        ];
        compare(table, "Redis on loopback", "rslock", &redis.url(), &loads).await?;

        let postgres = cores.server(Postgres::new().fsync().start()).await??;
        let far = cores.server(async { relay::start(postgres.addr(), LATENCY) }).await??;
        let url = format!("{}?migrate=yes", postgres.url_at(far));
        let loads = [Load::new("50 callers, new names", 50, 20, new_name)];
        compare(table, "PostgreSQL at 1 ms, forced commits", "sqlx's advisory lock", &url, &loads).await
    })
}

async fn compare(table: &mut Table, store: &str, peer: &str, url: &str, loads: &[Load]) -> Result<()> {
    let locks = [Lock::open("scoped", url).await?, Lock::open(peer, url).await?];
    for &Load { what, callers, times, name, work } in loads {
        let mut took = [const { Vec::new() }; 2];
        for _ in 0..ROUNDS {
            for (lock, took) in locks.iter().zip(&mut took) {
                took.push(lock.time(callers, times, name, work).await?);
            }
        }
        let [ours, other] = took.map(|mut took| (callers * times) as f64 / median(&mut took).as_secs_f64());
        let what = format!("{what} ({store}, beside {peer})");
        table.ratio(what, ours, other, ROUNDS * callers * times);
    }
    Ok(())
}
