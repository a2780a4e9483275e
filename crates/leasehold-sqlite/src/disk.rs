//! Finds the cause of an I/O error.

use crate::platform;
use leasehold_core::StoreErrorKind;
use std::path::Path;

/// A disk with less free space than this counts as full: its last pages may be reserved for root, or may not
/// suffice for SQLite's next step.
const MIN_FREE_BYTES: u64 = 64 * 1024;
/// The database itself, its write-ahead log, and the index of that log.
const FILES_PER_DATABASE: usize = 3;

/// Works out why `db` could not be opened, read or written by inspecting its filesystem and permissions.
/// SQLite uses the same error codes for most causes.
pub(crate) fn diagnose_io_error(db: &Path) -> StoreErrorKind {
    let directory = db.parent().unwrap_or(db);
    match platform::disk(directory) {
        Some(disk) if disk.read_only => return StoreErrorKind::ReadOnly,
        Some(disk) if disk.free < MIN_FREE_BYTES => return StoreErrorKind::Full,
        _ => {}
    }
    if platform::is_access_denied(db, directory) {
        StoreErrorKind::Denied
    } else if db.exists() {
        StoreErrorKind::Other
    } else {
        StoreErrorKind::Unreachable
    }
}

/// Tests whether this process is out of file descriptors, by opening a pipe for each file of a database.
/// Returns the error if so.
pub(crate) fn descriptor_limit_error() -> Option<std::io::Error> {
    let pipes: Result<Vec<_>, _> = (0..FILES_PER_DATABASE).map(|_| std::io::pipe()).collect();
    pipes.err()
}
