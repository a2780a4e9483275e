//! The settings of a store: its file and its timeouts, from an address or from code.

use crate::{
    boot::{self, HostClock},
    platform,
};
pub use leasehold_core::driver::address::MAX_PATIENCE;
use leasehold_core::{
    Clock, StoreErrorKind,
    driver::address::{Parameters, check_literal, normalize, refuse},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// The shortest interval of the safety poll, the periodic check for changes whose file event was lost.
pub const MIN_SAFETY_POLL: Duration = Duration::from_millis(10);

/// The settings of a [`SqliteStore`](crate::SqliteStore).
#[derive(Debug, Clone)]
pub struct Config {
    pub(crate) path: PathBuf,
    pub(crate) busy_timeout: Duration,
    pub(crate) safety_poll: Duration,
    pub(crate) clock: Arc<dyn Clock>,
    /// Replaces the system's boot id in tests.
    pub(crate) boot: Option<Arc<str>>,
}

impl Config {
    /// Creates the default configuration for the database file at `path`.
    ///
    /// The [busy timeout](Self::with_busy_timeout) and the [safety poll](Self::with_safety_poll) interval are
    /// both 1 s.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            busy_timeout: Duration::from_secs(1),
            safety_poll: Duration::from_secs(1),
            clock: Arc::new(HostClock::new()),
            boot: None,
        }
    }

    /// Parses an address in one of these forms:
    ///
    /// - `PATH`, which is taken literally.
    /// - `sqlite:PATH` or `sqlite:///ABSOLUTE/PATH`. The path is percent-decoded, and may be followed by
    ///   parameters such as `?busy_timeout=500ms&safety_poll=2s`.
    ///
    /// # Errors
    /// Returns [`StoreErrorKind::Config`] if the path is empty or `:memory:`, since processes could not share
    /// such a database. Also returns it for another scheme, an unknown parameter or a value out of range.
    pub fn parse(address: &str) -> Result<Self, StoreErrorKind> {
        // A literal path must stay as it is, so only what may be a URL is normalized.
        let url = if address.contains("sqlite:") { normalize(address)? } else { address.to_owned() };
        let Some(rest) = url.strip_prefix("sqlite:") else {
            return Self::from_literal_path(address);
        };
        let (path, query) = platform::split_query(rest);
        Self::try_from_path(parse_url_path(path)?)?.with_query(query)
    }

    /// The path of the database file, for `leasehold-entity`.
    #[doc(hidden)]
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn from_literal_path(path: &str) -> Result<Self, StoreErrorKind> {
        if path.contains("://") {
            return refuse("this is the address of another kind of store: write sqlite:PATH");
        }
        if path.starts_with("file:") {
            return refuse("file: addresses of SQLite are not supported: write sqlite:PATH");
        }
        Self::try_from_path(PathBuf::from(path))
    }

    /// Applies the parameters of an address.
    fn with_query(mut self, query: &str) -> Result<Self, StoreErrorKind> {
        let mut parameters = Parameters::read("a sqlite store", query)?;
        // Rails, Prisma and Go drivers have these parameters for their own connections. They are ignored, so
        // that an application's address can be used as it is.
        parameters.ignore(
            "cache pool timeout connection_limit socket_timeout _busy_timeout _journal_mode _foreign_keys \
             _txlock",
        );
        if parameters.take("mode").is_some_and(|mode| mode != "rwc") {
            return refuse(
                "mode must be rwc: the store is a file that is read, written, and created if it is missing",
            );
        }
        if let Some(timeout) = parameters.duration("busy_timeout")? {
            self = self.with_busy_timeout(timeout)?;
        }
        if let Some(poll) = parameters.duration("safety_poll")? {
            self = self.with_safety_poll(poll)?;
        }
        parameters.finish()?;
        Ok(self)
    }

    fn try_from_path(path: PathBuf) -> Result<Self, StoreErrorKind> {
        check_path(&path)?;
        Ok(Self::new(path))
    }

    /// Sets how long a request waits while another process has the database locked. The default is 1 s.
    ///
    /// A timeout longer than the ttl does not help renewals, because the lease expires while they wait.
    ///
    /// # Errors
    /// Returns [`StoreErrorKind::Config`] if `busy_timeout` exceeds [`MAX_PATIENCE`].
    pub fn with_busy_timeout(self, busy_timeout: Duration) -> Result<Self, StoreErrorKind> {
        if busy_timeout > MAX_PATIENCE {
            return refuse(format!(
                "a busy_timeout of {busy_timeout:?} is too long: at most {MAX_PATIENCE:?}"
            ));
        }
        Ok(Self { busy_timeout, ..self })
    }

    /// Sets how often the store polls for changes, in case a file event was lost. The default is 1 s.
    ///
    /// The poll is cheap, and runs more often on systems whose file events are missing or incomplete.
    ///
    /// # Errors
    /// Returns [`StoreErrorKind::Config`] if `safety_poll` is below [`MIN_SAFETY_POLL`] or above
    /// [`MAX_PATIENCE`].
    pub fn with_safety_poll(self, safety_poll: Duration) -> Result<Self, StoreErrorKind> {
        if !(MIN_SAFETY_POLL..=MAX_PATIENCE).contains(&safety_poll) {
            return refuse(format!(
                "a safety_poll of {safety_poll:?} is out of range: {MIN_SAFETY_POLL:?} to {MAX_PATIENCE:?}"
            ));
        }
        Ok(Self { safety_poll, ..self })
    }

    /// Sets the clock, for tests. All stores on one file must use the same clock. It is read on the store's
    /// own threads, so it must not depend on an async runtime.
    #[must_use]
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock, ..self }
    }

    /// Overrides the boot id, for tests. Leases acquired under a different boot id count as expired.
    #[must_use]
    pub fn with_boot(self, boot: impl Into<Arc<str>>) -> Self {
        Self { boot: Some(boot.into()), ..self }
    }

    /// Returns the id set by [`Self::with_boot`], or else reads the system's.
    pub(crate) fn boot_id(&self) -> Result<Arc<str>, StoreErrorKind> {
        self.boot.clone().map_or_else(boot::boot_id, Ok)
    }
}

