//! A transaction that may be dropped at any point, and whose commit reports its outcome.
//!
//! Each transaction begins with a savepoint. If that is gone at the end, the user's work has sent `COMMIT` or
//! `ROLLBACK` itself.

use super::{
    error::{TransactionError, code, is_refusal},
    statement::Statement,
};
use crate::postgres::outage::MAX_STATEMENT_WAIT;
use leasehold_postgres_locks::work::{RELEASE, ROLLBACK_TO, SAVEPOINT, is_gone};
use sqlx::{
    AssertSqlSafe, Connection, Executor, PgConnection, PgPool, PgTransaction, Postgres, pool::PoolConnection,
    postgres::PgRow,
};
use tokio::{runtime::Handle, time::timeout};
use tokio_postgres::error::SqlState;

/// The statement that begins a `READ COMMITTED` transaction, for [`ConnectionGuard::begin`].
pub(super) const READ_COMMITTED: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

/// A connection that is closed on drop, unless [`Self::return_to_pool`] is called. sqlx does not roll back a
/// `BEGIN` whose future was dropped, so the pool's next user would write in a transaction that nobody
/// commits.
pub(super) struct ConnectionGuard {
    /// Always `Some` until the guard is consumed.
    connection: Option<PoolConnection<Postgres>>,
}

impl ConnectionGuard {
    pub(super) async fn acquire(pool: &PgPool) -> sqlx::Result<Self> {
        Ok(Self { connection: Some(pool.acquire().await?) })
    }

    pub(super) fn try_acquire(pool: &PgPool) -> Option<Self> {
        Some(Self { connection: Some(pool.try_acquire()?) })
    }

    /// Closes the socket at once, and frees its place in the pool.
    pub(super) fn close(mut self) {
        drop(self.connection.take().map(PoolConnection::detach));
    }

    pub(super) fn connection(&mut self) -> &mut PgConnection {
        self.connection.as_mut().expect("the guard has its connection until it is consumed")
    }

    /// Begins a transaction with the statements `begin`, and sets the savepoint.
    pub(super) async fn begin(&mut self, begin: &str) -> sqlx::Result<PgTransaction<'_>> {
        self.connection().begin_with(AssertSqlSafe(format!("{begin}; {SAVEPOINT}"))).await
    }

    /// Runs a query in a transaction of its own.
    pub(super) async fn read(&mut self, query: Statement) -> sqlx::Result<Vec<PgRow>> {
        let mut tx = self.connection().begin_with(READ_COMMITTED).await?;
        let rows = query.fetch_all(&mut tx).await;
        let rollback = tx.rollback().await;
        rows.and_then(|rows| rollback.map(|()| rows))
    }

    /// Returns the connection to the pool. Call this only after the transaction has ended.
    pub(super) fn return_to_pool(mut self) {
        self.connection = None;
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let Some(mut connection) = self.connection.take() else { return };
        connection.close_on_drop();
        // Keep the pool's slot occupied until the running statement ends, which the ping waits for. A session
        // that waits for a lock does not notice a closed socket, so if the pool replaced it at once,
        // cancelled calls would use up the server's connections.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { drop(timeout(MAX_STATEMENT_WAIT, connection.ping()).await) });
        }
    }
}

/// Commits if the work has succeeded, and rolls back otherwise.
///
/// If the work has ended the transaction itself, [`TransactionError::Ended`] replaces its result, even an
/// error.
pub(super) async fn finish<T, E>(
    mut tx: PgTransaction<'_>,
    work_result: Result<T, TransactionError<E>>,
) -> Result<T, TransactionError<E>> {
    let error = match work_result {
        Err(error) => error,
        // Release the savepoint first. That fails if the transaction was aborted or has ended, whereas
        // `COMMIT` would report success in both cases.
        Ok(output) => match tx.execute(RELEASE).await {
            Ok(_) => return tx.commit().await.map(|()| output).map_err(map_commit_error),
            Err(error) => match code(&error) {
                Some(SqlState::IN_FAILED_SQL_TRANSACTION) => TransactionError::Aborted,
                Some(state) if is_gone(&state) => TransactionError::Ended,
                _ => TransactionError::Postgres(error),
            },
        },
    };

    let is_ended = undo_work(&mut tx).await;
    let _ = tx.rollback().await;
    Err(if is_ended { TransactionError::Ended } else { error })
}

/// Rolls back to the savepoint, and returns whether that is gone. The work has then ended the transaction
/// itself, and may have committed.
pub(super) async fn undo_work(tx: &mut PgConnection) -> bool {
    tx.execute(ROLLBACK_TO).await.is_err_and(|error| code(&error).is_some_and(|state| is_gone(&state)))
}

/// Tells a commit that the server has rejected from one whose outcome is unknown.
pub(super) fn map_commit_error<E>(error: sqlx::Error) -> TransactionError<E> {
    if is_refusal(&error) { TransactionError::Postgres(error) } else { TransactionError::Unknown(error) }
}
