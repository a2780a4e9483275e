//! Converts errors, and decides whether the request may have been carried out.

mod relayed;

use leasehold_core::{StoreErrorKind, driver::DriverError, internal::error::chain};
use leasehold_net::{unreachable, untrusted};
use relayed::PermanentError;
use std::{error::Error, fmt::Write, time::Duration};
use tokio_postgres::error::{DbError, Severity, SqlState};

/// How long a single write waits for a row that another transaction has locked. It is also the minimum of the
/// `lock_timeout` that is sent with the login.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The SQLSTATE with which a read fails if row security may hide rows from it: see
/// [`unless_hidden`](crate::statements::unless_hidden).
pub(crate) const HIDDEN: SqlState = SqlState::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE;

// SQLSTATE classes, which are the first two characters of a code.
const CONNECTION_EXCEPTION: &str = "08";
const INSUFFICIENT_RESOURCES: &str = "53";
const OPERATOR_INTERVENTION: &str = "57";

/// Why a request failed.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The server or the client reported an error.
    Postgres(tokio_postgres::Error),
    /// No answer came within the time limit.
    Timeout(Duration),
    /// An error that this crate has already classified, such as a failed login.
    Driver(DriverError),
}

impl From<tokio_postgres::Error> for Fault {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Postgres(error)
    }
}

impl From<DriverError> for Fault {
    fn from(error: DriverError) -> Self {
        Self::Driver(error)
    }
}

impl From<StoreErrorKind> for Fault {
    fn from(kind: StoreErrorKind) -> Self {
        Self::Driver(kind.into())
    }
}

/// The outcome is known if the server has rolled back the statement. It is unknown after a timeout, a fatal
/// error or a lost connection, any of which may follow the commit.
impl From<Fault> for DriverError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Driver(error) => error,
            Fault::Timeout(waited) => Self::unknown(StoreErrorKind::TimedOut(waited))
                .because("for a slow server, use a longer ttl or response_timeout"),
            Fault::Postgres(error) => {
                let is_rolled_back = error.as_db_error().is_some_and(is_rollback);
                Self::unknown(classify(&error)).with_unknown(!is_rolled_back).because(describe_error(&error))
            }
        }
    }
}

/// Whether the server itself has rolled back the statement.
///
/// Two kinds of error prove no rollback: those of a pooler, which lack the untranslated severity field, and
/// those with which a server reports that it has lost its connection to another server.
fn is_rollback(error: &DbError) -> bool {
    error.parsed_severity() == Some(Severity::Error)
        && !error.code().code().starts_with(CONNECTION_EXCEPTION)
        && *error.code() != SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN
}

/// Returns the error for a commit that has stopped waiting for its synchronous standby.
pub(crate) fn unreplicated_error() -> DriverError {
    DriverError::unknown(StoreErrorKind::Other).because(
        "the wait for a synchronous standby was cancelled, so a failover may lose the change; check pg_stat_replication",
    )
}

/// Returns the error for a login whose session accepts no writes.
pub(crate) fn read_only_error() -> DriverError {
    DriverError::refused(StoreErrorKind::ReadOnly).because(STANDBY_ADVICE)
}

impl Fault {
    fn db_error(&self) -> Option<&DbError> {
        match self {
            Self::Postgres(error) => error.as_db_error(),
            Self::Timeout(_) | Self::Driver(_) => None,
        }
    }

    pub(crate) fn code(&self) -> Option<&SqlState> {
        self.db_error().map(DbError::code)
    }

    /// Whether the server rolled back the request only because of a conflict with another transaction.
    pub(crate) fn is_conflict(&self) -> bool {
        [SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED]
            .iter()
            .any(|code| self.code() == Some(code))
    }

    /// Whether the server of this connection is gone, silent, or no longer accepts writes.
    pub(crate) fn ends_connection(&self) -> bool {
        match self {
            Self::Driver(_) => false,
            Self::Timeout(_) => true,
            Self::Postgres(error) => !error.as_db_error().is_some_and(is_rollback) || self.is_read_only(),
        }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        match self {
            Self::Postgres(error) => classify(error) == StoreErrorKind::ReadOnly,
            Self::Driver(error) => *error.kind() == StoreErrorKind::ReadOnly,
            Self::Timeout(_) => false,
        }
    }

