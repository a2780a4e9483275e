//! Helpers to canonicalize a file's path and to sync its parent directory.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// Returns the canonical path of a file, which need not exist yet.
pub(super) fn canonicalize(path: &Path) -> io::Result<PathBuf> {
    let folder_error = || io::Error::new(io::ErrorKind::IsADirectory, "this is a directory, not a file");
    let path = if path.is_symlink() || path.exists() {
        fs::canonicalize(path)?
    } else {
        // The parent of a bare file name is the empty path, which stands for the current folder.
        let folder = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => fs::canonicalize(parent)?,
            _ => fs::canonicalize(".")?,
        };
        folder.join(path.file_name().ok_or_else(folder_error)?)
    };
    if path.is_dir() { Err(folder_error()) } else { Ok(path) }
}

/// Syncs the parent directory of `path`, so that creating or renaming the file survives a power loss. Does
/// nothing on platforms other than Unix.
pub(super) fn sync_folder(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(folder) if cfg!(unix) => File::open(folder)?.sync_all(),
        _ => Ok(()),
    }
}
