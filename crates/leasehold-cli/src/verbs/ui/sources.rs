//! The console's connections to the *store*, which keeps leases, and to the *database*, which keeps entities
//! and feeds.
//! Each is opened when a page needs it, and each read has a time limit.

use crate::{
    config,
    feeds::{self, FeedDatabase},
    session,
};
use leasehold::SharedStore;
use leasehold_core::{
    StoreError, StoreErrorKind,
    driver::address::{MAX_PATIENCE, normalize},
    internal::{name::masked_address, sync::lock},
};
use leasehold_entity::extension::admin::{self, Admin};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, timeout},
};

/// How long a connection is reused. An [`Admin`] finds out which tables there are when it is opened, and an
/// upgrade or a restore changes that.
const REOPEN_AFTER: Duration = Duration::from_mins(1);
/// The size of the database connection pool.
const MAX_CONNECTIONS: usize = 8;
/// The drivers' timeout for a response if the address does not set `response_timeout`.
const DEFAULT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the database, and when it was opened.
struct Connection<T> {
    client: Arc<T>,
    opened_at: Instant,
}

impl<T> Connection<T> {
    fn new(client: T) -> Self {
        Self { client: Arc::new(client), opened_at: Instant::now() }
    }

    /// An SQLite connection is never reused: it would go on reading a file that was removed or replaced.
    fn is_reusable(&self, source: &Source) -> bool {
        self.opened_at.elapsed() < REOPEN_AFTER && !source.url.starts_with("sqlite:")
    }
}

/// Why a part of a page cannot be shown.
#[derive(Debug, Clone)]
pub(super) enum Problem {
    /// The console was started without the store or the database, or that has no entities. The text says which.
    NotConfigured(&'static str),
    /// A parameter of the request is missing or invalid.
    BadRequest(String),
    /// The requested page or item does not exist.
    NotFound(String),
    /// An address or a setting that cannot work.
    Config(String),
    /// The store or the database failed, or did not answer in time.
    Outage(String),
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        match error.kind() {
            StoreErrorKind::Config(_) => Self::Config(error.to_string()),
            _ => Self::Outage(error.to_string()),
        }
    }
}

impl From<admin::Error> for Problem {
    fn from(error: admin::Error) -> Self {
        match error {
            admin::Error::Usage(why) => Self::NotFound(why),
            other => Self::Outage(other.to_string()),
        }
    }
}

impl From<feeds::Error> for Problem {
    fn from(error: feeds::Error) -> Self {
        Self::Outage(error.to_string())
    }
}

/// The address of the store or the database, adjusted for read-only use.
pub(super) struct Source {
    /// The address, including its secrets.
    url: String,
}

impl Source {
    fn new(url: &str, time_limit: Duration) -> Self {
        let url = session::without_migration(url).unwrap_or_else(|| url.to_owned());
        Self { url: with_response_timeout(&session::allow_read_only(&url), time_limit) }
    }

    /// Returns the address for display. The login and the parameters are omitted, because they may contain
    /// secrets.
    pub(super) fn shown(&self) -> String {
        let redacted = masked_address(&self.url);
        // An `@` after the first `?` is ambiguous: the `?` may be in a password, or the `@` in a parameter.
        // Only the scheme is safe to show then.
        let (base, query) = redacted.split_once('?').unwrap_or((&redacted, ""));
        match base.split_once("://") {
            Some((scheme, _)) if query.contains('@') => format!("{scheme}://…"),
            Some((scheme, rest)) => format!("{scheme}://{}", rest.rsplit('@').next().unwrap_or_default()),
            None => base.to_owned(),
        }
    }

    /// Returns the address to put in suggested commands, if it is an SQLite file. A server's address is
    /// withheld, because the command may need a secret or a more privileged role.
    pub(super) fn file(&self) -> Option<String> {
        self.url.starts_with("sqlite:").then(|| config::anchored(&self.url))
    }
}

/// Raises the driver's `response_timeout` to `time_limit`, up to the maximum that drivers accept. Leaves the
/// URL unchanged if it already sets that parameter, or names a local store.
fn with_response_timeout(url: &str, time_limit: Duration) -> String {
    // An invalid address is refused when it is opened.
    let Ok(normalized) = normalize(url) else { return url.to_owned() };
    let query = normalized.split_once('?').map(|(_, query)| query);
    let has_limit = query.unwrap_or_default().split('&').any(|pair| pair.starts_with("response_timeout="));
    let has_server = !normalized.starts_with("sqlite:") && !normalized.starts_with("memory:");
    if has_limit || !has_server || time_limit <= DEFAULT_RESPONSE_TIMEOUT {
        return url.to_owned();
    }
    let separator = if query.is_some() { '&' } else { '?' };
    format!("{normalized}{separator}response_timeout={}ms", time_limit.min(MAX_PATIENCE).as_millis())
}

/// The connections through which pages read.
pub(super) struct Sources {
    pub(super) store: Option<Source>,
    pub(super) database: Option<Source>,
    /// The time limit of each read, from `--timeout`.
    pub(super) time_limit: Duration,
    cached_store: Mutex<Option<SharedStore>>,
    /// The idle connections. Each read has a connection to itself, so that a slow one holds up no other page.
    idle: std::sync::Mutex<Vec<Connection<Admin>>>,
    /// The connection of the last read of feeds, so that a page does not log in for each refresh.
    idle_for_feeds: std::sync::Mutex<Option<Connection<FeedDatabase>>>,
    /// Limits the number of concurrent reads of the database.
    connection_permits: Semaphore,
}

