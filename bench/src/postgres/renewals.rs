//! Ten thousand renewals, together and one by one.

use crate::{
    crowd,
    renewals::{LEASES, TTL, renewed},
    table::{Figure::Time, Table},
};
use leasehold::store::{BootClock, Clock};
use leasehold_testkit::postgres::Postgres;
use std::time::Duration;

pub(super) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let server = Postgres::new().start().await?;
    let store = leasehold::connect(&format!("{}?migrate=yes", server.url())).await?;
    let renewals = crowd::acquire(&store, LEASES, TTL).await?;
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

async fn timed(work: impl AsyncFnOnce() -> anyhow::Result<()>) -> anyhow::Result<Duration> {
    let begun = BootClock.now();
    work().await?;
    Ok(BootClock.now().since(begun))
}
