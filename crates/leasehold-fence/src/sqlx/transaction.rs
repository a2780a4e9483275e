//! A transaction that may be dropped at any point, and whose commit reports its outcome.

use super::error::{TransactionError, code};
use leasehold_postgres_locks::ends_session;
use sqlx::{
    Connection, Executor, PgPool, PgTransaction, Postgres, SqlSafeStr, pool::PoolConnection,
    postgres::PgArguments, query::Query,
};
use tokio_postgres::error::SqlState;

pub(super) const READ_COMMITTED: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

/// It stays unnamed, because a pooler may give the next transaction another session.
pub(super) fn statement(sql: impl SqlSafeStr) -> Query<'static, Postgres, PgArguments> {
    sqlx::query(sql).persistent(false)
}

/// A connection that is closed unless it is given back. sqlx does not roll back a `BEGIN` whose future was dropped, so the pool's next
/// user would write in a transaction that nobody commits.
pub(super) struct Lent {
    pub(super) connection: PoolConnection<Postgres>,
    is_clean: bool,
}

impl Lent {
    pub(super) async fn from(pool: &PgPool) -> sqlx::Result<Self> {
        Ok(Self { connection: pool.acquire().await?, is_clean: false })
    }

    pub(super) async fn begin(&mut self, begin: &'static str) -> sqlx::Result<PgTransaction<'_>> {
        self.connection.begin_with(begin).await
    }

    pub(super) fn give_back(mut self) {
        self.is_clean = true;
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if !self.is_clean {
            self.connection.close_on_drop();
        }
    }
}

/// Commits what has succeeded, and rolls back what has not.
pub(super) async fn finish<T, E>(
    mut tx: PgTransaction<'_>,
    worked: Result<T, TransactionError<E>>,
) -> Result<T, TransactionError<E>> {
    if worked.is_err() {
        let _ = tx.rollback().await;
        return worked;
    }
    // After a failed statement, this fails too, while a COMMIT would roll back in silence.
    if let Err(error) = tx.execute("SELECT").await {
        return Err(match code(&error) {
            Some(SqlState::IN_FAILED_SQL_TRANSACTION) => TransactionError::Aborted,
            _ => TransactionError::Postgres(error),
        });
    }
    tx.commit().await.map_err(|error| match code(&error) {
        Some(code) if !ends_session(code.code()) => TransactionError::Postgres(error),
        _ => TransactionError::Unknown(error),
    })?;
    worked
}
