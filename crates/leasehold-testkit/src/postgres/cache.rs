//! Caches PostgreSQL's data directories and programs in the temporary directory, for all tests of one user.

use super::unprivileged;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

/// Returns the cache directory of the current user.
pub(super) fn folder() -> PathBuf {
    std::env::temp_dir().join(format!("leasehold-postgres-{}", rustix::process::geteuid().as_raw()))
}

/// Returns the path of the cache entry `name`. If it is missing, `make` must create it at the staging path
/// that it is passed, from where it is moved into place.
pub(super) fn get_or_create(name: &str, make: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<PathBuf> {
    let user_id = rustix::process::geteuid().as_raw();
    let cache_dir = folder();
    if let Err(error) = fs::create_dir(&cache_dir)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }
    // Any user can create this path in the temporary directory. Programs are run from the cache, so refuse
    // one that belongs to another user.
    if fs::symlink_metadata(&cache_dir)?.uid() != user_id {
        return Err(io::Error::other(format!("{} is somebody else's", cache_dir.display())));
    }
    // The servers may run as `nobody`, who must be able to read the cache.
    unprivileged::set_mode(&cache_dir, 0o755)?;

    let path = cache_dir.join(name);
    if !path.exists() {
        // The entry is built in a staging directory and then renamed, so that no test sees half of it. The
        // loser of a race drops its copy.
        let staging = TempDir::new_in(&cache_dir)?;
        unprivileged::set_mode(staging.path(), 0o755)?;
        make(&staging.path().join(name))?;
        if let Err(error) = fs::rename(staging.path().join(name), &path)
            && !path.exists()
        {
            return Err(error);
        }
    }
    Ok(path)
}

/// Copies a directory recursively, preserving permissions and symbolic links.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    copy_each(from, to, &|_| Ok(()))
}

/// As [`copy`], and calls `after_copy` for each new file and directory, but not for symbolic links.
pub(super) fn copy_each(
    from: &Path,
    to: &Path,
    after_copy: &dyn Fn(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let metadata = fs::symlink_metadata(from)?;
    if metadata.is_symlink() {
        return std::os::unix::fs::symlink(fs::read_link(from)?, to);
    }
    if metadata.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, metadata.permissions())?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            copy_each(&entry.path(), &to.join(entry.file_name()), after_copy)?;
        }
    } else {
        fs::copy(from, to)?;
    }
    after_copy(to)
}
