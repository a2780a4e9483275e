//! The errors of the store: internal faults, and their conversion for callers.

use crate::{disk, platform};
use leasehold_core::{StoreErrorKind, driver::DriverError};
use rusqlite::{Error as SqliteError, ErrorCode, ffi};
use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

/// An internal error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// SQLite failed. The transaction was rolled back.
    #[error(transparent)]
    Sqlite(#[from] SqliteError),
    /// A commit failed. It may still take effect, because its pages may have reached the write-ahead log.
    #[error(transparent)]
    Commit(SqliteError),
    /// An operating system call failed, usually on one of the store's files or directories.
    #[error("{}: {cause}", path.display())]
    File {
        /// The path, or a description of a resource that has none.
        path: PathBuf,
        /// The reason.
        cause: io::Error,
    },
    /// One entry cannot be read. The others are not affected.
    #[error(transparent)]
    Entry(StoreErrorKind),
    /// An error that its kind describes in full.
    #[error(transparent)]
    Known(#[from] StoreErrorKind),
}

impl Fault {
    /// Returns a function for `map_err` that attaches `path` to an I/O error.
    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |cause| Self::File { path, cause }
    }

    /// A configuration that cannot work.
    pub(crate) fn config(problem: impl Into<String>) -> Self {
        Self::Known(StoreErrorKind::Config(problem.into().into()))
    }

    /// Returns whether a single change may have failed the transaction, so that retrying the changes
    /// separately could help. A locked file does not qualify, because every retry would wait for the lock
    /// again.
    pub(crate) fn may_be_caused_by_one_change(&self) -> bool {
        match self {
            Self::Sqlite(error) => !matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseBusy)),
            Self::Entry(_) => true,
            Self::Commit(_) | Self::File { .. } | Self::Known(_) => false,
        }
    }

    /// Converts the fault into the public error, inspecting `db` for the cause where needed. `busy_timeout`
    /// is reported if the database was locked.
    pub(crate) fn into_error(self, db: &Path, busy_timeout: Duration) -> DriverError {
        let kind = match &self {
            Self::Known(kind) | Self::Entry(kind) => return kind.clone().into(),
            Self::File { cause, .. } => classify_io_error(cause),
            Self::Sqlite(error) | Self::Commit(error) => classify_sqlite_error(error, db, busy_timeout),
        };
        // SQLite does not say why it cannot open a file. If descriptors have run out, report that as the
        // cause.
        if let Self::Sqlite(error) = &self
            && error.sqlite_error_code() == Some(ErrorCode::CannotOpen)
            && let Some(cause) = disk::descriptor_limit_error()
        {
            return DriverError::refused(kind).because(cause);
        }
        // A failed commit may have reached the log, so the caller cannot assume that nothing was changed.
        let is_outcome_unknown = matches!(self, Self::Commit(_));
        let ownership = if kind == StoreErrorKind::Denied { platform::describe_owners(db) } else { None };
        let error = DriverError::refused(kind).with_unknown(is_outcome_unknown);
        match ownership {
            Some(ownership) => error.because(FaultWithOwnership { fault: self, ownership }),
            None => error.because(self),
        }
    }
}

/// A fault with a description of who owns the file, so that the user can fix the permissions.
#[derive(Debug, thiserror::Error)]
#[error("{fault}; {ownership}")]
struct FaultWithOwnership {
    fault: Fault,
    ownership: String,
}

/// Moves the fault of a single entry into the inner result, so that the rest of a batch is still answered.
/// Any other fault stays in the outer result, and fails the whole request.
pub(crate) fn isolate_entry_fault<T>(answer: Result<T, Fault>) -> Result<Result<T, DriverError>, Fault> {
    match answer {
        Ok(answer) => Ok(Ok(answer)),
        Err(Fault::Entry(kind)) => Ok(Err(kind.into())),
        Err(fault) => Err(fault),
    }
}

/// Classifies an error of the operating system.
fn classify_io_error(cause: &io::Error) -> StoreErrorKind {
    match cause.kind() {
        io::ErrorKind::PermissionDenied => StoreErrorKind::Denied,
        io::ErrorKind::ReadOnlyFilesystem => StoreErrorKind::ReadOnly,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            StoreErrorKind::Full
        }
        io::ErrorKind::NotFound => StoreErrorKind::Unreachable,
        // Creating the directory fails with `AlreadyExists` if a file is in its place.
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => StoreErrorKind::Config(
            "a part of the store's path is a file, not a directory: use another path".into(),
        ),
        _ => StoreErrorKind::Other,
    }
}

/// Classifies an error of SQLite.
fn classify_sqlite_error(error: &SqliteError, db: &Path, busy_timeout: Duration) -> StoreErrorKind {
    let corrupt = |problem: &str| StoreErrorKind::Corrupt {
        key: db.display().to_string().into(),
        problem: problem.into(),
    };
    let (failure, message) = match error {
        // The statements are constant, so a missing table or column was removed from the file.
        SqliteError::SqlInputError { msg, .. } => return corrupt(msg),
        SqliteError::SqliteFailure(failure, message) => (failure, message),
        _ => return StoreErrorKind::Other,
    };
    #[allow(
        clippy::useless_conversion,
        reason = "in later versions of rusqlite it is a number that is never zero"
    )]
    let extended_code = i32::from(failure.extended_code);
    match (failure.code, message) {
        // The generic code is treated like `SqlInputError`: the schema does not fit the statement.
        (_, Some(message)) if extended_code == ffi::SQLITE_ERROR => corrupt(message),
        (ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked, _) => StoreErrorKind::Locked(busy_timeout),
        // The file is writable, but not its directory, in which SQLite must create the log.
        (ErrorCode::ReadOnly, _) if extended_code == ffi::SQLITE_READONLY_DIRECTORY => StoreErrorKind::Denied,
        (ErrorCode::ReadOnly, _) => StoreErrorKind::ReadOnly,
        (ErrorCode::PermissionDenied, _) => StoreErrorKind::Denied,
        (ErrorCode::DiskFull, _) => StoreErrorKind::Full,
        (ErrorCode::NotADatabase, _) => StoreErrorKind::Foreign { found: "not a SQLite database".into() },
        (ErrorCode::DatabaseCorrupt, _) => corrupt("SQLite reports that the file is malformed"),
        // SQLite uses the same codes for most disk errors, so inspect the filesystem to find the cause.
        (ErrorCode::CannotOpen | ErrorCode::SystemIoFailure, _) => disk::diagnose_io_error(db),
        _ => StoreErrorKind::Other,
    }
}
