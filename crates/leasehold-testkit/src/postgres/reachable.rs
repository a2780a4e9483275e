//! Makes PostgreSQL's programs executable for the user `nobody`, by copying them out of private directories
//! such as root's home.

use super::{cache, unprivileged};
use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

/// Returns a path at which the servers' user can run `program`, which has the form `PREFIX/bin/NAME`. If that
/// user has no access to it, all of `PREFIX` is copied into the cache.
pub(super) fn ensure_executable(program: &Path) -> io::Result<PathBuf> {
    if !program.is_file() || unprivileged::can_execute(program) {
        return Ok(program.to_owned());
    }

    let program = program.canonicalize()?;
    let prefix = program.ancestors().nth(2).unwrap_or(&program);
    let relative_path = program.strip_prefix(prefix).map_err(io::Error::other)?;
    let name = format!("programs-{}", installation_id(&program));
    let new_prefix = cache::folder().join(&name);
    let copy = cache::get_or_create(&name, |staging| {
        cache::copy(prefix, staging)?;
        for binary in ["bin/postgres", "bin/initdb"] {
            let path = staging.join(binary);
            // Symbolic links are not patched, because they may lead out of the copy.
            if path.is_file() && !path.is_symlink() {
                relocate(&path, prefix, &new_prefix)?;
            }
        }
        Ok(())
    })?;
    Ok(copy.join(relative_path))
}

/// Returns a cache key for an installed program: a hash of its canonical path and modification time.
pub(super) fn installation_id(program: &Path) -> String {
    let mut hasher = DefaultHasher::new();
    program.canonicalize().ok().hash(&mut hasher);
    fs::metadata(program).and_then(|file| file.modified()).ok().hash(&mut hasher);
    format!("{:x}", hasher.finish())
}

/// Replaces the installation prefix `from` with `to` in the C strings of a binary.
///
/// conda embeds the prefix in strings that it pads with zeros, so a longer path can extend into the padding.
/// A string with too little padding is left unchanged.
fn relocate(program: &Path, from: &Path, to: &Path) -> io::Result<()> {
    let from = from.as_os_str().as_bytes();
    let to = to.as_os_str().as_bytes();
    let old = fs::read(program)?;
    let mut new = old.clone();
    let mut offset = 0;
    for string in old.split(|byte| *byte == 0) {
        if let Some(rest) = string.strip_prefix(from) {
            let mut new_path = [to, rest].concat();
            // Add a terminator, and enough zeros to overwrite all of the old string.
            new_path.resize(new_path.len().max(string.len()) + 1, 0);
            let padding = old.get(offset + string.len()..offset + new_path.len());
            if padding.is_some_and(|padding| padding.iter().all(|byte| *byte == 0)) {
                new[offset..offset + new_path.len()].copy_from_slice(&new_path);
            }
        }
        offset += string.len() + 1;
    }
    fs::write(program, new)
}
