//! How long nobody leads when leadership moves on purpose, beside the elections of etcd.

mod etcd;
mod mover;

pub(crate) use mover::mover;

use crate::table::{Figure::Time, Table, p99};
use std::time::Duration;

const HANDOFFS: usize = 200;
const RESIGNS: usize = 30;
/// The first ones open connections, and fill caches.
const WARM: usize = 10;

pub(crate) async fn run(table: &mut Table, url: &str) -> anyhow::Result<()> {
    let [ours, theirs] = [handoffs(url, HANDOFFS).await?, etcd::resigns(RESIGNS).await?].map(|mut gaps| {
        gaps.sort_unstable();
        Time(p99(&gaps))
    });
    table.compare("**gap of a handoff**", ours, "`etcdctl elect`", theirs);
    Ok(())
}

/// Two processes pass leadership back and forth. A gap lasts from the end of one worker to the start of the other.
pub(crate) async fn handoffs(url: &str, rounds: usize) -> anyhow::Result<Vec<Duration>> {
    let mut leader = mover::start(url)?;
    leader.leads().await?;
    let mut next = mover::start(url)?;
    let warm = WARM.min(rounds);
    let mut gaps = Vec::with_capacity(rounds);
    for round in 0..warm + rounds {
        let ended = leader.end().await?;
        let gap = next.leads().await?.since(ended);
        leader.hear("handed").await?;
        if round >= warm {
            gaps.push(gap);
        }
        // By then the former leader is a candidate again.
        tokio::time::sleep(Duration::from_millis(30)).await;
        std::mem::swap(&mut leader, &mut next);
    }
    Ok(gaps)
}
