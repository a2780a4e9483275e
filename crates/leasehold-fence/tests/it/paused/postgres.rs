//! Rows of a PostgreSQL database.

use super::{Resource, mark, rounds::play};
use crate::postgres::support::{client, server, with_marks};
use leasehold_fence::{Fence, FencedError, postgres};
use tokio_postgres::Client;

pub(super) struct Rows(Client);

impl Resource for Rows {
    async fn open(address: &str) -> Self {
        Self(client(address).await)
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        postgres::write(&mut self.0, &mark(), fence, async |tx| {
            tx.execute("INSERT INTO history (fence) VALUES ($1)", &[&i64::from(fence)]).await.map(drop)
        })
        .await
    }

    async fn history(&mut self) -> Vec<u64> {
        let rows = self.0.query("SELECT fence FROM history ORDER BY at", &[]).await.unwrap();
        rows.iter().map(|row| row.get::<_, i64>(0).cast_unsigned()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn a_paused_holder_changes_nothing() {
    let server = server().await;
    with_marks(&server).sql("CREATE TABLE history (at bigserial PRIMARY KEY, fence bigint)");
    play::<Rows>("postgres", &server.url()).await;
}
