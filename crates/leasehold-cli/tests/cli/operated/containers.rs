//! Processes of one host that see other files than their neighbours.

use crate::launch::{program, with_env_of};
use std::{path::Path, process::Command};

/// The same command in a mount namespace where `file` contains `text`, as in a container.
pub fn where_it_reads(file: &str, text: &str, scratch: &Path, command: &Command) -> Command {
    std::fs::write(scratch, text).unwrap();
    leasehold_testkit::needs::namespaces(&["--mount"]);
    let mut apart = program("unshare");
    if !rustix::process::geteuid().is_root() {
        apart.args(["--user", "--map-root-user"]);
    }
    apart.args(["--mount", "sh", "-c", "mount --bind \"$1\" \"$2\" && shift 2 && exec \"$@\"", "sh"]);
    apart.arg(scratch).arg(file).arg(command.get_program()).args(command.get_args());
    with_env_of(&mut apart, command);
    apart
}
