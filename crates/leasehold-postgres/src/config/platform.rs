//! Where libpq keeps a user's files on each operating system, and which of them it trusts.

use std::path::{Path, PathBuf};

/// The path of a file such as `.pgpass` in the user's home.
#[cfg(unix)]
pub(super) fn user_file(file: &str, env: impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let home = env("HOME").filter(|home| !home.is_empty()).map(PathBuf::from).or_else(std::env::home_dir)?;
    Some(home.join(file))
}

/// The path in `%APPDATA%\postgresql` of the file that has this name on Unix.
#[cfg(windows)]
pub(super) fn user_file(file: &str, env: impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let folder = env("APPDATA").filter(|folder| !folder.is_empty())?;
    let name = if file == ".pgpass" { "pgpass.conf" } else { file.trim_start_matches(".postgresql/") };
    Some([&folder, "postgresql", name].iter().collect())
}

/// Whether the file's group or other users have any permission on it. libpq ignores such a password file.
#[cfg(unix)]
pub(super) fn is_open_to_others(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    const GROUP_AND_OTHER_BITS: u32 = 0o077;
    path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.mode() & GROUP_AND_OTHER_BITS != 0)
}

/// On Windows, libpq assumes that the directory of a password file is private.
#[cfg(windows)]
pub(super) fn is_open_to_others(_: &Path) -> bool {
    false
}
