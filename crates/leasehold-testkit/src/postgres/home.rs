//! Data of a new server: made once for each installation, kept in the system's directory for what is temporary, and copied.
//!
//! Making them takes a second of work, a copy less than a tenth of it. All copies have the same system identifier.

use super::{
    flavour::{Programs, finish},
    kept::{copy_each, kept},
    reachable::identity,
    unprivileged,
};
use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, process::Command};

/// New data, for a server that runs under the servers' name.
pub(super) fn new(programs: &Programs, data: &Path) -> io::Result<()> {
    let made = kept(&format!("data-{}", identity(&programs.program("postgres"))), |place| {
        let dir = place.parent().unwrap_or(place);
        unprivileged::give(dir, 0o755)?;
        let mut init = Command::new(programs.program("initdb"));
        init.args(["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C"]);
        // Small segments: a copy is half as large.
        init.args(["--no-sync", "--no-instructions", "--wal-segsize=1"]).arg("--pgdata").arg(place);
        finish(&mut init)
    })?;
    copy_to_owner(&made, data)
}

fn copy_to_owner(from: &Path, to: &Path) -> io::Result<()> {
    copy_each(from, to, &|path| {
        let mode = fs::symlink_metadata(path)?.permissions().mode();
        unprivileged::give(path, mode & 0o7777)
    })
}

/// Adds lines to a file, which stays whose it is.
pub(super) fn append(file: &Path, lines: &[String]) -> io::Result<()> {
    let text = fs::read_to_string(file)?;
    fs::write(file, format!("{text}\n{}\n", lines.join("\n")))
}

/// Writes a file anew, which stays whose it is.
pub(super) fn replace(file: &Path, lines: &[String]) -> io::Result<()> {
    fs::write(file, lines.join("\n") + "\n")
}
