//! Tells an outage, which an opened database waits out, from a mistake in its setup.

use super::refused::{self, Report, convert, refused_with};
use leasehold_core::{FencedError, internal::error::chain};
use leasehold_postgres_locks::said as describe_error;
use std::{io, time::Duration};
use tokio_postgres::error::SqlState;

/// How long to wait for a connection, or for the answer to a step that may be repeated.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// A probe gives up before its caller drops it, so that a silent connection is closed at once.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(8);

/// How long a probe waits before it takes the pool to be busy.
pub(crate) const BUSY_AFTER: Duration = Duration::from_secs(1);

/// How long the statement of a dropped call may run before its connection is closed. A session that waits for
/// a lock does not notice a closed socket, so closing it at once would use up the server's connections.
pub(crate) const MAX_STATEMENT_WAIT: Duration = Duration::from_secs(60);

/// The classes of SQLSTATE for connections, the session's state (as on a standby), conflicts, resources,
/// locks, operators, the system, and internal errors, which some poolers send when they have no server.
const TEMPORARY_CLASSES: [&str; 8] = ["08", "25", "40", "53", "55", "57", "58", "XX"];

/// The routines in which a standby refuses a serializable transaction: at its first query if that level is the
/// session's default, and at `SET TRANSACTION` otherwise.
const STANDBY_ROUTINES: [&str; 2] = ["GetSerializableTransactionSnapshot", "call_enum_check_hook"];

/// PgBouncer sends all its errors as protocol violations, so only these words show a mistake.
const POOLER_MISTAKES: [&str; 5] = [
    "authentication failed",
    "no such ",
    "does not exist",
    "login rejected",
    "unsupported startup parameter",
];

/// tokio-postgres shows the kind of an error only in its message.
const CLIENT_MISTAKES: [&str; 3] =
    ["invalid configuration", "invalid connection string", "authentication error"];

pub(crate) const LOGIN_ADVICE: &str =
    "; check the user, the password, the database and the options of the pool";

pub(crate) fn no_connection() -> FencedError {
    FencedError::unknown(
        "the pool gave no working connection in time: PostgreSQL cannot be reached, or the pool is busy",
    )
}

pub(crate) fn no_answer(limit: Duration) -> FencedError {
    FencedError::unknown(format!(
        "PostgreSQL has not answered for {limit:?}: check the network, and any synchronous standby"
    ))
}

/// Waits for the answer to a step that may be repeated.
pub(crate) async fn answer<T>(step: impl Future<Output = T>) -> Result<T, FencedError> {
    tokio::time::timeout(ANSWER_TIMEOUT, step).await.map_err(|_| no_answer(ANSWER_TIMEOUT))
}

/// Returns whether an error says that a change of the schema has outdated a prepared statement. The `routine` is
/// known only if the client's error was kept, and the message may be translated.
pub(crate) fn is_outdated(message: &str, routine: Option<&str>) -> bool {
    routine == Some("RevalidateCachedQuery") || message.contains("cached plan must not change result type")
}

/// Returns the SQLSTATE by which to classify an error of the server.
///
/// A standby refuses a serializable transaction as a missing feature. Only the routine tells that from a feature
/// that will always be missing, because the message may be translated.
pub(crate) fn effective_code(code: &str, routine: Option<&str>) -> SqlState {
    let code = SqlState::from_code(code);
    if code == SqlState::FEATURE_NOT_SUPPORTED && routine.is_some_and(|name| STANDBY_ROUTINES.contains(&name))
    {
        return SqlState::READ_ONLY_SQL_TRANSACTION;
    }
    code
}

/// Returns the [`effective_code`] of an error that came from the server.
pub(super) fn code(error: &tokio_postgres::Error) -> Option<SqlState> {
    error.as_db_error().map(|db| effective_code(db.code().code(), db.routine()))
}

/// Returns whether an error of the server or of a pooler may pass by itself.
pub(crate) fn is_temporary(code: &str, message: &str) -> bool {
    if code == SqlState::PROTOCOL_VIOLATION.code() {
        return !POOLER_MISTAKES.iter().any(|words| message.contains(words));
    }
    TEMPORARY_CLASSES.iter().any(|class| code.starts_with(class))
}

/// rustls reports a wrong certificate as invalid data.
pub(crate) fn is_temporary_io(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::InvalidData
}

/// Like [`is_temporary`], for any error of tokio-postgres.
pub(super) fn is_outage(error: &tokio_postgres::Error) -> bool {
    if let Some(db) = error.as_db_error() {
        return is_temporary(effective_code(db.code().code(), db.routine()).code(), db.message());
    }
    let message = error.to_string();
    !CLIENT_MISTAKES.iter().any(|kind| message.starts_with(kind))
        && chain(error).filter_map(|cause| cause.downcast_ref()).all(is_temporary_io)
}

/// Returns whether a step has failed only because of another transaction, so that its session is still good.
pub(crate) fn is_conflict(code: Option<&SqlState>) -> bool {
    code == Some(&SqlState::LOCK_NOT_AVAILABLE) || code == Some(&SqlState::T_R_SERIALIZATION_FAILURE)
}

/// Returns whether a step has failed because its session cannot write.
pub(crate) fn is_read_only(code: Option<&SqlState>) -> bool {
    // The second is the error of `CHECK_WRITABLE`.
    code == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) || code == Some(&SqlState::ACTIVE_SQL_TRANSACTION)
}

/// Returns the advice for a mistake whose meaning is clear only because none of the user's statements has run.
pub(crate) fn advice(code: Option<&SqlState>) -> Option<&'static str> {
    match *code? {
        SqlState::INVALID_AUTHORIZATION_SPECIFICATION
        | SqlState::INVALID_PASSWORD
        | SqlState::INVALID_CATALOG_NAME
        | SqlState::PROTOCOL_VIOLATION => Some(LOGIN_ADVICE),
        SqlState::UNDEFINED_TABLE => Some(refused::advice(Some(&SqlState::INVALID_SCHEMA_NAME))),
        _ => None,
    }
}

/// Returns the error for a step that has failed, but may succeed later. Where the server's `message` points
/// away from the cause, the cause comes first.
pub(crate) fn temporary_failure(code: Option<&SqlState>, message: &str) -> FencedError {
    let cause = if code == Some(&SqlState::LOCK_NOT_AVAILABLE) {
        "an earlier transaction has not ended; check any synchronous standby, and `pg_stat_activity`: "
    } else if is_read_only(code) {
        "the server is a standby, or the session is read-only: "
    } else {
        ""
    };
    FencedError::unknown(format!("{cause}{message}"))
}

/// Converts the error of a step that may be repeated. An outage becomes `Unknown`.
pub(super) fn step_failed(error: tokio_postgres::Error) -> FencedError {
    if is_outage(&error) {
        return temporary_failure(code(&error).as_ref(), &describe_error(&error));
    }
    match advice(error.code()) {
        Some(advice) => refused_with(error, advice),
        None => convert(error, Report::Nobody),
    }
}
