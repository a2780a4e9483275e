//! Keeps the offsets of consumers through sqlx.

use super::{
    Database, Opened, Transaction,
    error::{code, describe_error, is_outdated, step_failed},
    statement::{Statement, statement},
    transaction::ConnectionGuard,
    turns::in_time,
};
use crate::postgres::{progress, statements::Statements};
use leasehold_core::{
    BoxFuture, FencedError,
    feed::destination::{Destination, Key, Row, Session, UNDECIDED},
    resource::Access,
};
use sqlx::{AssertSqlSafe, Executor, Row as _, postgres::PgRow};
use std::{error::Error, time::Duration};

impl Destination for Database {
    type Transaction = Transaction;

    async fn begin(opened: &Opened, timeout: Option<Duration>) -> Result<Transaction, FencedError> {
        opened.begin_at(None, timeout).await
    }

    fn open_lazily(&self, access: Access) -> Option<Opened> {
        let statements = Statements::raising(&self.schema, access);
        Some(Opened::new(self.pool.clone(), self.turns.clone(), statements))
    }

    async fn load(&self, tx: &mut Transaction, key: &Key) -> Result<Row, FencedError> {
        let row =
            self.decode_row(query_row(progress::load(&self.schema), key).fetch_all(tx.inner()).await)?;
        Ok(row.unwrap_or_else(|| Row::at(UNDECIDED)))
    }

    async fn consumers_of(
        &self,
        tx: &mut Transaction,
        source: &str,
    ) -> Result<Vec<(String, Row)>, FencedError> {
        let rows = tx.fetch_all(AssertSqlSafe(progress::consumers_of(&self.schema, source))).await;
        let rows = rows.map_err(|error| self.progress_failure(&error))?;
        let consumers =
            rows.iter().map(|row| Ok((row.try_get("consumer")?, Row::decode(|index| row.try_get(index))?)));
        consumers.collect::<sqlx::Result<_>>().map_err(FencedError::failed)
    }

    async fn current_schema(&self, tx: &mut Transaction) -> Result<Option<String>, FencedError> {
        let rows = tx.fetch_all(progress::CURRENT_SCHEMA).await;
        let rows = rows.map_err(|error| self.progress_failure(&error))?;
        rows.first().map_or(Ok(None), |row| row.try_get(0)).map_err(FencedError::failed)
    }

    async fn has_schema(&self, tx: &mut Transaction, name: &str) -> Result<bool, FencedError> {
        let rows = tx.fetch_all(AssertSqlSafe(progress::find_schema(name))).await;
        Ok(!rows.map_err(|error| self.progress_failure(&error))?.is_empty())
    }

    async fn swap(&self, tx: &mut Transaction, key: &Key, from: &str, to: &Row) -> Result<bool, FencedError> {
        let rows = tx.fetch_all(AssertSqlSafe(progress::swap(&self.schema, key, from, to))).await;
        let rows = rows.map_err(|error| self.progress_failure(&error))?;
        rows.first().map_or(Ok(false), |row| row.try_get(0)).map_err(FencedError::failed)
    }

    async fn commit(tx: Transaction) -> Result<(), FencedError> {
        tx.commit().await
    }

    async fn roll_back(tx: Transaction, error: &(dyn Error + Send + Sync + 'static)) -> Session {
        tx.abandon(is_outdated(error)).await
    }

    fn terminate<'a>(opened: &'a Opened, tx: &Transaction) -> BoxFuture<'a, bool> {
        opened.terminate(tx)
    }

    async fn peek(&self, key: &Key) -> Result<Option<Row>, FencedError> {
        let guard = self.turns.take(|| in_time(&self.pool, ConnectionGuard::acquire(&self.pool))).await?;
        let mut guard = guard.map_err(step_failed)?;
        let row = self.decode_row(guard.read(query_row(progress::peek(&self.schema), key)).await)?;
        guard.return_to_pool();
        Ok(row)
    }
}

fn query_row(sql: String, key: &Key) -> Statement {
    statement(AssertSqlSafe(sql)).bind(&key.consumer).bind(&key.source)
}

impl Database {
    fn decode_row(&self, rows: sqlx::Result<Vec<PgRow>>) -> Result<Option<Row>, FencedError> {
        let rows = rows.map_err(|error| self.progress_failure(&error))?;
        rows.first()
            .map(|row| Row::decode(|index| row.try_get(index)))
            .transpose()
            .map_err(FencedError::failed)
    }

    fn progress_failure(&self, error: &sqlx::Error) -> FencedError {
        progress::failure(&self.schema, code(error).as_ref(), &describe_error(error))
    }
}
