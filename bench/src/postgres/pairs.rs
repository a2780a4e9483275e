//! Acquire and release, uncontended and one after another.

use super::{ROUNDS, a_second, client};
use crate::table::Table;
use anyhow::ensure;
use leasehold::{
    SharedStore,
    store::{Acquire, AcquireRequest, AttemptId, BootClock, Clock, Release, ReleaseOptions, TraceContext},
};
use leasehold_testkit::postgres::PostgresServer;
use std::{sync::Arc, time::Duration};
use tokio_postgres::Client;

const TTL: Duration = Duration::from_secs(10);

pub(super) async fn run(table: &mut Table, server: &PostgresServer, pairs: u32) -> anyhow::Result<()> {
    server.sql("CREATE TABLE lock (name text PRIMARY KEY, token uuid NOT NULL, until timestamptz NOT NULL)");
    let store = leasehold::connect(&format!("{}?migrate=yes", server.url())).await?;
    let bare = Arc::new(client(&server.url()).await?);
    let mut turns = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        turns[0].push(tokio::spawn(ours(store.clone(), pairs)).await??);
        turns[1].push(tokio::spawn(bare_statements(bare.clone(), pairs)).await??);
    }
    let [ours, bare] = turns.map(|mut turns| a_second(pairs, &mut turns));
    table.compare("acquire and release, PostgreSQL", ours, "upsert, delete", bare);
    Ok(())
}

async fn ours(store: SharedStore, pairs: u32) -> anyhow::Result<Duration> {
    let mut request = AcquireRequest {
        name: "pair".try_into()?,
        replica: "bench".try_into()?,
        attempt: AttemptId::random(),
        ttl: TTL,
        floor: None,
        crash_witness: false,
        trace: TraceContext::NONE,
    };
    let options = ReleaseOptions::default();
    let begun = BootClock.now();
    for _ in 0..pairs {
        request.attempt = AttemptId::random();
        let Acquire::Granted(granted) = store.acquire(&request).await else { anyhow::bail!("it is held") };
        ensure!(store.release(&granted.claim, &options).await == Release::Released);
    }
    Ok(BootClock.now().since(begun))
}

/// What one writes by hand: no fence, no history, nobody told.
async fn bare_statements(client: Arc<Client>, pairs: u32) -> anyhow::Result<Duration> {
    let take = client
        .prepare(
            "INSERT INTO lock VALUES ($1, $2::text::uuid, clock_timestamp() + interval '10 s') \
             ON CONFLICT (name) DO UPDATE SET token = excluded.token, until = excluded.until \
             WHERE lock.until < clock_timestamp()",
        )
        .await?;
    let give = client.prepare("DELETE FROM lock WHERE name = $1 AND token = $2::text::uuid").await?;
    let begun = BootClock.now();
    for _ in 0..pairs {
        let token = AttemptId::random().to_hex();
        ensure!(client.execute(&take, &[&"pair", &token]).await? == 1);
        ensure!(client.execute(&give, &[&"pair", &token]).await? == 1);
    }
    Ok(BootClock.now().since(begun))
}
