//! The handle of a database, and the tasks that read from it and clean it up.

use crate::{
    StorageError,
    committer::Committer,
    database::{Database, Read, Record},
    health::{Connection, Health},
    lease_store::LeaseStore,
};
use leasehold::store::{
    backoff::Backoff,
    driver::{address::normalize, link::backoff},
};
use std::{
    fmt,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

/// For how many keys one request reads.
const READ_KEYS: usize = 256;
const SWEEP_EVERY: Duration = Duration::from_secs(2);
const SWEEP_RECEIPTS: u32 = 5000;

type Reading = (Vec<Read>, oneshot::Sender<Vec<Option<Record>>>);

/// The database that keeps entities and checkpoints. The leases may be in any store, also in the same database.
///
/// Make one for each process, and clone it: it commits the turns of all kinds and shards together. On PostgreSQL, it has three
/// connections. They run on the runtime on which it was made, until the last clone and the last term that uses it are gone.
#[derive(Clone)]
pub struct Storage(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) database: Arc<dyn Database>,
    pub(crate) health: Arc<Health>,
    pub(crate) committer: Committer,
    pub(crate) lease_stores: Mutex<Vec<Weak<LeaseStore>>>,
    pub(crate) runtime: Handle,
    reader: mpsc::UnboundedSender<Reading>,
}

impl Storage {
    /// Opens a database. Addresses are those of the [stores](leasehold::connect).
    ///
    /// * `postgres://…`, with the feature `postgres`. The tables must be [installed](Self::install), unless the address has
    ///   `migrate=true`. They are in the schema `leasehold_entity`, or with `schema=NAME` in `NAME_entity`.
    /// * `sqlite:PATH`, for the processes of one host. The file and the tables, whose names begin with `leasehold_entity_`, are
    ///   created if they are missing. The file may have other tables, must be in UTF-8, and is switched to a write-ahead log. A
    ///   new file also gets the tables of a store, so that it can keep the leases too.
    /// * `memory:`, for tests: a new database that only clones share. Its alarms follow tokio's clock, which may be paused.
    ///
    /// # Errors
    /// [`StorageError`] if the address is invalid, if the database cannot be reached, if row security may hide rows from the
    /// role, or if the tables are missing or belong to a later release. No error shows a password.
    pub async fn connect(url: &str) -> Result<Self, StorageError> {
        Box::pin(Self::open(url, false)).await
    }

    /// Like [`connect`](Self::connect), but first creates the tables that are missing. Any number of processes may do so at
    /// once, also beside running replicas. On PostgreSQL, the role must own the schema, or have the right to create it.
    ///
    /// # Errors
    /// Like [`connect`](Self::connect).
    pub async fn install(url: &str) -> Result<Self, StorageError> {
        Box::pin(Self::open(url, true)).await
    }

    /// The SQL that [`install`](Self::install) runs on PostgreSQL, for your own migrations, whose settings it leaves as they
    /// were. It begins with the rights that other roles need. `schema` is that of the address, by default `leasehold`.
    ///
    /// # Errors
    /// [`StorageError::Config`] for an invalid name.
    #[cfg(feature = "postgres")]
    pub fn postgres_sql(schema: &str) -> Result<String, StorageError> {
        crate::database::postgres::install_sql(schema)
    }

    async fn open(url: &str, installs: bool) -> Result<Self, StorageError> {
        let url = normalize(url).map_err(|error| StorageError::Config(error.to_string()))?;
        let url = if url == "sqlite::memory:" { "memory:" } else { &url };
        Ok(Self::on(open_database(url, installs).await?))
    }

    pub(crate) fn on(database: Arc<dyn Database>) -> Self {
        let (health, (reader, readings)) = (Arc::<Health>::default(), mpsc::unbounded_channel());
        tokio::spawn(read_all(database.clone(), health.clone(), readings));
        let committer = Committer::start(database.clone(), health.clone());
        let (lease_stores, runtime) = (Mutex::default(), Handle::current());
        let inner = Arc::new(Inner { database, health, committer, lease_stores, runtime, reader });
        tokio::spawn(sweep(Arc::downgrade(&inner)));
        Self(inner)
    }

    /// Reads together with the other keys that wait. It tries until it succeeds, or is dropped.
    pub(crate) async fn read(&self, reads: Vec<Read>) -> Vec<Option<Record>> {
        let mut pauses = None;
        loop {
            let (sender, found) = oneshot::channel();
            let _ = self.0.reader.send((reads.clone(), sender));
            match found.await {
                Ok(found) => return found,
                Err(_) => sleep(pauses.get_or_insert_with(retry_pauses).next_delay()).await,
            }
        }
    }
}

async fn open_database(url: &str, installs: bool) -> Result<Arc<dyn Database>, StorageError> {
    let _ = installs;
    let without =
        |feature| format!("enable the feature `{feature}` of the crate leasehold-entity for this address");
    let problem = match url.split_once(':').map_or("", |(scheme, _)| scheme) {
        #[cfg(feature = "sqlite")]
        "memory" => return Ok(Arc::new(crate::database::sqlite::Sqlite::in_memory().await?)),
        #[cfg(feature = "sqlite")]
        "sqlite" => return Ok(Arc::new(crate::database::sqlite::Sqlite::open(url).await?)),
        #[cfg(feature = "postgres")]
        "postgres" | "postgresql" => {
            return Ok(Arc::new(crate::database::postgres::Postgres::connect(url, installs).await?));
        }
        scheme if ["memory", "sqlite"].contains(&scheme) => without("sqlite"),
        scheme if ["postgres", "postgresql"].contains(&scheme) => without("postgres"),
        // The address is not repeated, because it may have a password.
        _ => "entities and checkpoints need the address postgres://…, sqlite:PATH or memory:".to_owned(),
    };
    Err(StorageError::Config(problem))
}

pub(crate) fn retry_pauses() -> Backoff {
    backoff(Duration::from_millis(10), Duration::from_millis(500))
}

async fn read_all(
    database: Arc<dyn Database>,
    health: Arc<Health>,
    mut queue: mpsc::UnboundedReceiver<Reading>,
) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, READ_KEYS).await > 0 {
        let (mut all, mut readers) = (Vec::new(), Vec::new());
        for (reads, reader) in waiting.drain(..).filter(|(_, reader)| !reader.is_closed()) {
            readers.push((reads.len(), reader));
            all.extend(reads);
        }
        if readers.is_empty() {
            continue;
        }
        let sent = Instant::now();
        let found = database.read(all).await;
        health.record(Connection::Reads, sent, found.as_ref().err());
        let Ok(mut found) = found.map(Vec::into_iter) else { continue };
        for (count, reader) in readers {
            let _ = reader.send(found.by_ref().take(count).collect());
        }
    }
}

/// Deletes expired receipts. This also finds out whether the database works while nothing else is sent.
async fn sweep(storage: Weak<Inner>) {
    loop {
        sleep(SWEEP_EVERY).await;
        let Some(storage) = storage.upgrade() else { return };
        loop {
            let sent = Instant::now();
            let swept = storage.database.sweep(SWEEP_RECEIPTS).await;
            storage.health.record(Connection::Background, sent, swept.as_ref().err());
            if !matches!(swept, Ok(SWEEP_RECEIPTS)) {
                break;
            }
            // Commits get at least half of the time.
            sleep(sent.elapsed()).await;
        }
    }
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Storage({})", self.0.database.address())
    }
}
