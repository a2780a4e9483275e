//! A cache in the temporary directory, which all tests of one user on this machine share.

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

/// Returns the cached path, and calls `make` to create it if it is missing.
pub(super) fn get_or_create(name: &str, make: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<PathBuf> {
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
        // Created elsewhere and then moved, so that no test sees half of it. The loser of a race drops its copy.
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

/// Copies a directory, with its modes.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    copy_each(from, to, &|_| Ok(()))
}

/// As [`copy`], and calls `then` for each file and directory of the copy.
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
