//! What differs between operating systems. The two modules have the same functions and constants.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::*;
#[cfg(windows)]
pub(crate) use windows::*;

/// Identifies a file, so that its replacement under the same name can be detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileId {
    device: u64,
    pub(crate) inode: u64,
}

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
    expect(dead_code, reason = "only Linux reports every kind")
)]
pub(crate) enum DiskKind {
    /// No known problems.
    Ordinary,
    /// Loses its content at shutdown.
    Memory,
    /// A container's own layer, which no other container sees.
    Layer,
    /// A filesystem that hosts share over a network. The string names its type, such as "NFS".
    Remote(&'static str),
    /// A filesystem that a process or another kernel serves, such as "FUSE". It may well be local, so it is not
    /// refused.
    Forwarded(&'static str),
}

/// What the lock of a session file proves. A process keeps such a file locked, so that others can detect its
/// crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(windows, allow(dead_code, reason = "Windows has no crash witness"))]
pub(crate) enum SessionState {
    /// Its process is running: the lock is held.
    Alive,
    /// Its process has ended: the file exists, and its lock is free.
    Ended,
    /// There is no proof either way.
    Unknown,
}
