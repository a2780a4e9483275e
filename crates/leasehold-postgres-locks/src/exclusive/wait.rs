//! Acquiring the lock: at once if it is free, otherwise in the server's queue, with a timeout.

use super::{LockError, TransactionLock};
use crate::{key::Key, work::LIMIT_SILENCE};
use std::{convert::Infallible, time::Duration};
use tokio_postgres::{Error, Row, SimpleQueryMessage, Transaction, error::SqlState, types::FromSqlOwned};

// The hidden methods are for the sqlx adapter of `leasehold-fence`, which must take the same locks.
impl TransactionLock {
    #[doc(hidden)]
    #[must_use]
    pub const fn key(&self) -> &Key {
        &self.key
    }

    /// Returns the statement that tries the lock once. It does not overtake waiting sessions. Its first column
    /// says whether the lock was granted, and is null on a standby, where nothing is locked. It also limits how long
    /// a vanished host keeps the transaction.
    #[doc(hidden)]
    #[must_use]
    pub fn try_sql(&self) -> String {
        let call = self.lock_call();
        format!("SELECT CASE WHEN NOT pg_catalog.pg_is_in_recovery() THEN pg_try_{call} END, {LIMIT_SILENCE}")
    }

    /// Returns the statements that wait for the lock, and their timeout, or `None` if the lock is only tried.
    /// The statements restore the session's own `lock_timeout` for the work. If the wait fails, the rollback
    /// restores it.
    #[doc(hidden)]
    #[must_use]
    pub fn wait_sql(&self) -> Option<(String, Duration)> {
        let wait = self.wait?;
        let call = self.lock_call();
        let sql = format!(
            "SELECT set_config('leasehold.lock_timeout', current_setting('lock_timeout'), true);
             SET LOCAL lock_timeout = {};
             SELECT pg_{call};
             SELECT set_config('lock_timeout', current_setting('leasehold.lock_timeout'), true)",
            wait.as_millis()
        );
        Some((sql, wait))
    }

    /// Returns the SQL call to the lock function, without the `pg_` or `pg_try_` prefix.
    fn lock_call(&self) -> String {
        format!("advisory_xact_lock{}({})", if self.shared { "_shared" } else { "" }, self.key.args())
    }

    /// Acquires the lock for `tx`. It tries once, and then waits if that is configured.
    pub(super) async fn acquire(&self, tx: &Transaction<'_>) -> Result<(), LockError<Infallible>> {
        // A simple query takes only one round trip.
        let messages = tx.simple_query(&self.try_sql()).await.map_err(LockError::Postgres)?;
        if messages.iter().any(is_granted) {
            return Ok(());
        }
        if messages.iter().any(is_from_standby) {
            return Err(LockError::Standby { key: self.key.clone() });
        }

        let Some((wait_sql, wait)) = self.wait_sql() else {
            return Err(LockError::Busy { key: self.key.clone(), waited: Duration::ZERO });
        };
        tx.batch_execute(&wait_sql).await.map_err(|error| match error.code() {
            Some(code) if *code == SqlState::LOCK_NOT_AVAILABLE => {
                LockError::Busy { key: self.key.clone(), waited: wait }
            }
            _ => LockError::Postgres(error),
        })
    }
}

/// Returns whether `message` is a row with the value `true`, which a simple query returns as the text `t`.
fn is_granted(message: &SimpleQueryMessage) -> bool {
    matches!(message, SimpleQueryMessage::Row(row) if row.get(0) == Some("t"))
}

/// Returns whether `message` is a row with the value null.
fn is_from_standby(message: &SimpleQueryMessage) -> bool {
    matches!(message, SimpleQueryMessage::Row(row) if row.get(0).is_none())
}

/// Returns the first column of the first row, or `None` if there are no rows.
pub(super) fn first_value<T: FromSqlOwned>(rows: &[Row]) -> Result<Option<T>, Error> {
    rows.first().map(|row| row.try_get(0)).transpose()
}
