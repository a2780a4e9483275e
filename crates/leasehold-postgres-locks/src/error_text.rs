//! Formats PostgreSQL errors for use in messages.

use leasehold_core::internal::error::chain;

/// Formats an error as what the server said: its message and SQLSTATE. Any other error is formatted as its
/// chain of causes.
///
/// Prefer this to `Display`, which prints only `db error` for a server error.
#[must_use]
pub fn said(error: &tokio_postgres::Error) -> String {
    if let Some(db) = error.as_db_error() {
        return format!("{} (SQLSTATE {})", db.message(), db.code().code());
    }
    chain(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
