//! The errors of work under a lock.

use crate::{commit::CommitError, error_text::said, key::Key};
use std::{convert::Infallible, time::Duration};

/// The error of a transaction that runs under an advisory lock.
///
/// The *work* is the closure that runs in the transaction, and `E` is its error type.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LockError<E> {
    /// Another session held the lock for the entire wait. The work was not started.
    #[error(
        "{key} is locked by another session{}; the work was not started: try again later, or wait longer",
        describe_wait(*waited)
    )]
    Busy {
        /// The lock.
        key: Key,
        /// How long this call has waited; zero if the lock was only tried.
        waited: Duration,
    },
    /// The work failed. Everything that it wrote was rolled back.
    #[error("{0}")]
    Work(E),
    /// The work returned `Ok`, but ignored the error of a failed statement. Everything was rolled back.
    #[error(
        "a statement of the work failed, but its error was ignored; everything was rolled back: \
         return the error from the work, or use a savepoint before the statement"
    )]
    Aborted,
    /// The server refused to commit, for example because of a deferred constraint or a serialization failure.
    /// Everything was rolled back.
    #[error(
        "the work finished, but its commit was refused ({cause}); everything was rolled back",
        cause = said(.0)
    )]
    NotCommitted(tokio_postgres::Error),
    /// The connection was lost during the commit. It is unknown whether the work was committed: check before
    /// you repeat it.
    #[error(
        "the connection was lost during the commit ({cause}); it is unknown whether the work was committed: \
         check before you repeat it",
        cause = said(.0)
    )]
    Unknown(tokio_postgres::Error),
    /// The transaction is above `READ COMMITTED`, so its snapshot would be older than the lock. Nothing was
    /// locked, and the work was not started.
    #[error(
        "{key} was not locked: a transaction with isolation level {level} would not see what earlier holders \
         have committed; if all writers of the data take this lock, use \
         `TransactionLock::exclusive(key).read_committed()`, or begin your own transaction at READ COMMITTED"
    )]
    Snapshot {
        /// The lock.
        key: Key,
        /// The transaction's isolation level, as the server names it.
        level: String,
    },
    /// The server or the connection failed before the work was started. Nothing was written.
    #[error("the lock could not be taken ({cause}); the work was not started", cause = said(.0))]
    Postgres(tokio_postgres::Error),
    /// The work itself sent `COMMIT` or `ROLLBACK`. Its later statements ran outside of the transaction.
    #[error("{}", CommitError::Ended)]
    Ended,
    /// The server is a standby, whose locks have no effect on the primary. Nothing was locked.
    #[error(
        "{key} was not locked: the server is a read-only standby, and the primary does not see its locks; \
         the work was not started: use the address of the primary"
    )]
    Standby {
        /// The lock.
        key: Key,
    },
}

impl<E> LockError<E> {
    /// Returns whether the work may have written something. `false` means that nothing was written.
    ///
    /// The exception is work that sends `COMMIT` itself and then loses its connection: that commit cannot be
    /// noticed.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_) | Self::Ended)
    }
}

/// Returns the clause about the wait in the message of [`LockError::Busy`]; empty if there was no wait.
fn describe_wait(waited: Duration) -> String {
    if waited.is_zero() { String::new() } else { format!(" and was not free within {waited:?}") }
}

impl LockError<Infallible> {
    /// Converts an error from before the work was started to the error type of that work.
    pub(super) fn widen<E>(self) -> LockError<E> {
        match self {
            Self::Work(never) => match never {},
            Self::Busy { key, waited } => LockError::Busy { key, waited },
            Self::Aborted => LockError::Aborted,
            Self::Ended => LockError::Ended,
            Self::NotCommitted(error) => LockError::NotCommitted(error),
            Self::Unknown(error) => LockError::Unknown(error),
            Self::Snapshot { key, level } => LockError::Snapshot { key, level },
            Self::Postgres(error) => LockError::Postgres(error),
            Self::Standby { key } => LockError::Standby { key },
        }
    }
}

impl<E> From<CommitError> for LockError<E> {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Aborted => Self::Aborted,
            CommitError::Ended => Self::Ended,
            CommitError::Refused(error) => Self::NotCommitted(error),
            CommitError::Unknown(error) => Self::Unknown(error),
        }
    }
}
