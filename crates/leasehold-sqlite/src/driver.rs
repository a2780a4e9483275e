//! The driver. It passes requests to a reader thread and a writer thread.

use crate::{
    Config, SqliteSubscription, diagnose::diagnose, entries::Entries, error::Fault, platform, shared::Shared,
    worker::Worker, writer::Writer,
};
use leasehold_core::{
    Capabilities, Clock, DriverStore, Durability, Finding, Reach, StoreErrorKind,
    driver::{
        Collection, Connect, Driver, DriverError, Found, Key, Listed, PAGE, Pages, Selection, Swap, Swapped,
        pages_by_cursor,
    },
};
use std::{fmt, sync::Arc};

/// A lease store backed by one SQLite file, shared by the processes of one host.
///
/// The store owns two threads, which exit when its last clone is dropped. That drop blocks until any write in
/// progress finishes, usually a few milliseconds. Dropping the store does not release its leases; they expire
/// after their ttl.
///
/// [`open`](DriverStore::open) creates the file if it is missing. On Unix, directories are created with mode
/// 0700 and files with mode 0600, so only the owner has access. A file that was loaded from the `.dump` or the
/// `.schema` of a store lacks `application_id` and `user_version`, which `open` then sets again.
///
/// A failed `open` leaves the data in an existing file unchanged. The usual [error kinds](StoreErrorKind)
/// are:
///
/// - `Config`: the address is invalid.
/// - `Foreign`: the file belongs to another program.
/// - `NewerSchema`: a newer version of leasehold wrote the file.
/// - `NotLaidOut`: the file has the previous schema, and needs [`migrate`](crate::migrate()).
/// - `Corrupt`: the file is damaged.
/// - `Denied`, `ReadOnly` or `Unreachable`: the file is not accessible.
/// - `Locked`: the file stayed locked for longer than the busy timeout.
/// - `Full`: the disk is full.
pub type SqliteStore = DriverStore<SqliteDriver>;

/// The [`Driver`] behind [`SqliteStore`], which reads and writes the entries of one SQLite file.
pub struct SqliteDriver {
    reader: Arc<Worker>,
    // Writes have a separate thread, so that a request that waits for another process's lock does not delay
    // reads.
    writer: Writer,
    capabilities: Capabilities,
}

impl SqliteDriver {
    /// Resolves the path, creates its directory if needed, and starts both threads, without opening the
    /// database. Blocks on the filesystem.
    fn start(config: Config) -> Result<Self, Fault> {
        let shared = Arc::new(Shared::new(config)?);
        let reader = Arc::new(Worker::start("leasehold-read", &shared)?);
        let writer = Writer::start(&shared)?;
        let mut capabilities = Capabilities::new("sqlite", Reach::Host, Durability::PowerLoss);
        capabilities.crash_witness = platform::HAS_CRASH_WITNESS;
        capabilities.wake_up = platform::WAKE_UP;
        Ok(Self { reader, writer, capabilities })
    }
}

impl fmt::Debug for SqliteDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SqliteStore({})", self.address())
    }
}

impl Connect for SqliteDriver {
    type Config = Config;
    const KIND: &'static str = "sqlite";

    fn parse(address: &str) -> Result<Config, StoreErrorKind> {
        Config::parse(address)
    }

    fn shown(config: &Config) -> String {
        format!("sqlite:{}", config.path.display())
    }

    async fn connect(config: &Config) -> Result<Self, DriverError> {
        let owned_config = config.clone();
        let path = &config.path;
        let busy_timeout = config.busy_timeout;
        let joined = tokio::task::spawn_blocking(|| Self::start(owned_config)).await;
        let result = joined.map_err(|error| DriverError::refused(StoreErrorKind::Other).because(error))?;
        let driver = result.map_err(|fault| fault.into_error(path, busy_timeout))?;
        driver.writer.open().await?;
        Ok(driver)
    }
}

impl Driver for SqliteDriver {
    type Subscription = SqliteSubscription;

    fn address(&self) -> &str {
        &self.reader.shared.address
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    /// The time of the host's boot clock, in milliseconds. Expiry never uses the time of day.
    fn time(&self) -> Option<u64> {
        Some(self.reader.shared.config.clock.now().as_nanos() / 1_000_000)
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        let owned_keys = keys.to_vec();
        let entries = self.reader.run(move |database| database.get(owned_keys.iter())).await;
        entries.unwrap_or_else(|error| vec![Err(error); keys.len()])
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        let key = key.clone();
        self.reader.run(move |database| database.read(|entries| entries.attachment(&key))).await
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        self.writer.compare_and_swap(swaps).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        // The job must own its data to move to the reader thread, so the selection is taken apart and
        // rebuilt.
        let (Selection::Prefix(text) | Selection::Group(text)) = selection;
        let text = text.to_owned();
        let is_group = matches!(selection, Selection::Group(_));
        let list = move |entries: &Entries<'_>| {
            let selection = if is_group { Selection::Group(&text) } else { Selection::Prefix(&text) };
            entries.list(collection, selection)
        };
        self.reader.run(|database| database.read(list)).await
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        pages_by_cursor(prefix.to_owned(), move |first_group| {
            let prefix = prefix.to_owned();
            let page = move |entries: &Entries<'_>| {
                entries.page(collection, Selection::Prefix(&prefix), &first_group, PAGE)
            };
            self.reader.run(|database| database.read(page))
        })
    }

    async fn subscribe(&self) -> Result<SqliteSubscription, DriverError> {
        SqliteSubscription::new(self.reader.clone()).await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.reader.run(diagnose).await
    }
}
