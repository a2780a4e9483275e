//! Acquiring the lock: at once if it is free, otherwise in the server's queue, with a timeout.

use super::{LockError, TransactionLock};
use crate::{key::Key, work::LIMIT_SILENCE};
use std::{convert::Infallible, time::Duration};
use tokio_postgres::{SimpleQueryMessage, Transaction, error::SqlState};

// The hidden methods are for the sqlx adapter of `leasehold-fence`, which must take the same locks.
impl TransactionLock {
    #[doc(hidden)]
    #[must_use]
    pub const fn key(&self) -> &Key {
        &self.key
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn is_read_committed(&self) -> bool {
        self.is_read_committed
    }

    /// Returns the statement that tries the lock once. It does not overtake waiting sessions. It also limits how
    /// long a vanished host keeps the transaction.
    ///
    /// The first column says whether the lock was granted, and is null if it was not tried. The second then has
    /// the isolation level if that is too high, and is null on a standby.
    #[doc(hidden)]
    #[must_use]
    pub fn try_sql(&self) -> String {
        const LEVEL: &str = "pg_catalog.current_setting('transaction_isolation')";
        // PostgreSQL treats READ UNCOMMITTED as READ COMMITTED.
        let is_too_high = format!("{LEVEL} OPERATOR(pg_catalog.=) ANY ('{{repeatable read,serializable}}')");
        let call = self.lock_call();
        format!(
            "SELECT CASE WHEN NOT (pg_catalog.pg_is_in_recovery() OR {is_too_high}) THEN pg_try_{call} END, \
             CASE WHEN {is_too_high} THEN {LEVEL} END, {LIMIT_SILENCE}"
        )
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
        // A simple query returns all values as text.
        match (column(&messages, 0), column(&messages, 1)) {
            (Some("t"), _) => return Ok(()),
            (Some(_), _) => {}
            (None, Some(level)) => {
                return Err(LockError::Snapshot { key: self.key.clone(), level: level.to_owned() });
            }
            (None, None) => return Err(LockError::Standby { key: self.key.clone() }),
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

/// Returns a value of the only row, or `None` if it is null.
fn column(messages: &[SimpleQueryMessage], index: usize) -> Option<&str> {
    messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(index),
        _ => None,
    })
}
