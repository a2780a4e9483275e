//! The errors of transactions through sqlx.
//!
//! A *slot* is one time at which a schedule is due. Its *mark* is a row that records that its effect is
//! committed.

use crate::postgres::{
    outage,
    refused::{Report, advice, parse_fence_refusal, retire_advice},
};
use leasehold_core::{FencedError, internal::error::chain};
use leasehold_postgres_locks::{CommitError, Key, LockError, leaves_in_doubt};
use sqlx::postgres::{PgDatabaseError, PgSeverity};
use std::{convert::Infallible, error::Error, time::Duration};
use tokio_postgres::error::SqlState;

/// The error of an exactly-once or locked transaction.
///
/// [`Self::is_unknown`] tells whether anything may have been written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError<E> {
    /// The work failed. Everything that it wrote was rolled back.
    #[error("{0}")]
    Work(E),
    /// Another session held the lock for the entire wait. The work was not started.
    #[error(
        "{key} is locked by another session (waited {waited:?}); the work was not started: try again later, \
         or wait longer"
    )]
    Busy {
        /// The lock.
        key: Key,
        /// How long this call has waited; zero if the lock was only tried.
        waited: Duration,
    },
    /// The work returned `Ok`, but ignored the error of a statement.
    #[error("{}", CommitError::Aborted)]
    Aborted,
    /// The work itself sent `COMMIT` or `ROLLBACK`. Its later statements ran without the fencing token, the
    /// mark or the lock.
    #[error("{}", CommitError::Ended)]
    Ended,
    /// The table of the slots' marks is missing, or this role may not use it.
    #[error(
        "the slot cannot be marked ({}); nothing was written: call `Database::install`, and grant this role \
         the privileges that `leasehold doctor --print-sql --role NAME --store URL` prints",
        describe_error(.0)
    )]
    NoMarks(sqlx::Error),
    /// The server refused the transaction or its commit, or cannot be reached.
    #[error("the transaction failed ({}); nothing was written", describe_error(.0))]
    Postgres(sqlx::Error),
    /// The connection was lost during the commit. The transaction may have been committed or rolled back, or
    /// the commit may still be in progress.
    #[error(
        "the connection was lost during the commit ({}); it is unknown whether the transaction was committed",
        describe_error(.0)
    )]
    Unknown(sqlx::Error),
    /// This run timed out waiting for another run of the same slot. It wrote nothing.
    #[error(
        "the slot is still being run by {by}; nothing was written: run it again later, or end that \
         transaction"
    )]
    #[non_exhaustive]
    SlotBusy {
        /// The session of the other run: its process, user, application and state.
        by: String,
    },
    /// The slot has no mark, and is older than marks are kept, so it may have taken effect already. Nothing was
    /// written.
    #[error("{}", crate::keep::TOO_OLD)]
    TooOld,
    /// The session's isolation level is above `READ COMMITTED`, so the snapshot would be older than the lock.
    /// The work was not started.
    #[error("{}", LockError::<Infallible>::Snapshot { key: key.clone(), level: level.clone() })]
    #[non_exhaustive]
    Snapshot {
        /// The lock.
        key: Key,
        /// The isolation level, as the server names it.
        level: String,
    },
}

impl<E> TransactionError<E> {
    /// Returns whether the work may have written something, which is the case for `Unknown` and `Ended`.
    ///
    /// After other errors, nothing was written, with one exception: if the work sends `COMMIT` itself and
    /// then loses its connection, that commit cannot be noticed.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_) | Self::Ended)
    }
}

impl TransactionError<FencedError> {
    /// Flattens the error of a fenced transaction, preserving whether its outcome is unknown.
    pub(super) fn into_fenced(self, report: Report<'_>) -> FencedError {
        match self {
            Self::Work(error) => error,
            Self::Postgres(error) => convert(error, report),
            Self::Unknown(_) | Self::Ended => FencedError::unknown(self),
            _ => FencedError::failed(self),
        }
    }
}

