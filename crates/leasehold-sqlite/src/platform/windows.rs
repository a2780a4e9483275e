//! Files, disks and the boot id on Windows.
//!
//! New files inherit the access control list of their directory. A lock belongs to one handle, so opening the
//! database a second time does not disturb SQLite's locks, as it would on Unix.
//!
//! The signatures are shared with Unix, so some parameters are unused here.

use super::{Disk, DiskKind, FileId, SessionState};
use leasehold_core::{StoreErrorKind, driver::address::refuse};
use notify::event::ModifyKind;
use percent_encoding::percent_decode_str;
use std::{
    fs::{self, File, Metadata},
    io::{self, Write},
    path::{self, Component, Path, PathBuf, Prefix},
    time::Duration,
};
use winapi_util::{Handle, file::information};
use winsafe::{FILETIME, HKEY, co};

// The standard library returns `\\?\C:\…`, which SQLite may take for a network path.
pub(crate) use dunce::canonicalize;

/// Whether a crash can be detected at once by a released file lock. It cannot, because Windows does not
/// report that a file was closed, and may release the locks of an ended process late.
pub(crate) const HAS_CRASH_WITNESS: bool = false;
/// How soon a waiter learns of a change. Windows may delay a file event, so this is the mean wait for a poll.
pub(crate) const WAKE_UP: Duration = Duration::from_millis(50);

/// Returns the last-write time of the registry key `HARDWARE\DESCRIPTION`, since Windows has no documented
/// boot id. The kernel recreates this key at each boot, and any user can read its timestamp. Adjusting the
/// wall clock later does not change the timestamp.
pub(crate) fn boot_id() -> Option<String> {
    let name = Some(r"HARDWARE\DESCRIPTION");
    let key = HKEY::LOCAL_MACHINE.RegOpenKeyEx(name, co::REG_OPTION::default(), co::KEY::QUERY_VALUE).ok()?;
    let mut written = FILETIME::default();
    key.RegQueryInfoKey(None, None, None, None, None, None, None, None, Some(&mut written)).ok()?;
    Some(format!("{:08x}{:08x}", written.dwHighDateTime, written.dwLowDateTime))
}

