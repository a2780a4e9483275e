//! Keeps the offsets of consumers in the table `leasehold_progress`, which is created on first use.

use super::{Database, Opened, Transaction};
use leasehold_core::{
    FencedError,
    feed::destination::{Destination, Key, Row},
};
use rusqlite::{Connection, OptionalExtension};
use tokio::task::spawn_blocking;

const CREATE_ROW: &str =
    "INSERT INTO main.leasehold_progress (consumer, source) VALUES (?1, ?2) ON CONFLICT DO NOTHING";
const READ: &str = "SELECT position, skip_to, error, failed_on, also_failed_on FROM main.leasehold_progress \
    WHERE consumer = ?1 AND source = ?2";
const SWAP: &str = "UPDATE main.leasehold_progress \
    SET (position, skip_to, error, failed_on, also_failed_on, written_at) = (?4, ?5, ?6, ?7, ?8, CURRENT_TIMESTAMP) \
    WHERE consumer = ?1 AND source = ?2 AND position = ?3";

impl Destination for Database {
    type Transaction = Transaction;

    async fn begin(opened: &Opened) -> Result<Transaction, FencedError> {
        opened.begin().await
    }

    async fn load(&self, tx: &mut Transaction, key: &Key) -> Result<Row, FencedError> {
        tx.execute_batch(include_str!("progress.sql")).map_err(FencedError::unknown)?;
        tx.execute(CREATE_ROW, [&key.consumer, &key.source]).map_err(FencedError::unknown)?;
        read(tx, key).map_err(FencedError::unknown)
    }

    async fn swap(&self, tx: &mut Transaction, key: &Key, from: &str, to: &Row) -> Result<bool, FencedError> {
        let Row { position, skip_to, error, failed_on, also_failed_on } = to;
        let values = (&key.consumer, &key.source, from, position, skip_to, error, failed_on, also_failed_on);
        Ok(tx.execute(SWAP, values).map_err(FencedError::unknown)? == 1)
    }

    async fn commit(tx: Transaction) -> Result<(), FencedError> {
        tx.commit().await
    }

    async fn peek(&self, key: &Key) -> Result<Option<Row>, FencedError> {
        let connection = self.connection.clone().lock_owned().await;
        let key = key.clone();
        let row = spawn_blocking(move || read(&connection, &key).optional()).await;
        row.map_err(FencedError::unknown)?.map_err(FencedError::unknown)
    }
}

fn read(connection: &Connection, key: &Key) -> rusqlite::Result<Row> {
    connection.query_row(READ, [&key.consumer, &key.source], |row| {
        Ok(Row {
            position: row.get(0)?,
            skip_to: row.get(1)?,
            error: row.get(2)?,
            failed_on: row.get(3)?,
            also_failed_on: row.get(4)?,
        })
    })
}