impl Sources {
    pub(super) fn new(store: Option<String>, database: Option<String>, time_limit: Duration) -> Self {
        let database = database.map(|url| normalize(&url).unwrap_or(url));
        Self {
            store: store.map(|url| Source::new(&url, time_limit)),
            database: database.map(|url| Source::new(&url, time_limit)),
            time_limit,
            cached_store: Mutex::default(),
            idle: std::sync::Mutex::default(),
            idle_for_feeds: std::sync::Mutex::default(),
            connection_permits: Semaphore::new(MAX_CONNECTIONS),
        }
    }

    /// Connects to both sources, and fails if an address is invalid. A server that is merely down is
    /// accepted, because the pages report that.
    pub(super) async fn check_addresses(&self) -> Result<(), String> {
        let both = async {
            tokio::join!(self.read_store(|_| async { Ok(()) }), self.read_database(|_| async { Ok(()) }))
        };
        match Box::pin(both).await {
            (Err(Problem::Config(why)), _) | (_, Err(Problem::Config(why))) => Err(why),
            _ => Ok(()),
        }
    }

    /// Calls `read` with the store. The time limit includes opening it.
    pub(super) async fn read_store<T, F>(&self, read: impl FnOnce(SharedStore) -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let hint = "To see leases, groups and schedules, start the console with --store URL, or set \
                    LEASEHOLD_STORE.";
        let source = self.store.as_ref().ok_or(Problem::NotConfigured(hint))?;
        let request = Box::pin(async { read(open_store(source, &self.cached_store).await?).await });
        timeout(self.time_limit, request).await.unwrap_or_else(|_| Err(self.timed_out(source)))
    }

    /// Calls `read` with a pooled connection. The time limit includes waiting for one and opening it.
    /// An outage also closes all idle connections.
    pub(super) async fn read_database<T, F>(&self, read: impl FnOnce(Arc<Admin>) -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let hint = "To see entities, start the console with --database URL, or set LEASEHOLD_DATABASE.";
        let source = self.database.as_ref().ok_or(Problem::NotConfigured(hint))?;
        let request = Box::pin(async {
            let _permit = self.connection_permits.acquire().await;
            let idle = lock(&self.idle).pop();
            let connection = open_database(source, idle).await?;
            let result = read(connection.client.clone()).await;
            lock(&self.idle).push(connection);
            result
        });
        let result = timeout(self.time_limit, request).await.unwrap_or_else(|_| Err(self.timed_out(source)));
        // After an outage, the idle connections may be broken too.
        if matches!(result, Err(Problem::Outage(_))) {
            lock(&self.idle).clear();
        }
        result
    }

    /// Returns where feeds are looked for: in the database, or else in the store.
    pub(super) fn feeds(&self) -> Option<&Source> {
        let can_have_feeds = |store: &&Source| feeds::choose_address(None, Some(&store.url)).is_some();
        self.database.as_ref().or_else(|| self.store.as_ref().filter(can_have_feeds))
    }

    /// Like [`read_database`](Self::read_database), for feeds.
    pub(super) async fn read_feeds<T, F>(
        &self,
        read: impl FnOnce(Arc<FeedDatabase>) -> F,
    ) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let hint =
            "To see consumers and relays, start the console with --database URL, or set LEASEHOLD_DATABASE.";
        let source = self.feeds().ok_or(Problem::NotConfigured(hint))?;
        let request = Box::pin(async {
            let _permit = self.connection_permits.acquire().await;
            let idle = lock(&self.idle_for_feeds).take();
            let connection = match idle.filter(|connection| connection.is_reusable(source)) {
                Some(connection) => connection,
                None => Connection::new(FeedDatabase::open(&source.url).await?),
            };
            let result = read(connection.client.clone()).await;
            if !matches!(result, Err(Problem::Outage(_))) {
                *lock(&self.idle_for_feeds) = Some(connection);
            }
            result
        });
        timeout(self.time_limit, request).await.unwrap_or_else(|_| Err(self.timed_out(source)))
    }

    fn timed_out(&self, source: &Source) -> Problem {
        let limit = humantime::format_duration(self.time_limit);
        Problem::Outage(format!(
            "{} did not answer within {limit}; if it is only slow, raise --timeout",
            source.shown()
        ))
    }
}

/// Returns the cached store, or connects to it.
async fn open_store(source: &Source, cache: &Mutex<Option<SharedStore>>) -> Result<SharedStore, Problem> {
    let mut cache = cache.lock().await;
    // The SQLite driver would create a missing file, which a read-only console must not do. Check on every
    // read, because the file may have been removed since it was opened.
    if let Some(path) = session::sqlite_path(&source.url)
        && (matches!(path.try_exists(), Ok(false)) || path.metadata().is_ok_and(|file| file.len() == 0))
    {
        *cache = None;
        return Err(Problem::Outage(format!("the store {} does not exist yet", path.display())));
    }
    match &*cache {
        Some(store) => Ok(store.clone()),
        None => Ok(cache.insert(leasehold::connect(&source.url).await?).clone()),
    }
}

/// Returns the `idle` connection if it can be reused, or else opens a new one.
async fn open_database(
    source: &Source,
    idle: Option<Connection<Admin>>,
) -> Result<Connection<Admin>, Problem> {
    if let Some(connection) = idle.filter(|connection| connection.is_reusable(source)) {
        return Ok(connection);
    }
    let installs_tables = false;
    match Admin::open(&source.url, installs_tables).await {
        Ok(admin) => Ok(Connection::new(admin)),
        Err(admin::Error::Usage(why)) => Err(Problem::Config(why)),
        // A missing file is an outage, but a database may have only feeds.
        Err(error) if error.is_without_tables() && session::absent_file(&source.url).is_none() => {
            Err(Problem::NotConfigured("The database has no tables of entities."))
        }
        Err(error) => Err(error.into()),
    }
}
