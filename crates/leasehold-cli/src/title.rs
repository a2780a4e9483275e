//! Keeps the password of a store out of the process title.
//!
//! Every user of a host can read the arguments of a process, but only its own user can read its environment. So if the
//! command line has a store with a password, the program executes itself again with that store in the environment.

use std::{env, ffi::OsString, os::unix::process::CommandExt, process::Command};

/// Executes this program again, with `store` in `LEASEHOLD_STORE`. Returns only if that fails.
#[must_use]
pub fn hide_password(store: &str) -> std::io::Error {
    let program = match env::current_exe() {
        Ok(program) => program,
        Err(error) => return error,
    };
    let mut arguments = env::args_os();
    let mut again = Command::new(program);
    if let Some(name) = arguments.next() {
        again.arg0(name);
    }
    again.args(without_store(arguments)).env("LEASEHOLD_STORE", store).exec()
}

/// Drops `--store URL` and `--store=URL` up to `--`, after which the arguments belong to the command.
fn without_store(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut kept = Vec::new();
    let mut arguments = arguments.peekable();
    while let Some(argument) = arguments.next() {
        if argument == "--" {
            kept.push(argument);
            kept.extend(arguments);
            break;
        } else if argument == "--store" {
            arguments.next();
        } else if !argument.as_encoded_bytes().starts_with(b"--store=") {
            kept.push(argument);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_store_is_dropped() {
        let line = ["--store", "a", "run", "--store=b", "n", "--stored", "--", "x", "--store", "c"];
        let kept = without_store(line.iter().map(Into::into));
        assert_eq!(kept, ["run", "n", "--stored", "--", "x", "--store", "c"]);
    }
}