/// Wraps an error as [`FencedError::Failed`], with `advice` appended to its message.
pub(super) fn refused_with(error: sqlx::Error, advice: &str) -> FencedError {
    FencedError::explained(describe_error(&error) + advice, error)
}

/// Returns the SQLSTATE of a [`FencedError::Failed`] that came from the server, such as `40001` for a
/// transaction that can be repeated.
#[must_use]
pub fn sql_state(error: &FencedError) -> Option<&str> {
    let cause = chain(error).find_map(|cause| cause.downcast_ref::<sqlx::Error>())?;
    server_error(cause).map(PgDatabaseError::code)
}

/// Converts the error of a statement in your own transaction, like
/// [`postgres::refused`](crate::postgres::refused()). Do not pass it the error of a commit, which may have
/// succeeded.
pub fn refused(error: impl Into<Box<dyn Error + Send + Sync>>) -> FencedError {
    convert(error, Report::Log)
}

/// Like [`refused`], but reports a stale token as `report` says.
pub(super) fn convert(error: impl Into<Box<dyn Error + Send + Sync>>, report: Report<'_>) -> FencedError {
    match error.into().downcast::<sqlx::Error>() {
        Ok(error) => {
            let refusal =
                server_error(&error).and_then(|db| parse_fence_refusal(db.code(), db.detail()?, report));
            let suffix = advice(code(&error).as_ref());
            refusal.unwrap_or_else(|| refused_with(*error, suffix))
        }
        Err(other) => crate::postgres::refused::convert(other, report),
    }
}

/// Converts the error of a step of an opened database that may be repeated. An outage becomes `Unknown`.
pub(super) fn step_failed(cause: sqlx::Error) -> FencedError {
    let is_temporary = match &cause {
        sqlx::Error::PoolTimedOut => return outage::no_connection(),
        sqlx::Error::Io(error) => outage::is_temporary_io(error),
        sqlx::Error::Protocol(_) => true,
        _ => server_error(&cause)
            .zip(code(&cause))
            .is_some_and(|(db, state)| outage::is_temporary(state.code(), db.message())),
    };
    if is_temporary {
        return outage::temporary_failure(code(&cause).as_ref(), &describe_error(&cause));
    }
    match outage::advice(code(&cause).as_ref()) {
        Some(advice) => refused_with(cause, advice),
        None => convert(cause, Report::Nobody),
    }
}

/// Converts the error of [`Database::retire`](super::Database::retire), which needs a privilege of its own.
pub(super) fn retire_refused(cause: sqlx::Error) -> FencedError {
    let advice = retire_advice(code(&cause).as_ref());
    refused_with(cause, advice)
}

/// Returns the [effective](outage::effective_code) SQLSTATE of an error that came from the server.
pub(super) fn code(error: &sqlx::Error) -> Option<SqlState> {
    server_error(error).map(|db| outage::effective_code(db.code(), db.routine()))
}

/// Whether the server has certainly rejected a statement, like [`leasehold_postgres_locks::is_refusal`].
///
/// An error from a pooler proves nothing about the statement. Only the server names the routine that failed,
/// so errors without one do not count.
pub(super) fn is_refusal(error: &sqlx::Error) -> bool {
    server_error(error).is_some_and(|db| {
        db.severity() == PgSeverity::Error && db.routine().is_some() && !leaves_in_doubt(db.code())
    })
}

/// Applies [`outage::is_outdated`] to an error of the user's code, and to its causes.
pub(super) fn is_outdated(error: &(dyn Error + 'static)) -> bool {
    chain(error).any(|cause| {
        let routine = cause.downcast_ref().and_then(server_error).and_then(PgDatabaseError::routine);
        outage::is_outdated(&cause.to_string(), routine)
    })
}

fn server_error(error: &sqlx::Error) -> Option<&PgDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}

pub(super) fn describe_error(error: &sqlx::Error) -> String {
    server_error(error)
        .map_or_else(|| error.to_string(), |db| format!("{} (SQLSTATE {})", db.message(), db.code()))
}
