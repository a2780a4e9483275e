//! What a waiting candidate writes, and what a held lease costs beside it.

use crate::table::{Figure::Count, Table};
use leasehold::{Node, store::Verb};
use leasehold_testkit::{FaultyStore, steps::eventually};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(1);
const TTLS: u32 = 12;

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let url = format!("sqlite:{}", dir.path().join("leases.db").display());
    let leader = Node::connect(&url).await?;
    let leading = leader.election("duty").ttl(TTL).lead(|_| std::future::pending::<()>()).await?;
    eventually("the first node leads", async || leading.leading().is_some()).await;

    let (counted, counts) = FaultyStore::new(leasehold::connect(&url).await?);
    let candidate = Node::builder(counted).start().await?;
    let waiting = candidate.election("duty").ttl(TTL).lead(|_| std::future::pending::<()>()).await?;
    tokio::time::sleep(TTL * TTLS).await;

    let writes = [Verb::Announce, Verb::Acquire, Verb::Withdraw, Verb::Send].map(|verb| counts.count(verb));
    let written: u64 = writes.iter().sum();
    table.figure("writes of an idle candidate in a ttl", Count(written as f64 / f64::from(TTLS)));
    let _ = waiting.stop(Duration::from_secs(1)).await;
    let _ = leading.stop(Duration::from_secs(1)).await;
    Ok(())
}
