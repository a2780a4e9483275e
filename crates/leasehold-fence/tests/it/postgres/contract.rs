//! The contract of a fenced resource, over rows of a database.

use crate::postgres::support::{client, server, with_marks};
use leasehold_fence::{FencedError, Mark, Writer, postgres};
use leasehold_testkit::{
    fenced::{Counter, Halfway, Resource},
    postgres::PostgresServer,
};
use std::sync::Arc;
use tokio_postgres::{Client, Error, Transaction, types::Type};

async fn increment(tx: &Transaction<'_>, halfway: &Halfway) -> Result<(), Error> {
    let read: i64 = tx.query_one("SELECT value FROM number", &[]).await?.get(0);
    halfway.wait().await;
    tx.execute("UPDATE number SET value = $1", &[&(read + 1)]).await.map(drop)
}

/// The server, and a connection for reading.
pub(super) struct Rows(pub(super) Arc<PostgresServer>, Client);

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
        let row = self
            .1
            .query_opt("SELECT value FROM number WHERE id = $1", &[&format!("{mark:?}")])
            .await
            .unwrap();
        row.map(|row| row.get::<_, i64>(0).cast_unsigned())
    }
}

impl Counter for Rows {
    async fn increment(&self, mark: &Mark, writer: &dyn Writer, halfway: Halfway) -> Result<(), FencedError> {
        let mut client = client(&self.0.url()).await;
        postgres::write(&mut client, mark, writer, async |tx| increment(tx, &halfway).await).await
    }

    async fn lose_guard(&self, _: &Mark) {
        self.0.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state = 'idle in transaction'",
        );
    }
}

pub(super) async fn rows(server: Arc<PostgresServer>) -> Rows {
    with_marks(&server);
    let client = client(&server.url()).await;
    client.batch_execute("CREATE TABLE number (id text PRIMARY KEY, value bigint)").await.unwrap();
    Rows(server, client)
}

leasehold_testkit::fenced_resource!(
    #[ignore = "needs PostgreSQL"]
    rows,
    halfway,
    on server
);

/// One row, whose fence a trigger or its own column checks.
struct Row {
    rows: Rows,
    has_trigger: bool,
}

impl Row {
    async fn new<const HAS_TRIGGER: bool>(server: Arc<PostgresServer>) -> Self {
        let rows = rows(server).await;
        rows.0.sql("ALTER TABLE number ADD fence bigint; INSERT INTO number VALUES ('one')");
        if HAS_TRIGGER {
            rows.0.sql("SELECT leasehold.guard_table('number', 'invoices', 'invoice-run')");
        }
        Self { rows, has_trigger: HAS_TRIGGER }
    }

    async fn begin<'a>(
        &self,
        client: &'a mut Client,
        mark: &Mark,
        writer: &dyn Writer,
    ) -> Result<Transaction<'a>, FencedError> {
        let (tx, table) = (client.transaction().await.unwrap(), "number".try_into().unwrap());
        if self.has_trigger {
            postgres::FenceTrigger::new(table, mark.clone()).present(&tx, writer).await?;
        } else {
            let column =
                postgres::FenceColumn::new(&table, &"id".try_into().unwrap(), &"fence".try_into().unwrap());
            column.accept(&tx, mark, &"one", Type::TEXT, writer).await?;
        }
        Ok(tx)
    }
}

impl Resource for Row {
    async fn write(&self, mark: &Mark, writer: &dyn Writer, value: u64) -> Result<(), FencedError> {
        let mut client = client(&self.rows.0.url()).await;
        let tx = self.begin(&mut client, mark, writer).await?;
        tx.execute("UPDATE number SET value = $1", &[&value.cast_signed()])
            .await
            .map_err(postgres::refused)?;
        tx.commit().await.map_err(postgres::refused)
    }

    async fn read(&self, _: &Mark) -> Option<u64> {
        let row = self.rows.1.query_one("SELECT value FROM number", &[]).await.unwrap();
        row.get::<_, Option<i64>>(0).map(i64::cast_unsigned)
    }
}

impl Counter for Row {
    async fn increment(&self, mark: &Mark, writer: &dyn Writer, halfway: Halfway) -> Result<(), FencedError> {
        let mut client = client(&self.rows.0.url()).await;
        let tx = self.begin(&mut client, mark, writer).await?;
        increment(&tx, &halfway).await.map_err(postgres::refused)?;
        tx.commit().await.map_err(postgres::refused)
    }

    async fn lose_guard(&self, mark: &Mark) {
        self.rows.lose_guard(mark).await;
    }
}

mod trigger {
    use super::{Row, server};

    under_trouble!(
        #[ignore = "needs PostgreSQL"]
        Row::new::<true>,
        on server
    );
}

mod column {
    use super::{Row, server};

    under_trouble!(
        #[ignore = "needs PostgreSQL"]
        Row::new::<false>,
        on server
    );
}
