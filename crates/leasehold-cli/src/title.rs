//! Keeps the password of a store or a database out of the process title.
//!
//! Every user of a host can read the arguments of a process, but only its own user can read its environment.
//! So if the command line has a store with a password, the program executes itself again with that store in
//! the environment.

use std::{env, ffi::OsString, os::unix::process::CommandExt, process::Command};

/// Re-executes this program with `url` moved from the arguments to the environment. Returns only on failure.
///
/// `option` is the long option without dashes: for `store`, `LEASEHOLD_STORE` replaces `--store`.
#[must_use]
pub fn hide_password(option: &str, url: &str) -> std::io::Error {
    let program = match env::current_exe() {
        Ok(program) => program,
        Err(error) => return error,
    };
    let mut arguments = env::args_os();
    let mut command = Command::new(program);
    if let Some(name) = arguments.next() {
        command.arg0(name);
    }
    let variable = format!("LEASEHOLD_{}", option.to_uppercase());
    command.args(remove_option(&format!("--{option}"), arguments)).env(variable, url).exec()
}

/// Drops `OPTION URL` and `OPTION=URL` up to `--`, after which the arguments belong to the child process.
fn remove_option(option: &str, mut arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut other_arguments = Vec::new();
    while let Some(argument) = arguments.next() {
        if argument == "--" {
            other_arguments.push(argument);
            other_arguments.extend(arguments);
            break;
        } else if argument == option {
            // Skip the option's value too.
            arguments.next();
        } else if !argument.as_encoded_bytes().starts_with(format!("{option}=").as_bytes()) {
            other_arguments.push(argument);
        }
    }
    other_arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_option_only_before_double_dash() {
        let line = ["--store", "a", "run", "--store=b", "n", "--stored", "--", "x", "--store", "c"];
        let kept = remove_option("--store", line.iter().map(Into::into));
        assert_eq!(kept, ["run", "n", "--stored", "--", "x", "--store", "c"]);
    }
}
