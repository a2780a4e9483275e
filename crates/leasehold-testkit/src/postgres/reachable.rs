//! Programs that `nobody` cannot reach, as below root's home, are run from a copy.

use super::{kept, unprivileged};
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
    let zones = kept::folder().join(&name).join(ZONES);
    let copy = kept::kept(&name, |place| {
        kept::copy(prefix, place)?;
        relocate(&place.join(within), &prefix.join(ZONES), &zones)
    })?;
    Ok(copy.join(within))
}

/// Tells one installation of a program from another.
pub(super) fn identity(program: &Path) -> String {
    let mut hasher = DefaultHasher::new();
    (program.canonicalize().ok(), fs::metadata(program).and_then(|file| file.modified()).ok())
        .hash(&mut hasher);
    format!("{:x}", hasher.finish())
}

/// PostgreSQL finds all its files from its own place, except for these.
const ZONES: &str = "share/zoneinfo";

/// Replaces a path in a program as conda does, which pads its paths with zeros. Other builds stay as they are.
fn relocate(program: &Path, from: &Path, to: &Path) -> io::Result<()> {
    let [mut from, mut to] = [from, to].map(|path| path.as_os_str().as_bytes().to_vec());
    let length = from.len().max(to.len()) + 1;
    from.resize(length, 0);
    to.resize(length, 0);
    let mut bytes = fs::read(program)?;
    let Some(at) = bytes.windows(length).position(|window| window == from) else { return Ok(()) };
    bytes[at..at + length].copy_from_slice(&to);
    fs::write(program, bytes)
}
