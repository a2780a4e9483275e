//! Classifies the errors that come from poolers and proxies.
//!
//! PgBouncer gives nearly all errors the code `08P01`. Supavisor and Neon's proxy use `XX000`, also for those
//! that they pass on from the server. So only the text tells them apart. The table lists the permanent
//! errors. All others are transient: no free connection, a server that restarts or wakes up, a rate limit.

use super::is_rollback;
use tokio_postgres::error::{DbError, SqlState};

/// A text that PgBouncer includes whenever it refuses a setting in the login.
pub(super) const NO_SETTINGS: &str = "startup parameter";

/// An error that retrying does not resolve.
pub(super) enum PermanentError {
    /// The error is equivalent to this SQLSTATE of the server.
    Equivalent(SqlState),
    /// Access is denied, and the pooler's own message says why.
    Denied,
    /// The provider has stopped the database, for the given reason.
    Stopped(&'static str),
    /// The store's address is misconfigured, for the given reason.
    Config(&'static str),
}

const WRONG_PASSWORD: PermanentError = PermanentError::Equivalent(SqlState::INVALID_PASSWORD);
const LOGIN_REJECTED: PermanentError =
    PermanentError::Equivalent(SqlState::INVALID_AUTHORIZATION_SPECIFICATION);
const NO_SUCH_DATABASE: PermanentError = PermanentError::Equivalent(SqlState::INVALID_CATALOG_NAME);
const DISABLED: PermanentError = PermanentError::Stopped("its provider has disabled it");

/// Fragments of messages, and their meaning. The first row whose fragments all occur in the lower-cased
/// message applies.
static PERMANENT_ERRORS: &[(&[&str], PermanentError)] = &[
    // Messages of PostgreSQL that a pooler passes on.
    (&["authentication failed"], WRONG_PASSWORD),
    (&["database \"", "\" does not exist"], NO_SUCH_DATABASE),
    (&["role \"", "\" does not exist"], LOGIN_REJECTED),
    (&["is not permitted to log in"], LOGIN_REJECTED),
    (&["pg_hba.conf"], LOGIN_REJECTED),
    (&["permission denied for database"], PermanentError::Denied),
    // PgBouncer.
    (&["no such database"], NO_SUCH_DATABASE),
    (&["no such user"], LOGIN_REJECTED),
    (&["login rejected"], LOGIN_REJECTED),
    (&["ssl required"], LOGIN_REJECTED),
    (&["wrong password type"], PermanentError::Denied),
    (
        &[NO_SETTINGS],
        PermanentError::Config("this pooler refuses a setting of the login: remove options= and PGOPTIONS"),
    ),
    (
        &["statement pooling mode"],
        PermanentError::Config(
            "this pooler allows no transactions, which a migration needs: run it on the server itself",
        ),
    ),
    // Supavisor. A paused project also yields "tenant not found", so that message is `Denied` rather than
    // `Config`.
    (&["tenant", "user", "not found"], PermanentError::Denied),
    (&["user not found"], LOGIN_REJECTED),
    (&["allow_list"], PermanentError::Denied),
    (&["ssl connection is required"], LOGIN_REJECTED),
    (&["tenant is banned"], DISABLED),
    (
        &["no tenant identifier"],
        PermanentError::Config("this pooler needs the tenant in the user's name: write USER.TENANT"),
    ),
    (
        &["invalid format for user"],
        PermanentError::Config("this pooler does not accept the name of the user or the database"),
    ),
    // Neon.
    (&["exceeded", "quota"], PermanentError::Stopped("a quota of its provider is used up")),
    (&["endpoint is disabled"], DISABLED),
    (&["endpoint has been disabled"], DISABLED),
    (&["endpoint", "be found"], PermanentError::Denied),
    (&["is not allowed to connect"], PermanentError::Denied),
    (&["blocked network"], PermanentError::Denied),
    (&["connection is insecure"], LOGIN_REJECTED),
    (
        &["endpoint id is not specified"],
        PermanentError::Config("the proxy cannot tell which endpoint is meant"),
    ),
];

/// Whether the error appears to come from a pooler or proxy: it has one of their catch-all codes, and is not
/// a rollback by the server.
pub(super) fn is_relayed(error: &DbError) -> bool {
    [SqlState::PROTOCOL_VIOLATION, SqlState::INTERNAL_ERROR].contains(error.code()) && !is_rollback(error)
}

/// Looks up an error of a pooler or proxy. Returns `None` if it is transient, or comes from the server
/// itself.
pub(super) fn permanent_error(error: &DbError) -> Option<&'static PermanentError> {
    if !is_relayed(error) {
        return None;
    }
    let message = error.message().to_lowercase();
    PERMANENT_ERRORS
        .iter()
        .find(|(fragments, _)| fragments.iter().all(|fragment| message.contains(fragment)))
        .map(|(_, permanent)| permanent)
}