/// Validates and decodes the text between `sqlite:` and the query.
fn parse_url_path(path: &str) -> Result<PathBuf, StoreErrorKind> {
    let path = match path.strip_prefix("//") {
        None => path,
        Some(path) if path.starts_with('/') => path,
        Some(_) => {
            return refuse(
                "what follows sqlite:// is read as a host; write sqlite:PATH for a relative path, or \
                 sqlite:///PATH for an absolute one",
            );
        }
    };
    check_literal("path", path)?;
    if path.starts_with('~') {
        return refuse("the path begins with a ~ that no shell has expanded: write the full path");
    }
    if path.starts_with("file:") || path.starts_with("sqlite:") || path.contains("://") {
        return refuse("the path has a scheme of its own, such as file: remove it, and write sqlite:PATH");
    }
    platform::decode_path(path)
}

/// Refuses paths with a NUL byte, and those for which SQLite would open a database private to this process.
pub(crate) fn check_path(path: &Path) -> Result<(), StoreErrorKind> {
    let bytes = path.as_os_str().as_encoded_bytes();
    match bytes {
        b"" => refuse("a sqlite store needs the path of a file"),
        b":memory:" => {
            refuse(":memory: would give each process its own leases: name a file, or use the memory store")
        }
        _ if bytes.contains(&0) => refuse("a path must not contain a NUL byte"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_error(address: &str) -> String {
        Config::parse(address).map(|c| format!("{c:?} was taken")).unwrap_or_else(|kind| kind.to_string())
    }

    #[test]
    fn parses_path_and_timeouts() {
        for (address, path) in [
            ("sqlite:leases.db", "leases.db"),
            ("sqlite:/var/lib/x.db", "/var/lib/x.db"),
            ("sqlite:///var/lib/x.db", "/var/lib/x.db"),
            ("sqlite:a%20b%3f.db?", "a b?.db"),
            ("a b?c=1%20.db", "a b?c=1%20.db"),
            ("ünï/ço dé.db", "ünï/ço dé.db"),
        ] {
            assert_eq!(Config::parse(address).unwrap().path, PathBuf::from(path), "{address}");
        }
        let config = Config::parse("sqlite:x?busy_timeout=500ms&safety_poll=2s").unwrap();
        assert_eq!(
            (config.busy_timeout, config.safety_poll),
            (Duration::from_millis(500), Duration::from_secs(2))
        );
    }

    #[test]
    fn rejects_invalid_addresses_with_a_reason() {
        for (address, reason) in [
            ("", "needs the path"),
            ("sqlite:", "needs the path"),
            (":memory:", "its own leases"),
            ("sqlite::memory:", "its own leases"),
            ("sqlite:x?mode=memory", "mode must be rwc"),
            ("sqlite:x?busy_timeout=2m", "too long"),
            ("sqlite:x?safety_poll=0s", "out of range"),
            ("sqlite://host/x", "is read as a host"),
            ("redis://host/0", "another kind of store"),
            ("file:x.db", "not supported"),
            ("sqlite:a%00b", "NUL"),
        ] {
            assert!(parse_error(address).contains(reason), "{address}: {}", parse_error(address));
        }
    }
}
