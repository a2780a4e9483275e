//! The files of a store, and their permissions.

use crate::error::Fault;
use std::{
    fs::{DirBuilder, File, Metadata, OpenOptions, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// Only the owner has access, because write access allows taking, ending or forging any lease.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

/// The files of a store. All processes must use the same ones, so links and `..` in the path are resolved.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    pub(crate) db: PathBuf,
    /// The file that is written to after each change that other processes may be waiting for.
    pub(crate) wake: PathBuf,
    /// The directory with one locked file for each open session.
    pub(crate) sessions: PathBuf,
    /// The file with the boot id that all processes share.
    pub(crate) boot: PathBuf,
}

/// Identifies a file, to detect another one with the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileId {
    device: u64,
    inode: u64,
}

impl Files {
    /// Resolves `path`, and creates its directory if it is missing.
    pub(crate) fn resolve(path: &Path) -> Result<Self, Fault> {
        let Some(name) = path.file_name() else {
            return Err(Fault::config(format!("{} names a directory: name a file in it", path.display())));
        };
        let parent = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        DirBuilder::new().recursive(true).mode(DIR_MODE).create(parent).map_err(Fault::file(parent))?;
        let db = parent.canonicalize().map_err(Fault::file(parent))?.join(name);
        // The file itself may be a link.
        let db = match db.canonicalize() {
            Ok(target) => target,
            Err(missing) if missing.kind() == io::ErrorKind::NotFound => db,
            Err(cause) => return Err(Fault::file(db)(cause)),
        };
        let [wake, sessions, boot] = ["-wake", "-sessions", "-boot"].map(|suffix| sibling_path(&db, suffix));
        Ok(Self { db, wake, sessions, boot })
    }

    /// The write-ahead log of SQLite, and its index.
    pub(crate) fn log(&self) -> [PathBuf; 2] {
        ["-wal", "-shm"].map(|suffix| sibling_path(&self.db, suffix))
    }

    /// The metadata of the database file. This never opens the file, because closing any descriptor of it
    /// would silently release SQLite's locks in this process.
    pub(crate) fn metadata(&self) -> Result<Option<Metadata>, Fault> {
        match std::fs::metadata(&self.db) {
            Ok(found) => Ok(Some(found)),
            Err(missing) if missing.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(Fault::file(&self.db)(cause)),
        }
    }

    /// The permissions of the database. An operator may have widened them on purpose, so the files beside it
    /// get the same.
    fn mode(&self) -> u32 {
        self.metadata().ok().flatten().map_or(FILE_MODE, |found| found.mode() & 0o666)
    }

    /// Opens a file beside the database for writing, and creates it if it is missing.
    pub(crate) fn open_beside(&self, path: &Path) -> Result<File, Fault> {
        let mode = self.mode();
        let mut options = OpenOptions::new();
        options.read(true).write(true).mode(mode);
        let opened = match options.create_new(true).open(path) {
            // The process's umask may have removed permissions that the database has on purpose.
            Ok(fresh) => {
                self.inherit_owner(path);
                fresh.set_permissions(Permissions::from_mode(mode)).map(|()| fresh)
            }
            Err(there) if there.kind() == io::ErrorKind::AlreadyExists => {
                // If it was removed meanwhile, it is created again, with the umask's permissions.
                options.create_new(false).create(true).open(path).inspect(|old| apply_mode(old, mode))
            }
            Err(cause) => Err(cause),
        };
        opened.map_err(Fault::file(path))
    }

    /// Creates a directory beside the database, unless it exists.
    pub(crate) fn make_dir(&self, path: &Path) -> Result<(), Fault> {
        let mode = self.mode();
        // Users who may read files may also enter their directory.
        let mode = mode | ((mode & 0o444) >> 2);
        match DirBuilder::new().mode(mode).create(path) {
            Ok(()) => {
                self.inherit_owner(path);
                std::fs::set_permissions(path, Permissions::from_mode(mode)).map_err(Fault::file(path))
            }
            Err(there) if there.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            Err(cause) => Err(Fault::file(path)(cause)),
        }
    }

    /// Creates the database file, empty and accessible only to its owner.
    pub(crate) fn make_db(&self) -> Result<(), Fault> {
        let made = OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(&self.db);
        made.map_err(Fault::file(&self.db))?;
        self.inherit_owner(&self.db);
        Ok(())
    }

    /// If root creates a file, it gets the owner of the store, or else of its directory. Otherwise an
    /// administrator who only looks at a store could lock out the service.
    fn inherit_owner(&self, path: &Path) {
        let store = std::fs::metadata(&self.db).ok().filter(|_| path != self.db);
        let owner = store.or_else(|| std::fs::metadata(self.db.parent()?).ok());
        if let Some(owner) = owner.filter(|owner| owner.uid() != 0 && rustix::process::geteuid().is_root()) {
            // If this is not permitted, the owner stays the same.
            drop(std::os::unix::fs::lchown(path, Some(owner.uid()), Some(owner.gid())));
        }
    }
}

/// Applies the database's permissions, which the operator may have changed since this file was created.
fn apply_mode(file: &File, mode: u32) {
    let differs = file.metadata().is_ok_and(|found| found.mode() & 0o777 != mode);
    if differs {
        // Only the owner of a file can change its permissions.
        drop(file.set_permissions(Permissions::from_mode(mode)));
    }
}

pub(crate) fn sibling_path(db: &Path, suffix: &str) -> PathBuf {
    let mut name = db.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

impl FileId {
    /// The file that has this name now.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let found = std::fs::metadata(path).ok()?;
        Some(Self { device: found.dev(), inode: found.ino() })
    }
}
