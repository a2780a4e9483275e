//! The data directory of a new server. It is created once for each installation, cached in the temporary directory, and
//! copied.
//!
//! Creating it takes a second, and copying it less than a tenth of that. All copies have the same system identifier.

use super::{
    cache::{copy_each, get_or_create},
    flavour::{Programs, finish},
    reachable::identity,
    unprivileged,
};
use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, process::Command};

/// A new data directory that belongs to the servers' user. The size of its WAL segments also sets the distance of checkpoints.
pub(super) fn new(programs: &Programs, data: &Path, segment_mib: u32) -> io::Result<()> {
    let name = format!("data-{segment_mib}-{}", identity(&programs.program("postgres")));
    let made = get_or_create(&name, |place| {
        let dir = place.parent().unwrap_or(place);
        unprivileged::give(dir, 0o755)?;
        let mut init = Command::new(programs.program("initdb"));
        init.args(["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C"]);
        init.args(["--no-sync", &format!("--wal-segsize={segment_mib}")]).arg("--pgdata").arg(place);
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

/// Appends lines to a file, which keeps its owner.
pub(super) fn append(file: &Path, lines: &[String]) -> io::Result<()> {
    let text = fs::read_to_string(file)?;
    fs::write(file, format!("{text}\n{}\n", lines.join("\n")))
}

/// Overwrites a file, which keeps its owner.
pub(super) fn replace(file: &Path, lines: &[String]) -> io::Result<()> {
    fs::write(file, lines.join("\n") + "\n")
}
