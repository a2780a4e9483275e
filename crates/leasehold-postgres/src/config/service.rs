//! Reads the connection service file of libpq, `pg_service.conf`.

use leasehold_core::{
    StoreErrorKind,
    driver::address::{read_file, refuse},
    internal::text,
};
use std::path::{Path, PathBuf};

/// Reads an environment variable.
pub(super) type Env<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The names and values of one service's settings, in the order of the file.
type Section = Vec<(String, String)>;

/// Reads the settings of a service, from the user's file, or else from the system's.
pub(super) fn find(name: &str, env: Env<'_>) -> Result<Section, StoreErrorKind> {
    let user_file = env("PGSERVICEFILE")
        .map(|path| path.trim().into())
        .or_else(|| find_user_file(".pg_service.conf", env));

    // Without `PGSYSCONFDIR`, libpq uses a directory that was compiled into it, which this crate cannot know.
    let system_file = env("PGSYSCONFDIR").map(|folder| Path::new(folder.trim()).join("pg_service.conf"));

    for path in user_file.into_iter().chain(system_file.filter(|path| path.exists())) {
        match read_section(&path, name) {
            Ok(None) => {}
            Ok(Some(section)) => return Ok(section),
            Err(problem) => return refuse(format!("the service file {} {problem}", path.display())),
        }
    }
    refuse(format!(
        "the service {name:?} (of service= or PGSERVICE) is not defined: set PGSERVICEFILE to its file, or PGSYSCONFDIR to \
         the folder that `pg_config --sysconfdir` prints"
    ))
}

/// Returns the path of a file in the user's home directory, if the file exists.
pub(super) fn find_user_file(file: &str, env: Env<'_>) -> Option<PathBuf> {
    super::platform::user_file(file, env).filter(|path| path.exists())
}

/// Reads the section `[name]`, or returns `None` if the file has none. An error is a phrase that follows the
/// file's name in a message.
fn read_section(path: &Path, name: &str) -> Result<Option<Section>, String> {
    let text = read_file(path)?;
    let heading = format!("[{name}]");
    let mut lines = text.lines().map(str::trim).zip(1..);
    // This also advances `lines` to just after the heading.
    if !lines.any(|(line, _)| line.starts_with(&heading)) {
        return Ok(None);
    }

    let mut section = Section::new();
    for (line, line_number) in lines {
        if line.starts_with('[') {
            break;
        }
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        match line.split_once('=') {
            Some((key, value)) if key.chars().all(|c| c.is_ascii_lowercase() || c == '_') => {
                if key.ends_with("password") {
                    text::check(value).map_err(|malformed| malformed.to_string())?;
                }
                section.push((key.to_owned(), value.to_owned()));
            }
            // The line may contain a password, so the error shows only its number.
            _ => return Err(format!("has no NAME=VALUE in line {line_number}")),
        }
    }
    Ok(Some(section))
}