    /// Whether a login may have failed only because of the settings that were sent with it. PgBouncer and
    /// Supavisor then answer `08P01`, Amazon RDS Proxy `0A000`, and Neon forwards PgBouncer's message.
    pub(crate) fn may_refuse_settings(&self) -> bool {
        self.db_error().is_some_and(|db| {
            let codes = [SqlState::PROTOCOL_VIOLATION, SqlState::FEATURE_NOT_SUPPORTED];
            db.message().contains(relayed::NO_SETTINGS)
                || (codes.contains(db.code()) && relayed::permanent_error(db).is_none())
        })
    }
}

/// Formats an error of the client or server as one line, with advice if there is any. The server's `DETAIL`
/// field is left out, because it may contain stored data.
pub(crate) fn describe_error(error: &tokio_postgres::Error) -> String {
    if error.code() == Some(&HIDDEN) {
        return "row security could hide leases from this role; give the role a policy with USING (true) on \
                the store's tables, and no restrictive one"
            .to_owned();
    }
    if let Some(error) = error.as_db_error() {
        let mut message = format!("{}: {} ({})", error.severity(), error.message(), error.code().code());
        if let Some(advice) = advice(effective_code(error)) {
            let _ = write!(message, "; {advice}");
        }
        return message;
    }
    let message = describe_client_error(error);
    if message.contains("password missing") { PASSWORD_ADVICE.to_owned() } else { unreachable(message) }
}

const PASSWORD_ADVICE: &str = "the server requires a password; put it in the address, in PGPASSWORD, or in a \
                               line of ~/.pgpass for this host, port, database and user";
const STANDBY_ADVICE: &str = "it is a standby, or default_transaction_read_only is on: use the address of \
                              the primary, or list all hosts";

fn describe_client_error(error: &tokio_postgres::Error) -> String {
    let mut message = error.to_string();
    for text in chain(error).skip(1).map(ToString::to_string) {
        // Some errors already include their cause.
        if !message.ends_with(&text) {
            let _ = write!(message, ": {text}");
        }
    }
    message
}

fn advice(code: &SqlState) -> Option<&'static str> {
    Some(match *code {
        SqlState::TOO_MANY_CONNECTIONS => {
            "raise max_connections, or the limit of the role or the database; or lower connections= in the address, or \
             use a pooler"
        }
        SqlState::INVALID_PASSWORD => {
            "check the user and the password, which comes from the address or its password_file, else from \
             the service file, PGPASSWORD or ~/.pgpass"
        }
        SqlState::INVALID_AUTHORIZATION_SPECIFICATION => {
            "check the user, its LOGIN privilege, and pg_hba.conf, which may require sslmode=require"
        }
        SqlState::INSUFFICIENT_PRIVILEGE => {
            "the user needs the privileges that `leasehold doctor --print-sql --role USER --store URL` prints; \
             to migrate, it must own the schema, or be allowed to create it"
        }
        SqlState::DEPENDENT_OBJECTS_STILL_EXIST => {
            "a view or function of yours uses the old layout: drop it, and migrate again"
        }
        SqlState::ADMIN_SHUTDOWN => "the server is shut down, or an operator ended the connection",
        SqlState::CANNOT_CONNECT_NOW => "the server is starting up or recovering",
        SqlState::READ_ONLY_SQL_TRANSACTION => STANDBY_ADVICE,
        _ => return None,
    })
}

/// Returns the SQLSTATE that describes an error, which may differ from the one that was sent.
fn effective_code(error: &DbError) -> &SqlState {
    match relayed::permanent_error(error) {
        Some(PermanentError::Equivalent(code)) => code,
        // The store's reads fail with this code on a server that accepts no writes.
        _ if *error.code() == SqlState::ACTIVE_SQL_TRANSACTION => &SqlState::READ_ONLY_SQL_TRANSACTION,
        // A standby refuses each query at `SERIALIZABLE`, which may be the default behind a pooler. The code
        // alone has other meanings, and the message may be translated.
        _ if *error.code() == SqlState::FEATURE_NOT_SUPPORTED
            && error.routine() == Some("GetSerializableTransactionSnapshot") =>
        {
            &SqlState::READ_ONLY_SQL_TRANSACTION
        }
        _ => error.code(),
    }
}

