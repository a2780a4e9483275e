//! Runs the user's work in a transaction, and detects whether that transaction ended meanwhile.
//!
//! The work may send `COMMIT; BEGIN`, and after some errors SQLite itself rolls back. A savepoint detects
//! both cases, because it ends with its transaction.

use rusqlite::{Connection, Error, ErrorCode, Transaction};

/// The error message for [`Outcome::Ended`].
pub(super) const ENDED_MESSAGE: &str =
    "the transaction ended during the work, by a COMMIT or ROLLBACK of the work or by an error of SQLite";

/// The state in which the work has left its transaction, with the work's result.
pub(super) enum Outcome<T> {
    /// The transaction is still open, and can be committed or rolled back.
    Open(T),
    /// The transaction ended during the work, so it is unknown what was written.
    Ended(T),
}

/// Runs `work` within a savepoint. Fails only if the savepoint cannot be set, and `work` has not run then.
pub(super) fn run<T>(
    tx: &Transaction<'_>,
    work: impl FnOnce(&Transaction<'_>) -> T,
) -> Result<Outcome<T>, Error> {
    set_savepoint(tx)?;
    let work_result = work(tx);
    Ok(if release_savepoint(tx) { Outcome::Open(work_result) } else { Outcome::Ended(work_result) })
}

pub(super) fn set_savepoint(tx: &Connection) -> Result<(), Error> {
    tx.prepare_cached("SAVEPOINT leasehold_transaction")?.execute([]).map(drop)
}

/// Returns whether the transaction that has set the savepoint is still open.
pub(super) fn release_savepoint(tx: &Connection) -> bool {
    // SQLite reports a missing savepoint as the generic `SQLITE_ERROR`, which rusqlite calls `Unknown`. Other
    // errors, such as a statement still in progress, leave the transaction open, and are left to the commit.
    let release_result =
        tx.prepare_cached("RELEASE leasehold_transaction").and_then(|mut release| release.execute([]));
    let is_savepoint_gone =
        release_result.is_err_and(|error| error.sqlite_error_code() == Some(ErrorCode::Unknown));
    !is_savepoint_gone && !tx.is_autocommit()
}

/// Returns whether a commit that failed may have reached the file.
pub(super) fn is_unknown(commit_error: &Error) -> bool {
    matches!(commit_error.sqlite_error_code(), Some(ErrorCode::SystemIoFailure) | None)
}
