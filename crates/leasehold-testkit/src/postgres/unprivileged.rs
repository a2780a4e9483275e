//! Runs PostgreSQL as the user `nobody` if the tests run as root, because PostgreSQL refuses to run as root.

use crate::server::User;
use std::{
    fs, io,
    os::unix::fs::{PermissionsExt, chown},
    os::unix::process::CommandExt,
    path::Path,
    process::Command,
};

/// The conventional ids of `nobody`, for a system whose `/etc/passwd` does not list that user.
const DEFAULT_NOBODY: User = User { uid: 65_534, gid: 65_534 };

/// Returns the user that runs the servers, or `None` if they run as the same user as the tests.
pub(crate) fn user() -> Option<User> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }
    Some(look_up_nobody().unwrap_or(DEFAULT_NOBODY))
}

/// Reads the ids of `nobody` from `/etc/passwd`, whose lines begin with `name:password:uid:gid`.
fn look_up_nobody() -> Option<User> {
    let passwd = fs::read_to_string("/etc/passwd").ok()?;
    let mut fields = passwd.lines().find_map(|line| line.strip_prefix("nobody:"))?.split(':');
    let _password = fields.next()?;
    let uid = fields.next()?.parse().ok()?;
    let gid = fields.next()?.parse().ok()?;
    Some(User { uid, gid })
}

/// Makes a command run as the servers' [`user`].
pub(super) fn as_server_user(command: &mut Command) -> &mut Command {
    match user() {
        Some(User { uid, gid }) => command.uid(uid).gid(gid),
        None => command,
    }
}

/// Sets the mode of a file or directory, and makes the servers' [`user`] its owner.
pub(super) fn set_owner_and_mode(path: &Path, mode: u32) -> io::Result<()> {
    set_mode(path, mode)?;
    match user() {
        Some(User { uid, gid }) => chown(path, Some(uid), Some(gid)),
        None => Ok(()),
    }
}

/// Sets the permission bits of a file or directory, like `chmod`.
pub(super) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Returns whether the permissions along the path of `program` let the servers' [`user`] execute it. Always
/// `true` if the servers run as the same user as the tests.
pub(super) fn can_execute(program: &Path) -> bool {
    let is_world_executable =
        |path: &Path| fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o001 != 0);
    user().is_none()
        || program.canonicalize().is_ok_and(|program| program.ancestors().all(is_world_executable))
}
