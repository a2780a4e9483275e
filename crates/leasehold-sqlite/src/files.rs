//! Locates and creates the database file and the auxiliary files beside it.

use crate::{error::Fault, platform};
use leasehold_core::{StoreErrorKind, driver::address::refuse};
use std::{
    fs::{File, Metadata},
    io,
    path::{Path, PathBuf},
};

/// The files of a store. All processes must use the same ones, so links and `..` in the path are resolved.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    /// The SQLite database.
    pub(crate) db: PathBuf,
    /// The file that is written to after each change that other processes may be waiting for.
    pub(crate) wake: PathBuf,
    /// The directory of sessions: files that processes keep locked, so that others can detect their crash.
    pub(crate) sessions: PathBuf,
    /// The file with the boot id that all processes share.
    pub(crate) boot: PathBuf,
}

impl Files {
    /// Resolves `path`, and creates its directory if it is missing. Refuses a path without a file name, or on
    /// a Windows network share.
    pub(crate) fn resolve(path: &Path) -> Result<Self, Fault> {
        let Some(name) = path.file_name() else {
            return Err(Fault::config(format!("{} names a directory: name a file in it", path.display())));
        };
        let parent = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        check_local(path)?;
        platform::make_parents(parent).map_err(Fault::file(parent))?;
        let db = platform::canonicalize(parent).map_err(Fault::file(parent))?.join(name);
        // The file itself may be a link.
        let db = match platform::canonicalize(&db) {
            Ok(target) => target,
            Err(error) if error.kind() == io::ErrorKind::NotFound => db,
            Err(cause) => return Err(Fault::file(db)(cause)),
        };
        let [wake, sessions, boot] = ["-wake", "-sessions", "-boot"].map(|suffix| sibling_path(&db, suffix));
        Ok(Self { db, wake, sessions, boot })
    }

    /// The write-ahead log of SQLite, and its index.
    pub(crate) fn wal_files(&self) -> [PathBuf; 2] {
        ["-wal", "-shm"].map(|suffix| sibling_path(&self.db, suffix))
    }

    /// The metadata of the database file, or `None` if it is missing. This never opens the file, because
    /// closing any descriptor of it would silently release SQLite's locks in this process.
    pub(crate) fn metadata(&self) -> Result<Option<Metadata>, Fault> {
        match std::fs::metadata(&self.db) {
            Ok(metadata) => Ok(Some(metadata)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(Fault::file(&self.db)(cause)),
        }
    }

    /// Opens a file beside the database for writing, and creates it if it is missing.
    pub(crate) fn open_beside(&self, path: &Path) -> Result<File, Fault> {
        platform::open_beside(&self.db, path).map_err(Fault::file(path))
    }

    /// Creates a directory beside the database, unless it exists.
    pub(crate) fn make_dir(&self, path: &Path) -> Result<(), Fault> {
        platform::make_dir(&self.db, path).map_err(Fault::file(path))
    }

    /// Creates the empty database file.
    pub(crate) fn make_db(&self) -> Result<(), Fault> {
        platform::make_db(&self.db).map_err(Fault::file(&self.db))
    }
}

/// Appends `suffix` to the file name of the database, as SQLite does for its own files.
pub(crate) fn sibling_path(db: &Path, suffix: &str) -> PathBuf {
    let mut name = db.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Returns the inode of a file (its file index on Windows), or `None` if the file cannot be inspected. Used
/// by `leasehold-entity`.
#[must_use]
pub fn inode(path: &Path) -> Option<u64> {
    platform::file_id(path).map(|id| id.inode)
}

/// Resolves the links and short names in the path of an existing database, for `leasehold-entity`. SQLite
/// does not do that on Windows, and two names of one file would have two write-ahead logs. Returns `path`
/// unchanged if it cannot be resolved.
#[must_use]
pub fn real_path(path: &Path) -> PathBuf {
    platform::canonicalize(path).unwrap_or_else(|_| path.to_owned())
}

/// Rejects a path on a network filesystem, on Linux, macOS, FreeBSD and Windows. Also used by `leasehold-entity`.
///
/// # Errors
/// Returns [`StoreErrorKind::Config`] for such a path.
pub fn check_local(path: &Path) -> Result<(), StoreErrorKind> {
    if platform::is_refused_share(path) {
        return refuse(format!(
            "{} is on a network share, where two hosts could hold one lease at once: put the file on a local \
             disk, or use a store with a server",
            path.display()
        ));
    }
    Ok(())
}
