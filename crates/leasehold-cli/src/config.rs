//! The default replica id, and the handling of store addresses.

use leasehold::ReplicaId;
use leasehold_core::driver::address::{check_literal, decode};
use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

/// Where the state of a host's services lives, for root and for processes without a home.
const SYSTEM_STATE_DIR: &str = "/var/lib";

/// Returns the URL that is suggested if no store is given: a SQLite file in the state directory of the user.
/// It is no default, because each host would then run the job under a lease of its own.
///
/// The first of these paths that applies is used:
///
/// * `$XDG_STATE_HOME/leasehold/leases.db`, if that variable is an absolute path.
/// * `$HOME/.local/state/leasehold/leases.db`, if the user is not root and has a home directory. Cron and
///   systemd may start a process without one.
/// * `/var/lib/leasehold/leases.db`.
#[must_use]
pub fn local_store() -> String {
    let is_root = rustix::process::geteuid().is_root();
    let dir = state_dir(is_root, env::var_os("XDG_STATE_HOME"), env::var_os("HOME"));
    format!("sqlite:{}", percent_encode(&dir.join("leasehold/leases.db")))
}

/// Makes the paths in a store's URL absolute. The child process receives the URL in `LEASEHOLD_STORE`, and
/// may change its working directory.
///
/// This covers the path of a SQLite store and, for other stores, parameters that name an existing file. If
/// the working directory cannot be determined, the URL is returned unchanged.
#[must_use]
pub fn anchored(url: &str) -> String {
    let Ok(cwd) = env::current_dir().map(|cwd| percent_encode(&cwd)) else { return url.to_owned() };
    if let Some(path) = url.strip_prefix("sqlite:") {
        return if is_relative_sqlite_path(path) { format!("sqlite:{cwd}/{path}") } else { url.to_owned() };
    }
    let Some((base, query)) = url.split_once('?') else { return url.to_owned() };
    let pairs: Vec<_> = query.split('&').map(|pair| anchor_parameter(pair, &cwd)).collect();
    format!("{base}?{}", pairs.join("&"))
}

/// Puts `cwd` in front of the value of a `name=value` pair, if that is the relative path of a file.
fn anchor_parameter(pair: &str, cwd: &str) -> String {
    match pair.split_once('=') {
        // `system` is not a path: it selects the system's root certificates.
        Some((name, path)) if is_path_parameter(name) && path != "system" && is_relative_file(path) => {
            // A literal `@` could be mistaken for the end of the URL's credentials.
            format!("{name}={}/{path}", cwd.replace('@', "%40"))
        }
        _ => pair.to_owned(),
    }
}

/// Returns whether a query parameter takes a path, judging by its name.
fn is_path_parameter(parameter: &str) -> bool {
    matches!(parameter, "ca" | "kubeconfig")
        || ["file", "cert", "certs", "key"].iter().any(|end| parameter.ends_with(end))
}

/// Returns whether a percent-encoded path is relative, and exists.
fn is_relative_file(path: &str) -> bool {
    decode(path).is_ok_and(|path| Path::new(&path).is_relative() && Path::new(&path).exists())
}

/// Returns whether the path of a SQLite URL is relative. Returns `false` for an invalid path, because
/// prepending a directory would hide the mistake.
fn is_relative_sqlite_path(path_and_query: &str) -> bool {
    let path = path_and_query.split_once('?').map_or(path_and_query, |(path, _)| path);
    !path.is_empty()
        && !["/", ":", "~", "file:", "sqlite:"].iter().any(|start| path.starts_with(start))
        && check_literal("path", path).is_ok()
}

/// Encodes a path for use in a URL.
fn percent_encode(path: &Path) -> String {
    let mut url = String::new();
    for &byte in path.as_os_str().as_encoded_bytes() {
        match byte {
            b'/' | b'-' | b'.' | b'_' | b'+' | b',' | b'@' | b':' => url.push(byte.into()),
            _ if byte.is_ascii_alphanumeric() => url.push(byte.into()),
            _ => url.push_str(&format!("%{byte:02X}")),
        }
    }
    url
}

/// Chooses the state directory. Relative paths are ignored, as the XDG rules ask: leases must not depend on
/// where a process was started.
fn state_dir(is_root: bool, xdg: Option<OsString>, home: Option<OsString>) -> PathBuf {
    let absolute = |path: Option<OsString>| path.map(PathBuf::from).filter(|path| path.is_absolute());
    if let Some(xdg) = absolute(xdg) {
        return xdg;
    }
    match absolute(home) {
        // `HOME=/` is what a daemon without an account gets, and never a place to write.
        Some(home) if !is_root && home != Path::new("/") => home.join(".local/state"),
        _ => PathBuf::from(SYSTEM_STATE_DIR),
    }
}

/// Generates a replica id from the host name, the process id and eight random hex digits.
#[must_use]
pub fn default_replica() -> ReplicaId {
    let generated_id = ReplicaId::generate();
    let host = rustix::system::uname();
    let host = host.nodename().to_string_lossy();
    // A host name that is not valid in an id is left out.
    ReplicaId::new(format!("{host}-{generated_id}")).unwrap_or(generated_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_dir_falls_back_from_xdg_to_home_to_system() {
        let dir = |root, xdg: Option<&str>, home: Option<&str>| {
            state_dir(root, xdg.map(Into::into), home.map(Into::into)).display().to_string()
        };
        assert_eq!(dir(false, Some("/s"), Some("/home/u")), "/s");
        assert_eq!(dir(true, Some("/s"), Some("/root")), "/s");
        assert_eq!(dir(false, None, Some("/home/u")), "/home/u/.local/state");
        assert_eq!(dir(false, Some("relative"), Some("/home/u")), "/home/u/.local/state");
        assert_eq!(dir(false, Some(""), Some("")), "/var/lib");
        assert_eq!(dir(false, None, Some("/")), "/var/lib");
        assert_eq!(dir(true, None, Some("/root")), "/var/lib");
        assert_eq!(dir(false, None, None), "/var/lib");
    }

    #[test]
    fn encodes_and_anchors_paths() {
        assert_eq!(percent_encode(Path::new("/a b/50%/é?")), "/a%20b/50%25/%C3%A9%3F");
        assert_eq!(anchored("sqlite:/abs"), "sqlite:/abs");
        assert_eq!(anchored("sqlite:///abs"), "sqlite:///abs");
        assert_eq!(anchored("sqlite::memory:"), "sqlite::memory:");
        assert_eq!(anchored("redis://h"), "redis://h");
        let here = percent_encode(&env::current_dir().unwrap());
        assert_eq!(anchored("sqlite:x.db?busy_timeout=1s"), format!("sqlite:{here}/x.db?busy_timeout=1s"));
    }

    #[test]
    fn two_default_replicas_differ() {
        let (a, b) = (default_replica(), default_replica());
        assert_ne!(a, b);
        assert!(a.as_str().contains(&std::process::id().to_string()));
    }
}
