//! Ten thousand renewals, together and one by one.

use crate::{
    crowd,
    table::{Figure::Time, Table},
};
use leasehold::{
    SharedStore,
    store::{BootClock, Clock, Renew, Renewal},
};
use leasehold_testkit::postgres::Postgres;
use std::time::Duration;

const LEASES: usize = 10_000;
const TTL: Duration = Duration::from_secs(10);

pub(super) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let server = Postgres::new().start().await?;
    let store = leasehold::connect(&format!("{}?migrate=yes", server.url())).await?;
    let renewals = crowd::acquire(&store, LEASES, TTL * 60).await?;
    let together = timed(async || renewed(&store, &renewals).await).await?;
    let each = timed(async || {
        for renewal in &renewals {
            renewed(&store, std::slice::from_ref(renewal)).await?;
        }
        Ok(())
    })
    .await?;
    table.compare(
        "10,000 renewals in one store call, PostgreSQL",
        Time(together),
        "single calls",
        Time(each),
    );
    Ok(())
}

async fn renewed(store: &SharedStore, renewals: &[Renewal]) -> anyhow::Result<()> {
    let all = store.renew(renewals).await.iter().all(|answer| matches!(answer, Renew::Renewed { .. }));
    if all { Ok(()) } else { anyhow::bail!("a renewal failed") }
}

async fn timed(work: impl AsyncFnOnce() -> anyhow::Result<()>) -> anyhow::Result<Duration> {
    let begun = BootClock.now();
    work().await?;
    Ok(BootClock.now().since(begun))
}
