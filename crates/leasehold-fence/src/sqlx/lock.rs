//! An advisory lock for one transaction.

use super::{
    Database,
    error::{TransactionError, code},
    transaction::{Lent, READ_COMMITTED, finish},
};
use leasehold_postgres_locks::{Key, TransactionLock};
use sqlx::{AssertSqlSafe, Executor, PgConnection, Row};
use std::time::Duration;
use tokio_postgres::error::SqlState;

impl Database {
    /// Runs `work` in a transaction that holds the exclusive lock of `key`, for which it waits up to 30 s. It is the lock of
    /// [`leasehold_postgres_locks::exclusive()`], and needs no marks.
    ///
    /// # Errors
    /// Like [`locked`](Self::locked).
    pub async fn exclusive<T, E, F>(&self, key: impl Into<Key>, work: F) -> Result<T, TransactionError<E>>
    where
        F: AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    {
        self.locked(&TransactionLock::exclusive(key), work).await
    }

    /// Like [`exclusive`](Self::exclusive), for a shared lock or another wait. The transaction is always `READ COMMITTED`, so `work`
    /// sees all that earlier holders committed.
    ///
    /// sqlx cannot cancel a statement, so [`TransactionLock::interrupt`] does not apply: that of a dropped future runs to its end.
    ///
    /// # Errors
    /// [`TransactionError`]. After `Unknown`, check before you repeat the work.
    pub async fn locked<T, E, F>(&self, lock: &TransactionLock, work: F) -> Result<T, TransactionError<E>>
    where
        F: AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    {
        let mut lent = Lent::from(&self.pool).await.map_err(TransactionError::Postgres)?;
        let mut tx = lent.begin(READ_COMMITTED).await.map_err(TransactionError::Postgres)?;
        let worked = match take(&mut tx, lock).await {
            Ok(()) => work(&mut tx).await.map_err(TransactionError::Work),
            Err(error) => Err(error),
        };
        let done = finish(tx, worked).await;
        lent.give_back();
        done
    }
}

async fn take<E>(tx: &mut PgConnection, lock: &TransactionLock) -> Result<(), TransactionError<E>> {
    let tried = tx.fetch_one(AssertSqlSafe(lock.try_sql())).await;
    if tried.and_then(|row| row.try_get(0)).map_err(TransactionError::Postgres)? {
        return Ok(());
    }
    let busy = |waited| TransactionError::Busy { key: lock.key().clone(), waited };
    let (sql, wait) = lock.wait_sql().ok_or_else(|| busy(Duration::ZERO))?;
    tx.execute(AssertSqlSafe(sql)).await.map(drop).map_err(|error| match code(&error) {
        Some(SqlState::LOCK_NOT_AVAILABLE) => busy(wait),
        _ => TransactionError::Postgres(error),
    })
}
