//! Explains why a command failed to spawn, in cases where the OS error alone is misleading.

use rustix::io::Errno;
use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// How much of a script is read to find its `#!` line.
const MAX_SHEBANG_BYTES: u64 = 256;

/// Resolves a program to an existing path. Searches `PATH` unless the name contains a slash.
pub(crate) fn locate(program: &OsStr) -> Option<PathBuf> {
    if program.as_encoded_bytes().contains(&b'/') {
        return Some(PathBuf::from(program)).filter(|path| path.exists());
    }
    let search_path = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    env::split_paths(&search_path).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Formats a program name for messages, redacting any URL password and the value of a leading
/// `NAME=VALUE`.
pub(crate) fn display_program(program: &OsStr) -> String {
    let program = program.to_string_lossy();
    let program = leasehold_core::internal::name::masked(&program);
    match program.split_once('=') {
        Some((name, _)) if !name.contains('/') => format!("{name}=…"),
        _ => program.into_owned(),
    }
}

/// Describes the error of a failed spawn, with advice for the common causes.
pub(super) fn explain_spawn_error(program: &OsStr, error: &io::Error) -> String {
    let advice = match (Errno::from_io_error(error), locate(program)) {
        (Some(Errno::NOENT), Some(file)) => {
            // The program exists, so the missing file is its interpreter or its loader.
            let mut head = Vec::new();
            File::open(file).and_then(|file| file.take(MAX_SHEBANG_BYTES).read_to_end(&mut head)).ok();
            return explain_not_found(&String::from_utf8_lossy(&head));
        }
        (Some(Errno::NOENT), None) if program.to_string_lossy().contains([' ', '|', ';', '=']) => {
            "the command is not read by a shell: write `-- sh -c '…'`, or give each word as an argument of its own"
        }
        (Some(Errno::NOENT), None) if Path::new(program).is_file() => {
            "it is in this directory, which is not in PATH: write ./ before it"
        }
        (Some(Errno::ACCESS), Some(file)) if file.is_dir() => "it is a directory",
        (Some(Errno::ACCESS), Some(_)) => {
            "run `chmod +x` on it, and check that its file system is not mounted with noexec"
        }
        (Some(Errno::NOEXEC), _) => "it is for another processor, or a script that does not begin with #!",
        (Some(Errno::MFILE), _) => "raise `ulimit -n`",
        (Some(Errno::AGAIN), _) => {
            "the limit of processes is reached: raise `ulimit -u`, or that of the container"
        }
        _ => return error.to_string(),
    };
    format!("{error}; {advice}")
}

/// Explains "not found" for a file that exists, from its first bytes.
fn explain_not_found(head: &str) -> String {
    match head.strip_prefix("#!").and_then(|rest| rest.split('\n').next()) {
        Some(line) if line.ends_with('\r') => {
            "the script has Windows line ends (CRLF): save it with LF".into()
        }
        Some(line) => {
            format!("its interpreter {} does not exist", line.split_whitespace().next().unwrap_or_default())
        }
        None => "its dynamic loader does not exist: it was built for another C library or processor".into(),
    }
}