/// Splits what follows `sqlite:` into the path and the query. The `?` in `\\?\C:\data` belongs to the path.
pub(crate) fn split_query(address: &str) -> (&str, &str) {
    let rest = address.strip_prefix(r"\\?\").unwrap_or(address);
    match rest.split_once('?') {
        Some((_, query)) => (&address[..address.len() - query.len() - 1], query),
        None => (address, ""),
    }
}

/// Rejects common mistakes that would silently open the wrong file and leave processes with separate leases.
fn check_spelling(path: &str) -> Result<(), StoreErrorKind> {
    let is_variable = |part: &str| part.len() > 2 && part.starts_with('%') && part.ends_with('%');
    if path.split(['\\', '/']).any(is_variable) {
        return refuse("the path contains a variable that no shell has expanded: write its value");
    }
    if path.split_once(';').is_some_and(|(_, rest)| rest.contains('=')) {
        return refuse(
            "the path ends with options of a connection string: remove them, or write %3B if the ; is meant",
        );
    }
    if path.ends_with(['\\', '/']) {
        return refuse("the path names a directory: name a file in it");
    }
    match path.as_bytes() {
        [drive, b':', next, ..] if drive.is_ascii_alphabetic() && !matches!(next, b'\\' | b'/' | b'%') => {
            refuse("the drive is not followed by a backslash, which a shell may have removed: write C:/PATH")
        }
        [b'/', drive, b'/', ..] if drive.is_ascii_alphabetic() => {
            refuse("Windows does not read /c/PATH as a drive: write C:/PATH")
        }
        _ => Ok(()),
    }
}

/// Percent-decodes the path of an address. In `sqlite:///C:/data`, the path begins at the drive.
pub(crate) fn decode_path(path: &str) -> Result<PathBuf, StoreErrorKind> {
    // A path that is copied from Explorer's properties contains these invisible Unicode directional marks.
    let path = path.trim_matches(['\u{202a}', '\u{202c}']);
    check_spelling(path)?;
    let Ok(path) = String::from_utf8(percent_decode_str(path).collect()) else {
        return refuse("the path is not UTF-8 after its % escapes are decoded: write %25 if a % is meant");
    };
    match path.as_bytes() {
        [b'/', drive, b':', ..] if drive.is_ascii_alphabetic() => Ok(path[1..].into()),
        _ => Ok(path.into()),
    }
}

/// Whether the path is on a network share, also through a link. The file need not exist.
pub(crate) fn is_refused_share(path: &Path) -> bool {
    let Ok(path) = path::absolute(path) else { return false };
    // The name is checked first, because resolving it would wait for the server.
    if has_remote_prefix(&path) {
        return true;
    }
    let target = path.ancestors().find_map(|part| fs::canonicalize(part).ok());
    target.is_some_and(|target| has_remote_prefix(&target))
}

/// Whether the path is a UNC path, or begins with a mapped network drive.
fn has_remote_prefix(path: &Path) -> bool {
    let Some(Component::Prefix(prefix)) = path.components().next() else { return false };
    match prefix.kind() {
        Prefix::UNC(..) | Prefix::VerbatimUNC(..) => true,
        Prefix::Disk(letter) | Prefix::VerbatimDisk(letter) => {
            winsafe::GetDriveType(Some(&format!(r"{}:\", char::from(letter)))) == co::DRIVE::REMOTE
        }
        Prefix::Verbatim(_) | Prefix::DeviceNS(_) => false,
    }
}

pub(crate) fn make_parents(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)
}

/// Opens a file beside the database for reading and writing, and creates it if it is missing.
pub(crate) fn open_beside(_db: &Path, path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

pub(crate) fn make_dir(_db: &Path, path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(crate) fn make_db(db: &Path) -> io::Result<()> {
    File::create_new(db).map(drop)
}

/// Windows has no permission bits.
pub(crate) fn mode(_: &Metadata) -> Option<u32> {
    None
}

/// Identifies the file that has this name now.
pub(crate) fn file_id(path: &Path) -> Option<FileId> {
    let found = Handle::from_path_any(path).and_then(information).ok()?;
    Some(FileId { device: found.volume_serial_number(), inode: found.file_index() })
}

/// Always `false`, because Windows does not allow removing or renaming a file that SQLite has open.
pub(crate) fn has_moved(_: &rusqlite::Connection) -> bool {
    false
}

/// Unlocks a file. The standard library unlocks twice, and ignores the error that Windows gives to the second
/// call. Wine gives `ERROR_LOCK_VIOLATION` instead, so that is ignored here.
pub(crate) fn unlock(file: &File) -> io::Result<()> {
    const ERROR_LOCK_VIOLATION: i32 = 33;
    match file.unlock() {
        Err(error) if error.raw_os_error() == Some(ERROR_LOCK_VIOLATION) => Ok(()),
        result => result,
    }
}

/// Returns the file index, which is the equivalent of an inode number.
pub(crate) fn inode(file: &File) -> io::Result<u64> {
    Ok(information(file)?.file_index())
}

pub(crate) fn link_count(path: &Path) -> Option<u64> {
    Some(Handle::from_path_any(path).and_then(information).ok()?.number_of_links())
}

/// Whether an open file still has a name, that is, has not been deleted.
pub(crate) fn is_linked(file: &File) -> bool {
    information(file).is_ok_and(|found| found.number_of_links() > 0)
}

/// Causes a file event, which wakes subscriptions. Closes the file and returns `None`, because Windows may
/// not report a write while the file is open.
pub(crate) fn write_wake_file(mut file: File) -> io::Result<Option<File>> {
    file.write_all(b"!")?;
    Ok(None)
}

/// Whether a file event may be a write. Windows does not say what has changed, and reports `Any`.
pub(crate) fn is_write(kind: ModifyKind) -> bool {
    kind == ModifyKind::Any
}

/// Always `Unknown`. Session files, whose locks reveal crashes on Unix, are never created on Windows. Any
/// that exists was therefore copied from another system, and proves nothing.
pub(crate) fn probe_session(_: &Path, _inode: u64) -> io::Result<SessionState> {
    Ok(SessionState::Unknown)
}

/// The filesystem of `path`, if the system reports it.
pub(crate) fn disk(path: &Path) -> Option<Disk> {
    let volume = winsafe::GetVolumePathName(path.to_str()?).ok()?;
    let mut free = 0;
    winsafe::GetDiskFreeSpaceEx(Some(&volume), Some(&mut free), None, None).ok()?;
    let mut flags = co::FILE_VOL::default();
    winsafe::GetVolumeInformation(Some(&volume), None, None, None, Some(&mut flags), None).ok()?;
    let kind = match winsafe::GetDriveType(Some(&volume)) {
        co::DRIVE::RAMDISK => DiskKind::Memory,
        co::DRIVE::REMOTE => DiskKind::Remote("a network share"),
        _ => DiskKind::Ordinary,
    };
    Some(Disk { kind, free, read_only: flags.has(co::FILE_VOL::READ_ONLY_VOLUME) })
}

/// Returns a hint to run `icacls`, because on Windows access depends on the ACL rather than on the file's
/// owner.
pub(crate) fn describe_owners(db: &Path) -> Option<String> {
    Some(format!("`icacls \"{}\"` shows who has access", db.parent()?.display()))
}

/// Whether this process lacks permission to read `db`.
pub(crate) fn is_access_denied(db: &Path, _directory: &Path) -> bool {
    File::open(db).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}