fn classify(error: &tokio_postgres::Error) -> StoreErrorKind {
    error.as_db_error().map_or_else(|| classify_client_error(error), classify_db_error)
}

fn classify_db_error(error: &DbError) -> StoreErrorKind {
    match relayed::permanent_error(error) {
        Some(PermanentError::Denied) => return StoreErrorKind::Denied,
        Some(PermanentError::Stopped(why)) => return StoreErrorKind::NotWriting((*why).into()),
        Some(PermanentError::Config(why)) => return StoreErrorKind::Config((*why).into()),
        Some(PermanentError::Equivalent(_)) | None => {}
    }

    match *effective_code(error) {
        HIDDEN
        | SqlState::INSUFFICIENT_PRIVILEGE
        | SqlState::INVALID_PASSWORD
        | SqlState::INVALID_AUTHORIZATION_SPECIFICATION => return StoreErrorKind::Denied,
        SqlState::READ_ONLY_SQL_TRANSACTION => return StoreErrorKind::ReadOnly,
        SqlState::DISK_FULL | SqlState::OUT_OF_MEMORY => return StoreErrorKind::Full,
        SqlState::LOCK_NOT_AVAILABLE => return StoreErrorKind::Locked(LOCK_TIMEOUT),
        SqlState::INVALID_CATALOG_NAME => {
            return StoreErrorKind::Config(
                "the database does not exist: create it, or use another one".into(),
            );
        }
        // The schema existed when the store was opened. Restoring or repairing the database brings it back.
        SqlState::INVALID_SCHEMA_NAME | SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_COLUMN => {
            return not_laid_out();
        }
        SqlState::DATA_CORRUPTED | SqlState::INDEX_CORRUPTED => {
            return StoreErrorKind::Corrupt {
                key: "the database".into(),
                problem: "the server reports that its files are damaged".into(),
            };
        }
        _ => {}
    }

    // The remaining errors are judged by their SQLSTATE class, or by whether a pooler sent them.
    match error.code().code().get(..2) {
        Some(CONNECTION_EXCEPTION | INSUFFICIENT_RESOURCES) => StoreErrorKind::Unreachable,
        _ if relayed::is_relayed(error) => StoreErrorKind::Unreachable,
        Some(OPERATOR_INTERVENTION) if *error.code() != SqlState::QUERY_CANCELED => {
            StoreErrorKind::Unreachable
        }
        _ => StoreErrorKind::Other,
    }
}

/// The three ways to create or mend a schema.
pub(crate) const MIGRATE: &str = "run `leasehold doctor --migrate --store URL`, add `migrate=true` to the address, or \
                                  let an administrator run the SQL that `leasehold doctor --print-sql` prints";

/// Returns the error for a schema that is missing or incomplete.
pub(crate) fn not_laid_out() -> StoreErrorKind {
    StoreErrorKind::NotLaidOut(
        format!("the store's schema does not exist in this database: {MIGRATE}").into(),
    )
}

/// Classifies an error without an SQLSTATE. `tokio_postgres` keeps its error kinds private, so this has to
/// match on the message.
fn classify_client_error(error: &tokio_postgres::Error) -> StoreErrorKind {
    let message = describe_client_error(error);
    let is_io = error.is_closed() || error.source().is_some_and(|cause| cause.is::<std::io::Error>());
    if let Some(kind) = untrusted(&message) {
        return kind;
    }
    if is_io
        || message.starts_with("error connecting")
        || message.starts_with("error communicating")
        || message.contains("TLS")
    {
        return StoreErrorKind::Unreachable;
    }
    if message.contains("password") || message.contains("authentication") {
        return StoreErrorKind::Denied;
    }
    StoreErrorKind::Other
}
