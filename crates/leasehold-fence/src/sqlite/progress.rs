//! Keeps the offsets of consumers in the table `leasehold_progress`, which is created on first use.

use super::{Database, Opened, Transaction};
use leasehold_core::{
    FencedError,
    internal::feed::destination::{Destination, Key, Row},
};
use rusqlite::{Connection, OptionalExtension, params_from_iter};
use std::time::Duration;
use tokio::task::spawn_blocking;

const CREATE_ROW: &str =
    "INSERT INTO main.leasehold_progress (consumer, source) VALUES (?1, ?2) ON CONFLICT DO NOTHING";
const COLUMNS: &str = Row::COLUMNS;

impl Destination for Database {
    type Transaction = Transaction;

    /// The statements block their thread, so dropping a call cannot end them. A transaction has at most one call of the
    /// handler, so its statements share the `timeout`.
    async fn begin(opened: &Opened, timeout: Option<Duration>) -> Result<Transaction, FencedError> {
        let tx = opened.begin().await?;
        if let Some(timeout) = timeout { tx.with_time_limit(timeout) } else { Ok(tx) }
    }

    async fn load(&self, tx: &mut Transaction, key: &Key) -> Result<Row, FencedError> {
        tx.execute_batch(include_str!("progress.sql")).map_err(FencedError::unknown)?;
        tx.execute(CREATE_ROW, [&key.consumer, &key.source]).map_err(FencedError::unknown)?;
        read(tx, key).map_err(FencedError::unknown)
    }

    async fn consumers_of(
        &self,
        tx: &mut Transaction,
        source: &str,
    ) -> Result<Vec<(String, Row)>, FencedError> {
        read_all(tx, source).map_err(FencedError::unknown)
    }

    async fn swap(&self, tx: &mut Transaction, key: &Key, from: &str, to: &Row) -> Result<bool, FencedError> {
        let sql = format!(
            "UPDATE main.leasehold_progress SET ({COLUMNS}, written_at) = (?, ?, ?, ?, ?, ?, CURRENT_TIMESTAMP) \
             WHERE consumer = ? AND source = ? AND position = ?"
        );
        let values = to.values().into_iter().chain([key.consumer.as_str(), &key.source, from].map(Some));
        Ok(tx.execute(&sql, params_from_iter(values)).map_err(FencedError::unknown)? == 1)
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
    let sql = format!("SELECT {COLUMNS} FROM main.leasehold_progress WHERE consumer = ?1 AND source = ?2");
    connection.query_row(&sql, [&key.consumer, &key.source], |row| Row::decode(|index| row.get(index)))
}

fn read_all(connection: &Connection, source: &str) -> rusqlite::Result<Vec<(String, Row)>> {
    let sql = format!(
        "SELECT {COLUMNS}, consumer FROM main.leasehold_progress WHERE source = ?1 ORDER BY consumer"
    );
    let mut query = connection.prepare(&sql)?;
    query
        .query_map([source], |row| Ok((row.get("consumer")?, Row::decode(|index| row.get(index))?)))?
        .collect()
}
