//! How long nobody leads, after a release, a kill, an expiry and a handoff.

mod handoff;
mod polling;
mod replica;

pub(crate) use handoff::{handoffs, mover};
pub(crate) use replica::{Replica, Way, holder, say, say_at};

use crate::table::{Figure::Time, Table, p99};
use anyhow::Context as _;
use leasehold::{
    LeaseName, SharedStore,
    store::{BootClock, Clock, LeaseState},
};
use leasehold_testkit::postgres::Postgres;
use std::time::Duration;

const RELEASES: usize = 200;
const KILLS: usize = 30;
const EXPIRIES: usize = 16;
const LONG: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);
const SHORT: Duration = Duration::from_millis(500);

/// Measures the 99th percentiles on PostgreSQL. `stores` has the medians of every store.
#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let server = Postgres::new().fsync().start().await?;
    let url = &format!("{}?migrate=yes", server.url());
    let store = leasehold::connect(url).await?;
    let mut compare = |what, gaps: [Vec<Duration>; 2]| {
        let [ours, theirs] = gaps.map(|mut gaps| {
            gaps.sort_unstable();
            Time(p99(&gaps))
        });
        table.compare(what, ours, "polling", theirs);
    };
    let ours = releases(url, Way::Leasehold, SECOND, RELEASES).await?;
    compare("takeover after a release", [ours, releases(url, Way::Polling, SECOND, 10).await?]);
    let ours = kills(url, Way::CrashWitness, LONG, KILLS, &store).await?;
    compare("**takeover after SIGKILL**", [ours, kills(url, Way::Polling, SECOND, 5, &store).await?]);
    let ours = expiries(url, Way::Leasehold, EXPIRIES, &store).await?;
    compare("takeover after the expiry", [ours, expiries(url, Way::Polling, EXPIRIES / 2, &store).await?]);
    handoff::run(table, url).await
}

/// Two processes pass a lease to and fro.
pub(crate) async fn releases(
    url: &str,
    way: Way,
    ttl: Duration,
    rounds: usize,
) -> anyhow::Result<Vec<Duration>> {
    let name = format!("release {way:?}");
    let mut leader = Replica::spawn(url, &name, ttl, way).await?;
    leader.begins().await?;
    let mut waiter = Replica::spawn(url, &name, ttl, way).await?;
    let mut gaps = Vec::with_capacity(rounds);
    for _ in 0..rounds {
        waiter.waits().await?;
        // A store that needs a long ttl is slow. A waiter that has not asked yet would get the lease at once.
        tokio::time::sleep(ttl.saturating_sub(SECOND * 2) / 6).await;
        let ended = leader.end().await?;
        gaps.push(waiter.leads().await?.since(ended));
        std::mem::swap(&mut leader, &mut waiter);
    }
    Ok(gaps)
}

/// The leader is killed with SIGKILL while another waits.
pub(crate) async fn kills(
    url: &str,
    way: Way,
    ttl: Duration,
    rounds: usize,
    store: &SharedStore,
) -> anyhow::Result<Vec<Duration>> {
    let name = format!("kill {way:?}");
    let mut leader = Replica::spawn(url, &name, ttl, way).await?;
    leader.begins().await?;
    let mut gaps = Vec::with_capacity(rounds);
    for _ in 0..rounds {
        let mut waiter = Replica::spawn(url, &name, ttl, way).await?;
        waiter.waits().await?;
        settled(store, &name).await?;
        let killed = leader.kill();
        gaps.push(waiter.leads().await?.since(killed));
        leader = waiter;
    }
    Ok(gaps)
}

/// The leader is killed without a session; counted from the instant at which the store's record expires.
async fn expiries(url: &str, way: Way, rounds: usize, store: &SharedStore) -> anyhow::Result<Vec<Duration>> {
    let name = format!("expiry {way:?}");
    let mut leader = Replica::spawn(url, &name, SHORT, way).await?;
    leader.begins().await?;
    let mut gaps = Vec::with_capacity(rounds);
    for _ in 0..rounds {
        let mut waiter = Replica::spawn(url, &name, SHORT, way).await?;
        waiter.waits().await?;
        leader.kill();
        leader.exit().await;
        // Counted from the request, because `exit` returns up to 2 ms after the end of the process.
        let expiry = BootClock.now().after(settled(store, &name).await?);
        gaps.push(waiter.leads().await?.since(expiry));
        leader = waiter;
    }
    Ok(gaps)
}

/// How long the record is still held; also makes sure that it is.
async fn settled(store: &SharedStore, name: &str) -> anyhow::Result<Duration> {
    let record = store.inspect(&LeaseName::try_from(name)?).await?;
    match record.state {
        LeaseState::Held { remaining, .. } => Ok(remaining),
        _ => None.context("nobody holds the lease that was to be taken over"),
    }
}
