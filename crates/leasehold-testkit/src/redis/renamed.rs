//! Copies a server's program with one word replaced.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// Writes the copy below `dir`, and returns its path.
pub(super) fn copy_program(program: &Path, dir: &Path, from: &str, to: &str) -> io::Result<PathBuf> {
    assert_eq!(from.len(), to.len(), "another length would move the rest of the program");
    let program = program.canonicalize()?;
    let copy = dir.join("bin/redis-server");
    fs::create_dir(dir.join("bin"))?;
    // Other processes write the file. If this one did, a child of another thread could inherit it while it is
    // open, and the copy could then not be run. A program from conda finds its libraries in `../lib`.
    let script = r#"sed "s/$3/$4/g" "$1" > "$2" && chmod +x "$2" && ln -s "${1%/*}/../lib" "${2%/*}/../lib""#;
    let mut shell = Command::new("sh");
    let status = shell
        .env("LC_ALL", "C")
        .args(["-c", script, "sh"])
        .args([&program, &copy])
        .args([from, to])
        .status()?;
    if status.success() { Ok(copy) } else { Err(io::Error::other(format!("copying the program: {status}"))) }
}
