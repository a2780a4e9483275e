//! Rows of a PostgreSQL database.

use crate::{
    paused::resource::{BARE, FENCED, Resource, mark},
    postgres::support::{client, server, with_marks},
};
use leasehold_fence::{Fence, FencedError, postgres};
use leasehold_testkit::postgres::PostgresServer;
use tokio_postgres::Client;

pub(crate) struct Rows {
    client: Client,
    insert: String,
    select: String,
}

impl Resource for Rows {
    type Server = PostgresServer;

    async fn start() -> (PostgresServer, String) {
        let server = server().await;
        with_marks(&server);
        for name in [FENCED, BARE] {
            server.sql(&format!("CREATE TABLE {name} (at bigserial PRIMARY KEY, fence bigint)"));
        }
        let address = server.url();
        (server, address)
    }

    async fn open(address: &str, name: &'static str) -> Self {
        let client = client(address).await;
        let insert = format!("INSERT INTO {name} (fence) VALUES ($1)");
        Self { client, insert, select: format!("SELECT fence FROM {name} ORDER BY at") }
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        let insert = &self.insert;
        postgres::write(&mut self.client, &mark(), fence, async |tx| {
            tx.execute(insert, &[&i64::from(fence)]).await.map(drop)
        })
        .await
    }

    async fn write_bare(&mut self, fence: Fence) {
        self.client.execute(&self.insert, &[&i64::from(fence)]).await.unwrap();
    }

    async fn history(&mut self) -> Vec<u64> {
        let rows = self.client.query(&self.select, &[]).await.unwrap();
        rows.iter().map(|row| row.get::<_, i64>(0).cast_unsigned()).collect()
    }
}
