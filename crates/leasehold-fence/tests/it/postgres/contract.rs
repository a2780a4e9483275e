//! The contract of a fenced resource, over rows of a database.

use crate::postgres::support::{client, with_layout};
use leasehold_fence::{FencedError, Mark, Writer, postgres};
use leasehold_testkit::{fenced::Resource, postgres::PostgresServer};

struct Rows(PostgresServer);

impl Resource for Rows {
    async fn write(&self, mark: &Mark, writer: &dyn Writer, value: u64) -> Result<(), FencedError> {
        let mut client = client(&self.0.url()).await;
        let row = format!("{mark:?}");
        let upsert = "INSERT INTO number VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET value = $2";
        postgres::write(&mut client, mark, writer, async |tx| {
            tx.execute(upsert, &[&row, &value.cast_signed()]).await.map(drop)
        })
        .await
    }

    async fn read(&self, mark: &Mark) -> Option<u64> {
        let found = client(&self.0.url()).await;
        let row =
            found.query_opt("SELECT value FROM number WHERE id = $1", &[&format!("{mark:?}")]).await.unwrap();
        row.map(|row| row.get::<_, i64>(0).cast_unsigned())
    }
}

async fn rows() -> Rows {
    let server = with_layout().await;
    server.sql("CREATE TABLE number (id text PRIMARY KEY, value bigint)");
    Rows(server)
}

leasehold_testkit::fenced_resource!(
    #[ignore = "needs PostgreSQL"]
    rows
);
