//! Transactions through sqlx that hold a PostgreSQL advisory lock.

use super::{
    Database,
    error::{TransactionError, code},
    transaction::{ConnectionGuard, READ_COMMITTED, finish},
};
use leasehold_postgres_locks::{Key, NotLocked, TransactionLock};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, PgConnection, PgPool, Row};
use std::time::Duration;
use tokio::{runtime::Handle, time::timeout};
use tokio_postgres::error::SqlState;

impl Database {
    /// Runs `work` in a transaction that holds the exclusive lock of `key`, for which it waits up to 30 s. It
    /// is the lock of [`leasehold_postgres_locks::exclusive()`], and needs no installed tables.
    ///
    /// # Errors
    /// Like [`locked`](Self::locked).
    pub async fn exclusive<T, E, F>(&self, key: impl Into<Key>, work: F) -> Result<T, TransactionError<E>>
    where
        F: AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    {
        self.locked(&TransactionLock::exclusive(key), work).await
    }

    /// Like [`exclusive`](Self::exclusive), for a shared lock or another timeout. `work` sees all that earlier
    /// holders committed.
    ///
    /// sqlx cannot cancel a statement, so [`TransactionLock::interrupt`] does not apply: a statement of
    /// `work` runs to its end. If this future is dropped while it waits for the lock, the wait is cancelled
    /// from a separate connection.
    ///
    /// # Errors
    /// [`TransactionError`]. After `Unknown`, check whether the transaction committed before you retry.
    ///
    /// A session whose isolation level is above `READ COMMITTED` is refused with [`TransactionError::Snapshot`],
    /// unless `lock` has [`read_committed`](TransactionLock::read_committed).
    ///
    /// A standby has locks of its own, so it is refused with [`TransactionError::Postgres`]. That connection
    /// leaves the pool, because a new one may reach the primary.
    pub async fn locked<T, E, F>(&self, lock: &TransactionLock, work: F) -> Result<T, TransactionError<E>>
    where
        F: AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    {
        let mut guard =
            ConnectionGuard::acquire(&self.client.pool).await.map_err(TransactionError::Postgres)?;
        let begin = if lock.is_read_committed() { READ_COMMITTED } else { "BEGIN" };
        let mut tx = guard.begin(begin).await.map_err(TransactionError::Postgres)?;
        let work_result = match acquire_lock(&self.client.pool, &mut tx, lock).await {
            Ok(()) => work(&mut tx).await.map_err(TransactionError::Work),
            Err(error) => Err(error),
        };
        let is_standby =
            matches!(&work_result, Err(TransactionError::Postgres(error)) if is_standby_error(error));
        let result = finish(tx, work_result).await;
        if is_standby {
            guard.close();
        } else {
            guard.return_to_pool();
        }
        result
    }
}

/// Tries the lock once, and then waits for it if `lock` allows that.
async fn acquire_lock<E>(
    pool: &PgPool,
    tx: &mut PgConnection,
    lock: &TransactionLock,
) -> Result<(), TransactionError<E>> {
    let try_result = tx.fetch_one(AssertSqlSafe(lock.try_sql())).await;
    let columns = try_result.and_then(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
    match columns.map_err(TransactionError::Postgres)? {
        (Some(true), _) => return Ok(()),
        (Some(false), _) => {}
        (None, Some(level)) => return Err(TransactionError::Snapshot { key: lock.key().clone(), level }),
        (None, None) => return Err(TransactionError::Postgres(standby_error(lock.key()))),
    }

    let busy = |waited| TransactionError::Busy { key: lock.key().clone(), waited };
    let (wait_sql, max_wait) = lock.wait_sql().ok_or_else(|| busy(Duration::ZERO))?;

    // Prepare the cancellation first, because this connection cannot be queried while it waits.
    let row = tx.fetch_one(BUILD_CANCEL_SQL).await.map_err(TransactionError::Postgres)?;
    let cancel_sql: String = row.try_get(0).map_err(TransactionError::Postgres)?;
    let mut cancel_guard = CancelOnDrop { pool, cancel_sql: Some(cancel_sql) };
    let wait_result = tx.execute(AssertSqlSafe(wait_sql)).await;
    cancel_guard.disarm();

    wait_result.map(drop).map_err(|error| match code(&error) {
        Some(SqlState::LOCK_NOT_AVAILABLE) => busy(max_wait),
        _ => TransactionError::Postgres(error),
    })
}

fn standby_error(key: &Key) -> sqlx::Error {
    sqlx::Error::Configuration(Box::new(NotLocked::Standby { key: key.clone() }))
}

fn is_standby_error(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Configuration(cause) if cause.is::<NotLocked>())
}

/// A query that builds the statement which cancels this transaction's running statement. It matches the
/// transaction's start time, because a pooler may later give the session to another client.
const BUILD_CANCEL_SQL: &str = "SELECT format('SELECT pg_cancel_backend(pid) FROM pg_stat_activity \
    WHERE pid = %s AND extract(epoch FROM xact_start) = %L', pg_backend_pid(), extract(epoch FROM now()))";
/// The time limit for connecting and sending the cancellation.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// Cancels a wait that is dropped. Otherwise a few callers that have given up would fill the pool until the
/// lock is free.
struct CancelOnDrop<'a> {
    pool: &'a PgPool,
    /// The statement that cancels the wait; `None` once the wait has ended.
    cancel_sql: Option<String>,
}

impl CancelOnDrop<'_> {
    fn disarm(&mut self) {
        self.cancel_sql = None;
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        let Some(cancel_sql) = self.cancel_sql.take() else { return };
        let Ok(runtime) = Handle::try_current() else { return };
        let options = self.pool.connect_options();
        runtime.spawn(timeout(CANCEL_TIMEOUT, async move {
            // Open a new connection, because the pool may be full of such waits.
            let mut connection = options.connect().await?;
            connection.execute(AssertSqlSafe(cancel_sql)).await?;
            connection.close().await
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_testkit::postgres::Postgres;
    use sqlx::postgres::PgPoolOptions;

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn a_standby_is_refused_and_its_connection_leaves_the_pool() {
        let primary = Postgres::new().start().await.unwrap();
        let standby = Postgres::new().standby_of(&primary).start().await.unwrap();
        let pool = PgPoolOptions::new().max_connections(1).connect(&standby.url()).await.unwrap();
        let db = Database::new(pool.clone());
        let work = async |tx: &mut PgConnection| tx.execute("SELECT 1").await;

        let refused = db.exclusive("run", work).await.unwrap_err();
        assert!(refused.to_string().contains("read-only standby") && !refused.is_unknown(), "{refused}");

        // The address now leads to the primary, as after a failover.
        pool.set_connect_options(primary.url().parse().unwrap());
        db.exclusive("run", work).await.unwrap();
    }
}
