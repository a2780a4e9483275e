//! The filesystem of a store: its kind, and its free space.

use leasehold_core::StoreErrorKind;
use rustix::fs::{Access, StatVfsMountFlags};
use std::{os::unix::fs::MetadataExt, path::Path};

/// What the operating system reports about a filesystem.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Disk {
    pub(crate) kind: DiskKind,
    /// The bytes that an ordinary user may still write.
    pub(crate) free: u64,
    pub(crate) read_only: bool,
}

/// The kinds of filesystems that matter to leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(
    not(any(target_os = "linux", target_os = "android")),
    expect(dead_code, reason = "only Linux is asked for the kind")
)]
pub(crate) enum DiskKind {
    /// No known problems.
    Ordinary,
    /// Loses its content at shutdown.
    Memory,
    /// A container's own layer, which no other container sees.
    Layer,
    /// A filesystem behind a network or another kernel, with its name.
    Remote(&'static str),
}

impl Disk {
    /// The filesystem of `path`, if the system reports it.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let stat = rustix::fs::statvfs(path).ok()?;
        Some(Self {
            kind: kind(path),
            free: stat.f_bavail.saturating_mul(stat.f_frsize),
            read_only: stat.f_flag.contains(StatVfsMountFlags::RDONLY),
        })
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn kind(path: &Path) -> DiskKind {
    let Ok(stat) = rustix::fs::statfs(path) else { return DiskKind::Ordinary };
    // The magic numbers of statfs(2). Their type depends on the architecture, but 32 bits suffice.
    match stat.f_type as u32 {
        0x0102_1994 | 0x8584_58F6 => DiskKind::Memory,
        0x794C_7630 => DiskKind::Layer,
        0x0000_6969 => DiskKind::Remote("NFS"),
        0xFF53_4D42 | 0xFE53_4D42 | 0x0000_517B => DiskKind::Remote("SMB"),
        0x6573_5546 => DiskKind::Remote("FUSE"),
        0x0102_1997 => DiskKind::Remote("9P"),
        0x00C3_6400 => DiskKind::Remote("Ceph"),
        0x0BD0_0BD0 => DiskKind::Remote("Lustre"),
        0x5346_414F | 0x6B41_4653 => DiskKind::Remote("AFS"),
        0x0116_1970 => DiskKind::Remote("GFS2"),
        0x7461_636F => DiskKind::Remote("OCFS2"),
        0x4750_4653 => DiskKind::Remote("GPFS"),
        0x786F_4256 => DiskKind::Remote("a VirtualBox folder"),
        _ => DiskKind::Ordinary,
    }
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn kind(_: &Path) -> DiskKind {
    DiskKind::Ordinary
}

/// The owner of the file or directory that denies access, and the user of this process.
pub(crate) fn describe_owners(db: &Path) -> Option<String> {
    let all = Access::READ_OK | Access::WRITE_OK;
    // A file inside an inaccessible directory cannot be seen, so the directories are checked too.
    db.ancestors().filter(|path| rustix::fs::access(*path, all) == Err(rustix::io::Errno::ACCESS)).find_map(
        |path| {
            let metadata = std::fs::metadata(path).ok()?;
            let mode = metadata.mode() & 0o7777;
            let us = rustix::process::geteuid().as_raw();
            Some(format!(
                "{} belongs to user {} (mode {mode:04o}), but this process runs as user {us}",
                path.display(),
                metadata.uid()
            ))
        },
    )
}

/// Why a file could not be opened, read or written, derived from its filesystem and permissions, because
/// SQLite reports most of these errors alike.
pub(crate) fn diagnose_io_error(db: &Path) -> StoreErrorKind {
    let directory = db.parent().unwrap_or(db);
    match Disk::of(directory) {
        Some(disk) if disk.read_only => return StoreErrorKind::ReadOnly,
        // The last pages may be reserved for root, or may not suffice for SQLite's next step.
        Some(disk) if disk.free < 64 * 1024 => return StoreErrorKind::Full,
        _ => {}
    }
    let denied = |path, access| rustix::fs::access(path, access) == Err(rustix::io::Errno::ACCESS);
    if denied(db, Access::READ_OK) || denied(directory, Access::WRITE_OK | Access::EXEC_OK) {
        StoreErrorKind::Denied
    } else if db.exists() {
        StoreErrorKind::Other
    } else {
        StoreErrorKind::Unreachable
    }
}

/// The error if this process cannot open as many files as a database has.
pub(crate) fn descriptor_limit_error() -> Option<std::io::Error> {
    let opened: Result<Vec<_>, _> = (0..3).map(|_| std::io::pipe()).collect();
    opened.err()
}
