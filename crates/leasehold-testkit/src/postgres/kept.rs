//! What is made once for all tests of a user on this machine: in the system's directory for what is temporary.

use super::unprivileged;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

pub(super) fn folder() -> PathBuf {
    std::env::temp_dir().join(format!("leasehold-postgres-{}", rustix::process::geteuid().as_raw()))
}

/// What `make` makes at a place, once.
pub(super) fn kept(name: &str, make: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<PathBuf> {
    let me = rustix::process::geteuid().as_raw();
    let all = folder();
    if let Err(error) = fs::create_dir(&all)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }
    if fs::symlink_metadata(&all)?.uid() != me {
        return Err(io::Error::other(format!("{} is somebody else's", all.display())));
    }
    unprivileged::set_mode(&all, 0o755)?;
    let place = all.join(name);
    if !place.exists() {
        // Aside, so that nobody sees half of it. Whoever comes second drops its own.
        let aside = TempDir::new_in(&all)?;
        unprivileged::set_mode(aside.path(), 0o755)?;
        make(&aside.path().join(name))?;
        if let Err(error) = fs::rename(aside.path().join(name), &place)
            && !place.exists()
        {
            return Err(error);
        }
    }
    Ok(place)
}

/// A copy of a directory, modes and all.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    copy_each(from, to, &|_| Ok(()))
}

/// As [`copy`], and does something with each file and directory of the copy.
pub(super) fn copy_each(from: &Path, to: &Path, then: &dyn Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let found = fs::symlink_metadata(from)?;
    if found.is_symlink() {
        return std::os::unix::fs::symlink(fs::read_link(from)?, to);
    }
    if found.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, found.permissions())?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            copy_each(&entry.path(), &to.join(entry.file_name()), then)?;
        }
    } else {
        fs::copy(from, to)?;
    }
    then(to)
}
