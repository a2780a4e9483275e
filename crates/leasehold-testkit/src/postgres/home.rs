//! Creates the data directory of a new PostgreSQL server. A template is created once per installation and WAL
//! segment size, cached in the temporary directory, and copied for each server.
//!
//! Creating it takes a second, and copying it less than a tenth of that. All copies have the same system
//! identifier.

use super::{
    cache::{copy_each, get_or_create},
    flavour::{Programs, run_to_success},
    reachable::installation_id,
    unprivileged,
};
use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, process::Command};

/// Creates the data directory `data`, owned by the user that runs the servers. `segment_mib` is the size of a
/// WAL segment, which also determines how much WAL is written between checkpoints.
pub(super) fn create(programs: &Programs, data: &Path, segment_mib: u32) -> io::Result<()> {
    let name = format!("data-{segment_mib}-{}", installation_id(&programs.program("postgres")));
    let template = get_or_create(&name, |path| {
        // `initdb` runs as the servers' user, and must be allowed to create `path` in its parent.
        let dir = path.parent().unwrap_or(path);
        unprivileged::set_owner_and_mode(dir, 0o755)?;
        let mut initdb = Command::new(programs.program("initdb"));
        initdb.args(["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C"]);
        initdb.args(["--no-sync", &format!("--wal-segsize={segment_mib}")]).arg("--pgdata").arg(path);
        run_to_success(&mut initdb)
    })?;
    copy_for_server_user(&template, data)
}

/// Copies a directory with its permissions, and makes the servers' user the owner of the copy.
fn copy_for_server_user(from: &Path, to: &Path) -> io::Result<()> {
    copy_each(from, to, &|path| {
        let mode = fs::symlink_metadata(path)?.permissions().mode();
        unprivileged::set_owner_and_mode(path, mode & 0o7777)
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
