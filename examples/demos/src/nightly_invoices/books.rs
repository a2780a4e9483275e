//! The invoices: the database of the service, which knows nothing of leases but the marks of slots.

use super::CUSTOMERS;
use crate::database;
use leasehold::{
    BoxError,
    schedule::{Committed, Slot, SlotId},
};
use leasehold_fence::{
    postgres::{self, Identifier, marks_sql},
    sqlite,
};

/// Where the invoices are: the URL of a PostgreSQL database, or the path of a SQLite file.
#[derive(Debug, Clone)]
pub enum Books {
    /// A database.
    Postgres(String),
    /// A file.
    Sqlite(String),
}

/// Nothing in the table keeps a customer from being billed twice in a night: only the marks do.
const INVOICES: &str = "(night text NOT NULL, customer bigint NOT NULL)";

impl Books {
    /// Those at a place.
    #[must_use]
    pub fn at(place: &str) -> Self {
        match place.starts_with("postgres") {
            true => Self::Postgres(place.to_owned()),
            false => Self::Sqlite(place.to_owned()),
        }
    }

    /// Writes the invoices of one night, unless they are written.
    ///
    /// # Errors
    /// Nothing was written, or it is not known: the call can be repeated.
    pub async fn bill(&self, id: SlotId) -> Result<Committed, BoxError> {
        let night = id.slot.to_string();
        match self {
            Self::Postgres(url) => {
                let mut client = database::connect(url).await?;
                let bill = postgres::exactly_once(&mut client, &id, async |tx| {
                    let insert = "INSERT INTO nightly_invoices_example.invoice SELECT $1, generate_series(1, $2::bigint)";
                    tx.execute(insert, &[&night, &CUSTOMERS]).await
                });
                Ok(bill.await?)
            }
            Self::Sqlite(path) => {
                let path = path.clone();
                // rusqlite blocks its thread.
                tokio::task::spawn_blocking(move || {
                    let mut db = rusqlite::Connection::open(path)?;
                    let bill = sqlite::exactly_once(&mut db, &id, |tx| {
                        (1..=CUSTOMERS).try_for_each(|customer| {
                            tx.execute("INSERT INTO invoice VALUES (?1, ?2)", (&night, customer)).map(drop)
                        })
                    });
                    Ok(bill?)
                })
                .await?
            }
        }
    }

    /// Makes the tables.
    ///
    /// # Errors
    /// Those of the database.
    pub async fn begin(&self) -> Result<(), BoxError> {
        match self {
            Self::Postgres(url) => {
                let client = database::connect(url).await?;
                client.batch_execute(&marks_sql(&Identifier::new("leasehold")?)).await?;
                let tables = format!(
                    "DROP SCHEMA IF EXISTS nightly_invoices_example CASCADE; CREATE SCHEMA nightly_invoices_example; \
                     CREATE TABLE nightly_invoices_example.invoice {INVOICES}"
                );
                client.batch_execute(&tables).await?;
            }
            Self::Sqlite(path) => {
                // WAL: who reads keeps nobody from writing.
                let tables = format!("PRAGMA journal_mode = WAL; CREATE TABLE invoice {INVOICES}");
                rusqlite::Connection::open(path)?.execute_batch(&tables)?;
            }
        }
        Ok(())
    }

    /// The nights, in their order, each with its number of invoices.
    ///
    /// # Errors
    /// Those of the database.
    pub async fn nights(&self) -> Result<Vec<(Slot, i64)>, BoxError> {
        let select = |from: &str| format!("SELECT night, count(*) FROM {from} GROUP BY night ORDER BY night");
        let rows: Vec<(String, i64)> = match self {
            Self::Postgres(url) => {
                let client = database::connect(url).await?;
                let rows = client.query(&select("nightly_invoices_example.invoice"), &[]).await?;
                rows.iter().map(|row| (row.get(0), row.get(1))).collect()
            }
            Self::Sqlite(path) => {
                let db = rusqlite::Connection::open(path)?;
                let mut rows = db.prepare(&select("invoice"))?;
                rows.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect::<Result<_, _>>()?
            }
        };
        rows.into_iter().map(|(night, invoices)| Ok((night.parse()?, invoices))).collect()
    }

    /// Leaves nothing of its own in somebody's database.
    ///
    /// # Errors
    /// Those of the database.
    pub async fn end(&self) -> Result<(), BoxError> {
        if let Self::Postgres(url) = self {
            let drop = "DROP SCHEMA nightly_invoices_example CASCADE";
            database::connect(url).await?.batch_execute(drop).await?;
        }
        Ok(())
    }
}
