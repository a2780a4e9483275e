//! The password, and libpq's file of passwords, `.pgpass`.

use super::{
    platform,
    service::{Env, find_user_file},
    settings::Settings,
};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Secret, read_file, refuse, warn_once},
    internal::text,
};
use std::{
    path::{self, PathBuf},
    sync::Arc,
};
use tokio_postgres::{Config, config::Host};

/// The host, port, database and user by which a line of the file is found.
type LookupKey = [String; 4];

/// A password that may change while the process runs.
#[derive(Clone)]
pub(crate) enum Password {
    /// From the file or environment variable that the address names.
    Explicit(Secret),
    /// From a line of the password file. `initial_password` is the fallback if the line can no longer be
    /// read.
    Passfile { path: PathBuf, keys: Vec<LookupKey>, initial_password: Secret },
}

impl Password {
    /// Returns the password of the first host in the address that has a line in the password file. It is used
    /// for all hosts, because a primary and its standbys share their passwords.
    ///
    /// As in libpq, the file is ignored with a warning if other users have access to it. An unreadable file
    /// is an error only if the address names it.
    pub(super) fn from_passfile(
        settings: &Settings,
        server: &Config,
        env: Env<'_>,
    ) -> Result<Option<Self>, StoreErrorKind> {
        let explicit_path = settings.get("passfile").and_then(|path| path::absolute(path).ok());
        let Some(path) = explicit_path.clone().or_else(|| find_user_file(".pgpass", env)) else {
            return Ok(None);
        };

        let name = format!("the password file {}", path.display());
        let text = match read_file(&path) {
            Ok(text) => text,
            Err(problem) if settings.in_address("passfile").is_some() => {
                return refuse(format!("{name} {problem}"));
            }
            // The address does not name the file, and the server may need no password, so this is not an
            // error.
            Err(problem) => {
                if explicit_path.is_some() {
                    warn_once(&format!("{name} {problem}"));
                }
                return Ok(None);
            }
        };

        let keys = lookup_keys(server);
        let Some(initial_password) = find_password(&text, &keys) else { return Ok(None) };
        if platform::is_open_to_others(&path) {
            warn_once(&format!(
                "{name} is not used, because other users have access to it: run `chmod 600` on it"
            ));
            return Ok(None);
        }
        if let Err(malformed) = text::check(&initial_password) {
            let problem = format!("{name} {malformed}");
            if settings.in_address("passfile").is_some() {
                return refuse(problem);
            }
            warn_once(&problem);
            return Ok(None);
        }
        Ok(Some(Self::Passfile { path, keys, initial_password: Secret::new(initial_password) }))
    }

    /// Returns the current password. If it comes from a file, the file is read again.
    pub(crate) fn reveal(&self) -> Arc<str> {
        match self {
            Self::Explicit(secret) => secret.reveal(),
            Self::Passfile { path, keys, initial_password } => read_file(path)
                .ok()
                .and_then(|text| find_password(&text, keys))
                .filter(|password| text::check(password).is_ok())
                .map_or_else(|| initial_password.reveal(), Into::into),
        }
    }
}

/// Returns one key for each host. As in libpq, the default socket directory is looked up as `localhost`.
fn lookup_keys(server: &Config) -> Vec<LookupKey> {
    // A single port applies to all hosts. If there is none, the default does.
    let ports = server.get_ports().iter().cycle().chain(std::iter::repeat(&super::DEFAULT_PORT));
    let key = |(host, port): (&Host, &u16)| {
        let host = match host {
            Host::Tcp(name) => name.clone(),
            #[cfg(unix)]
            Host::Unix(directory) if directory == path::Path::new(super::servers::SOCKET_DIRECTORY) => {
                "localhost".into()
            }
            #[cfg(unix)]
            Host::Unix(directory) => directory.display().to_string(),
        };
        let [database, user] =
            [server.get_dbname(), server.get_user()].map(|name| name.unwrap_or_default().into());
        [host, port.to_string(), database, user]
    };
    server.get_hosts().iter().zip(ports).map(key).collect()
}

/// Returns the password of the first line that matches a key, trying the keys in order. A field of `*`
/// matches anything.
fn find_password(text: &str, keys: &[LookupKey]) -> Option<String> {
    keys.iter().find_map(|key| text.split(['\r', '\n']).find_map(|line| match_line(line.trim_start(), key)))
}

/// Returns the password of a line `HOST:PORT:DATABASE:USER:PASSWORD`, if the line matches `key`.
fn match_line(line: &str, key: &LookupKey) -> Option<String> {
    let mut rest = line;
    for expected_value in key {
        // The raw text is tested, because an escaped `\*` is not a wildcard.
        let is_wildcard = rest.starts_with("*:");
        let (value, after_field) = split_field(rest);
        if !is_wildcard && value != *expected_value {
            return None;
        }
        rest = after_field?;
    }
    let (password, _) = split_field(rest);
    Some(password)
}

/// Splits a line at its first unescaped colon. Returns the unescaped field, and the rest if there is a colon.
fn split_field(line: &str) -> (String, Option<&str>) {
    let mut chars = line.chars();
    let mut value = String::new();
    while let Some(c) = chars.next() {
        match c {
            ':' => return (value, Some(chars.as_str())),
            '\\' => value.push(chars.next().unwrap_or(c)),
            c => value.push(c),
        }
    }
    (value, None)
}
