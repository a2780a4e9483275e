//! Files, permissions, disks and the boot id on Unix.
//!
//! The signatures are shared with Windows, so some return an `Option` or `Result` that Unix does not need.

mod filesystem;

use super::{Disk, DiskKind, FileId, SessionState};
use filesystem::disk_kind;
use leasehold_core::StoreErrorKind;
use notify::event::ModifyKind;
use percent_encoding::percent_decode_str;
use rusqlite::{Connection, FileControl};
use rustix::fs::{Access, Mode, OFlags, StatVfsMountFlags};
use std::{
    ffi::OsString,
    fs::{DirBuilder, File, Metadata, OpenOptions, Permissions, TryLockError},
    io,
    os::unix::{
        ffi::OsStringExt,
        fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    time::Duration,
};

pub(crate) use std::fs::canonicalize;

/// Whether a crash can be detected at once. It can, because the kernel releases the lock that the process
/// held on its *session* file.
pub(crate) const HAS_CRASH_WITNESS: bool = true;
/// How soon a waiter learns of a change. An event and a read take 1 ms; the rest allows for a busy host.
pub(crate) const WAKE_UP: Duration = Duration::from_millis(5);

/// Only the owner has access, because write access allows taking, ending or forging any lease.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

/// Linux generates a random id at each boot. macOS and FreeBSD report one through `sysctl`.
pub(crate) fn boot_id() -> Option<String> {
    if cfg!(any(target_os = "linux", target_os = "android")) {
        std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
    } else {
        ["kern.bootsessionuuid", "kern.boot_id"].into_iter().find_map(sysctl)
    }
}

fn sysctl(name: &str) -> Option<String> {
    let output = std::process::Command::new("sysctl").args(["-n", name]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Splits what follows `sqlite:` into the path and the query.
pub(crate) fn split_query(address: &str) -> (&str, &str) {
    address.split_once('?').unwrap_or((address, ""))
}

/// Percent-decodes the path of an address.
pub(crate) fn decode_path(path: &str) -> Result<PathBuf, StoreErrorKind> {
    Ok(OsString::from_vec(percent_decode_str(path).collect()).into())
}

/// Whether `path`, or else its nearest folder that exists, is on a network filesystem.
pub(crate) fn is_refused_share(path: &Path) -> bool {
    let Ok(path) = std::path::absolute(path) else { return false };
    let existing = path.ancestors().find(|part| part.exists());
    existing.is_some_and(|part| matches!(disk_kind(part), DiskKind::Remote(_)))
}

/// Creates `directory` and its missing ancestors, accessible only to their owner.
pub(crate) fn make_parents(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(directory)
}

/// The permissions of the database. An operator may have widened them on purpose, so the files beside it
/// get the same.
fn database_mode(db: &Path) -> u32 {
    std::fs::metadata(db).map_or(FILE_MODE, |metadata| metadata.mode() & 0o666)
}

/// Opens a file beside the database for reading and writing, and creates it if it is missing. Where
/// permitted, gives it the database's permissions and, if it is new, the database's owner.
pub(crate) fn open_beside(db: &Path, path: &Path) -> io::Result<File> {
    let mode = database_mode(db);
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(mode);
    match options.create_new(true).open(path) {
        Ok(file) => {
            inherit_owner(db, path);
            // Restore any permission bits that the umask has cleared.
            file.set_permissions(Permissions::from_mode(mode))?;
            Ok(file)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            // `create` covers a file that was removed since the first attempt.
            options.create_new(false).create(true).open(path).inspect(|existing| apply_mode(existing, mode))
        }
        Err(cause) => Err(cause),
    }
}

/// Creates a directory beside the database, unless it exists. Its permissions and owner follow the
/// database's.
pub(crate) fn make_dir(db: &Path, path: &Path) -> io::Result<()> {
    let mode = database_mode(db);
    // Users who may read files may also enter their directory: copy each read bit to its execute bit.
    let mode = mode | ((mode & 0o444) >> 2);
    match DirBuilder::new().mode(mode).create(path) {
        Ok(()) => {
            inherit_owner(db, path);
            std::fs::set_permissions(path, Permissions::from_mode(mode))
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(cause) => Err(cause),
    }
}

/// Creates the database file, empty and accessible only to its owner.
pub(crate) fn make_db(db: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(db)?;
    inherit_owner(db, db);
    Ok(())
}

/// When running as root, gives the new file at `path` the same owner as the database, or as its directory if
/// there is no database yet. Otherwise an administrator who merely inspects a store could leave root-owned
/// files that lock out the service.
fn inherit_owner(db: &Path, path: &Path) {
    let db_metadata = if path == db { None } else { std::fs::metadata(db).ok() };
    let Some(owner) = db_metadata.or_else(|| std::fs::metadata(db.parent()?).ok()) else { return };
    if owner.uid() != 0 && rustix::process::geteuid().is_root() {
        // Best effort: if this is not permitted, root remains the owner and can still use the file.
        drop(std::os::unix::fs::lchown(path, Some(owner.uid()), Some(owner.gid())));
    }
}

/// Applies the database's permissions, which the operator may have changed since this file was created.
fn apply_mode(file: &File, mode: u32) {
    let differs = file.metadata().is_ok_and(|metadata| metadata.mode() & 0o777 != mode);
    if differs {
        // The error is ignored, because the file may belong to another user, who alone can change its mode.
        drop(file.set_permissions(Permissions::from_mode(mode)));
    }
}

pub(crate) fn mode(metadata: &Metadata) -> Option<u32> {
    Some(metadata.mode())
}

/// Identifies the file that has this name now.
pub(crate) fn file_id(path: &Path) -> Option<FileId> {
    let metadata = std::fs::metadata(path).ok()?;
    Some(FileId { device: metadata.dev(), inode: metadata.ino() })
}

/// Whether the file of this connection was removed or renamed.
pub(crate) fn has_moved(conn: &Connection) -> bool {
    let mut moved: std::ffi::c_int = 0;
    conn.file_control(Some("main"), FileControl::HasMoved(&mut moved)).is_ok() && moved != 0
}

pub(crate) fn unlock(file: &File) -> io::Result<()> {
    file.unlock()
}

pub(crate) fn inode(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.ino())
}

pub(crate) fn link_count(path: &Path) -> Option<u64> {
    Some(std::fs::metadata(path).ok()?.nlink())
}

/// Whether an open file still has a name, that is, has not been deleted.
pub(crate) fn is_linked(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() > 0)
}

/// Causes a file event, which wakes subscriptions. Returns the file, which may stay open for the next write.
pub(crate) fn write_wake_file(file: File) -> io::Result<Option<File>> {
    file.write_all_at(b"!", 0)?;
    Ok(Some(file))
}

/// Whether a file event reports a change of contents.
pub(crate) fn is_write(kind: ModifyKind) -> bool {
    matches!(kind, ModifyKind::Data(_))
}

/// Probes the lock of a session file. Returns `Unknown` if its inode is not `inode`, as for a copy.
pub(crate) fn probe_session(path: &Path, inode: u64) -> io::Result<SessionState> {
    // Neither block nor follow links, so that opening an unexpected file cannot hang.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let is_genuine = |metadata: &Metadata| metadata.is_file() && metadata.ino() == inode;
    if !is_genuine(&file.metadata()?) {
        return Ok(SessionState::Unknown);
    }
    match file.try_lock_shared() {
        // The file is checked again under the lock, because a store that is dropped removes the file first.
        Ok(()) if file.metadata()?.nlink() > 0 && is_genuine(&std::fs::symlink_metadata(path)?) => {
            Ok(SessionState::Ended)
        }
        Ok(()) => Ok(SessionState::Unknown),
        Err(TryLockError::WouldBlock) => Ok(SessionState::Alive),
        Err(TryLockError::Error(cause)) => Err(cause),
    }
}

/// The filesystem of `path`, if the system reports it.
pub(crate) fn disk(path: &Path) -> Option<Disk> {
    let stat = rustix::fs::statvfs(path).ok()?;
    Some(Disk {
        kind: disk_kind(path),
        free: stat.f_bavail.saturating_mul(stat.f_frsize),
        read_only: stat.f_flag.contains(StatVfsMountFlags::RDONLY),
    })
}

/// The owner of the file or directory that denies access, and the user of this process.
pub(crate) fn describe_owners(db: &Path) -> Option<String> {
    let read_write = Access::READ_OK | Access::WRITE_OK;
    // A file inside an inaccessible directory cannot be seen, so the directories are checked too.
    for path in db.ancestors() {
        if !is_denied(path, read_write) {
            continue;
        }
        let Ok(metadata) = std::fs::metadata(path) else { continue };
        let mode = metadata.mode() & 0o7777;
        let current_user = rustix::process::geteuid().as_raw();
        return Some(format!(
            "{} belongs to user {} (mode {mode:04o}), but this process runs as user {current_user}",
            path.display(),
            metadata.uid()
        ));
    }
    None
}

/// Whether this process lacks permission to read `db`, or to create files in `directory`.
pub(crate) fn is_access_denied(db: &Path, directory: &Path) -> bool {
    is_denied(db, Access::READ_OK) || is_denied(directory, Access::WRITE_OK | Access::EXEC_OK)
}

fn is_denied(path: &Path, access: Access) -> bool {
    rustix::fs::access(path, access) == Err(rustix::io::Errno::ACCESS)
}

#[test]
fn a_new_file_on_a_local_disk_is_not_refused() {
    assert!(!is_refused_share(&tempfile::tempdir().unwrap().path().join("new/leases.db")));
}
