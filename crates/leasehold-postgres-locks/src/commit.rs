//! A commit that reports its outcome.

use tokio_postgres::{Error, Transaction, error::SqlState};

/// Why a transaction is not known to be committed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// A statement had failed, and its error was ignored. Everything was rolled back.
    #[error(
        "a statement failed, but its error was ignored; everything was rolled back: return the error, or use a \
         savepoint before the statement"
    )]
    Aborted,
    /// The server refused: a deferred constraint, a serialization failure. Everything was rolled back.
    #[error("the commit was refused ({said}); everything was rolled back", said = crate::said(.0))]
    Refused(Error),
    /// The connection was lost during the commit. The transaction was committed, may still be, or was rolled back.
    #[error("the connection was lost during the commit ({said}); it is unknown whether the transaction was committed", said = crate::said(.0))]
    Unknown(Error),
    /// The work itself sent `COMMIT` or `ROLLBACK`. Its later statements ran outside of the transaction.
    #[error(
        "the work ended the transaction itself, so it is unknown what was written; return an error to roll back"
    )]
    Ended,
}

/// Commits, unless a statement of the transaction has failed.
///
/// PostgreSQL answers a `COMMIT` after a failed statement with a rollback, which drivers report as success. This function returns
/// an error instead. Do not pass it a nested transaction (a savepoint), because it would commit the outer one.
///
/// # Errors
/// [`CommitError`] says what is known of the outcome.
pub async fn commit(tx: Transaction<'_>) -> Result<(), CommitError> {
    // The savepoint fails after a failed statement and outside of a transaction, while a COMMIT alone would not.
    let Err(error) = tx.batch_execute("SAVEPOINT leasehold; COMMIT").await else {
        // Dropping `tx` would send a ROLLBACK, and the server would log a warning that there is no transaction. Forgetting it leaks
        // nothing: it only borrows the client, and owns a name only if it is nested.
        std::mem::forget(tx);
        return Ok(());
    };
    Err(match error.code() {
        Some(code) if *code == SqlState::IN_FAILED_SQL_TRANSACTION => CommitError::Aborted,
        Some(code) if *code == SqlState::NO_ACTIVE_SQL_TRANSACTION => CommitError::Ended,
        Some(code) if !ends_session(code.code()) => CommitError::Refused(error),
        _ => CommitError::Unknown(error),
    })
}

/// Whether an SQLSTATE ends the session. Such an error may come before or after a commit.
#[doc(hidden)]
#[must_use]
pub fn ends_session(code: &str) -> bool {
    code.starts_with("57P") || code.starts_with("08")
}
