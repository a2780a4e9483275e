//! How long nobody leads when leadership moves on purpose, by each way to move it.

mod etcd;
mod mover;

pub(crate) use mover::mover;

use crate::{
    table::{Table, median, ms, p99},
    takeover::{SECOND, Way, releases},
};
use anyhow::Context as _;
use leasehold_testkit::{postgres::Postgres, redis::Redis};
use std::time::Duration;

const HANDOFFS: usize = 500;
const RELEASES: usize = 200;
const POLLED: usize = 20;
const RESIGNS: usize = 50;
/// The first ones open connections, and fill caches.
const WARM: usize = 10;

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let elected = match etcd::resigns(RESIGNS).await? {
        Some(mut gaps) => {
            let median = median(&mut gaps);
            format!(
                "`etcdctl elect`, from its resign to the next one's win: {} (p99 {})",
                ms(median),
                ms(p99(&gaps))
            )
        }
        None => "etcd is not there (`cargo xtask servers` brings it)".to_owned(),
    };
    let dir = tempfile::tempdir()?;
    let url = format!("sqlite:{}", dir.path().join("leases.db").display());
    on(table, "SQLite", &url, &elected).await?;
    let server = Redis::new().start().await?;
    on(table, "Redis", &server.url(), &elected).await?;
    let server = Postgres::new().fsync().start().await?;
    let url = format!("{}?migrate=yes", server.url());
    on(table, "PostgreSQL", &url, &elected).await
}

async fn on(table: &mut Table, kind: &str, url: &str, elected: &str) -> anyhow::Result<()> {
    let (mut gaps, mut told) =
        handoffs(url, HANDOFFS).await.with_context(|| format!("handoffs on {kind}"))?;
    let mut released = releases(url, Way::Leasehold, SECOND, RELEASES).await?;
    let mut polled = releases(url, Way::Polling, SECOND, POLLED).await?;
    let of = |gaps: &mut Vec<Duration>| {
        let median = median(gaps);
        format!("{} (p99 {})", ms(median), ms(p99(gaps)))
    };
    table.row(
        format!("leadership handed over ({kind})"),
        format!("{}; as the protocol itself measures it: {}", of(&mut gaps), of(&mut told)),
        format!(
            "released, and campaigned for: {}; a polling coordinator, ttl 1 s: {}; {elected}",
            of(&mut released),
            of(&mut polled)
        ),
        HANDOFFS,
    );
    Ok(())
}

/// Two processes hand leadership to and fro. From the end of the one's work to the beginning of the other's; and as the
/// protocol measures it.
pub(crate) async fn handoffs(url: &str, rounds: usize) -> anyhow::Result<(Vec<Duration>, Vec<Duration>)> {
    let mut leader = mover::start(url)?;
    leader.leads().await?;
    let mut next = mover::start(url)?;
    let warm = WARM.min(rounds);
    let (mut gaps, mut told) = (Vec::with_capacity(rounds), Vec::with_capacity(rounds));
    for round in 0..warm + rounds {
        let ended = leader.end().await?;
        let gap = next.leads().await?.since(ended);
        let by_protocol = Duration::from_nanos(leader.hear("handed").await?.as_nanos());
        if round >= warm {
            gaps.push(gap);
            told.push(by_protocol);
        }
        // Who has just led is in line again by then.
        tokio::time::sleep(Duration::from_millis(30)).await;
        std::mem::swap(&mut leader, &mut next);
    }
    Ok((gaps, told))
}
