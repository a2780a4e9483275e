//! Programs that `nobody` cannot reach, as below root's home, are run from a copy.

use super::{cache, unprivileged};
use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

/// The program `PREFIX/bin/NAME`, or the same in a copy of `PREFIX`.
pub(super) fn reachable(program: &Path) -> io::Result<PathBuf> {
    if !program.is_file() || unprivileged::reaches(program) {
        return Ok(program.to_owned());
    }
    let program = program.canonicalize()?;
    let prefix = program.ancestors().nth(2).unwrap_or(&program);
    let within = program.strip_prefix(prefix).map_err(io::Error::other)?;
    let name = format!("programs-{}", identity(&program));
    let moved = cache::folder().join(&name);
    let copy = cache::get_or_create(&name, |place| {
        cache::copy(prefix, place)?;
        let programs = ["bin/postgres", "bin/initdb"].map(|program| place.join(program));
        // A link may lead out of the copy.
        let mut copied = programs.iter().filter(|program| program.is_file() && !program.is_symlink());
        copied.try_for_each(|program| relocate(program, prefix, &moved))
    })?;
    Ok(copy.join(within))
}

/// Distinguishes the installations of a program.
pub(super) fn identity(program: &Path) -> String {
    let mut hasher = DefaultHasher::new();
    (program.canonicalize().ok(), fs::metadata(program).and_then(|file| file.modified()).ok())
        .hash(&mut hasher);
    format!("{:x}", hasher.finish())
}

/// conda writes the prefix into programs, in strings that it pads with zeros. This replaces it wherever there is room.
fn relocate(program: &Path, from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (from.as_os_str().as_bytes(), to.as_os_str().as_bytes());
    let old = fs::read(program)?;
    let (mut new, mut at) = (old.clone(), 0);
    for string in old.split(|byte| *byte == 0) {
        if let Some(rest) = string.strip_prefix(from) {
            let mut moved = [to, rest].concat();
            moved.resize(moved.len().max(string.len()) + 1, 0);
            let padding = old.get(at + string.len()..at + moved.len());
            if padding.is_some_and(|padding| padding.iter().all(|byte| *byte == 0)) {
                new[at..at + moved.len()].copy_from_slice(&moved);
            }
        }
        at += string.len() + 1;
    }
    fs::write(program, new)
}
