//! Checks that only root can change a system crontab, because its jobs may name any user.
//!
//! The components of the path are checked too, including symbolic links, so that no other user can swap the
//! file between the check and the open. The root directory, character devices and the components from `/proc`
//! on are exempt. A relative path is checked from the working directory down.

use rustix::fs::{StatVfsMountFlags, statvfs};
use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Component, Path, PathBuf},
};

/// The most symbolic links that Linux follows in one path.
const MAX_LINKS: u32 = 40;
const WRITABLE_BY_GROUP_OR_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;
const ROOT_UID: u32 = 0;

/// Why a file or directory is checked.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    /// The path leads through it. A sticky directory such as /tmp is accepted, because other users cannot
    /// replace what root owns in it.
    PathComponent,
    /// Its contents are read, so other users must not be able to add to them either.
    Target,
}

/// Opens a file that only root can change or replace.
pub(super) fn open(path: &Path) -> io::Result<File> {
    resolve_and_check(path)?;
    let file = File::open(path)?;
    check(path, &file.metadata()?, Role::Target)?;
    Ok(file)
}

/// Checks that only root can add files to a directory, or replace it.
pub(super) fn check_directory(path: &Path) -> io::Result<()> {
    let path = resolve_and_check(path)?;
    check(&path, &fs::metadata(&path)?, Role::Target)
}

/// Follows a path as the kernel does, checks its components, and returns the resolved path.
fn resolve_and_check(path: &Path) -> io::Result<PathBuf> {
    let mut resolved_path = PathBuf::new();
    let mut rest = Path::new(".").join(path);
    let mut links = 0;
    loop {
        let mut components = rest.components();
        let Some(component) = components.next() else { return Ok(resolved_path) };
        let next = resolved_path.join(component);
        let after = components.as_path().to_owned();
        // Stop at /proc, where /dev/stdin leads. Its links refer to open files such as pipes, and their
        // targets need not be paths that could be followed.
        if next == Path::new("/proc") {
            return Ok(next.join(after));
        }

        let metadata = fs::symlink_metadata(&next)?;
        if component != Component::RootDir {
            check(&next, &metadata, Role::PathComponent)?;
        }
        if !metadata.is_symlink() {
            resolved_path = next;
            rest = after;
        } else if links < MAX_LINKS {
            rest = fs::read_link(&next)?.join(after);
            links += 1;
        } else {
            return Err(rustix::io::Errno::LOOP.into());
        }
    }
}

/// Checks that only root can change this file or directory.
fn check(path: &Path, metadata: &Metadata, role: Role) -> io::Result<()> {
    // Anyone may write to a device such as /dev/null, but that does not change what is read from it.
    if metadata.file_type().is_char_device() {
        return Ok(());
    }

    let is_writable_by_others = metadata.mode() & WRITABLE_BY_GROUP_OR_OTHERS != 0 && !metadata.is_symlink();
    let is_sticky_component = role == Role::PathComponent && metadata.mode() & STICKY != 0;
    let is_protected_directory = || metadata.is_dir() && (is_sticky_component || is_kubelet_volume(path));
    let (problem, remedy) = match metadata.uid() {
        ROOT_UID if !is_writable_by_others || is_protected_directory() => return Ok(()),
        ROOT_UID => ("its group or others may write to", "chmod go-w"),
        _ if metadata.is_symlink() => ("root does not own the link", "chown -h root"),
        _ => ("root does not own", "chown root"),
    };
    let path = path.display();
    Err(io::Error::other(format!(
        "{problem} {path}, so another user could run commands as root: run `{remedy} {path}`, or use a copy \
         in a directory of root's"
    )))
}

/// Returns whether `directory` is a Kubernetes ConfigMap or Secret volume, which is safe despite its mode
/// 777.
///
/// Such a volume is mounted read-only and contains a root-owned link named `..data`. Both are required,
/// because a sandboxed service may see /etc as read-only while other processes can write to it.
fn is_kubelet_volume(directory: &Path) -> bool {
    fs::symlink_metadata(directory.join("..data"))
        .is_ok_and(|link| link.is_symlink() && link.uid() == ROOT_UID)
        && statvfs(directory).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
}
