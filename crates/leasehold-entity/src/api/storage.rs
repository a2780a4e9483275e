//! The handle of a database, and the tasks that read from it and clean it up.

use crate::{
    StorageError,
    committer::{Committer, Lineage},
    database::{Database, Install, Read, Record, retry_pauses},
    destinations::{Destinations, count_backlogs},
    health::{Check, Health},
    lease_store::LeaseStore,
    limit::Limit,
    lock,
    queue::{Cause, Item, Queue},
};
use leasehold::store::driver::address::normalize;
use std::{
    fmt,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

/// For how many keys one request reads.
const READ_KEYS: usize = 256;
const SWEEP_EVERY: Duration = Duration::from_secs(2);
const SWEEP_RECEIPTS: usize = 5000;

/// The rows of one key, and then the owner row of its lease.
struct Reading(Vec<Read>, oneshot::Sender<Vec<Option<Record>>>, Arc<Lineage>);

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
    pub(crate) destinations: Destinations,
    pub(crate) lease_stores: Mutex<Vec<Weak<LeaseStore>>>,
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
    /// * `memory:`, for tests: a new database that only clones share. Its alarms and timers follow tokio's clock, which may be paused.
    ///
    /// # Errors
    /// [`StorageError`] if the address is invalid, if the database cannot be reached, if row security may hide rows from the
    /// role, or if the tables are missing or belong to a later release. No error shows a password.
    pub async fn connect(url: &str) -> Result<Self, StorageError> {
        Box::pin(Self::open(url, Install::ByAddress)).await
    }

    /// Like [`connect`](Self::connect), but first creates the tables that are missing. Any number of processes may do so at
    /// once, also beside running replicas. On PostgreSQL, the role must own the schema, or have the right to create it.
    ///
    /// # Errors
    /// Like [`connect`](Self::connect).
    pub async fn install(url: &str) -> Result<Self, StorageError> {
        Box::pin(Self::open(url, Install::Always)).await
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

    async fn open(url: &str, install: Install) -> Result<Self, StorageError> {
        Ok(Self::new(open_database(url, install).await?))
    }

    /// Starts the tasks of a storage on the current runtime.
    pub(crate) fn new(database: Arc<dyn Database>) -> Self {
        let (health, (reader, readings)) = (Health::start(), mpsc::unbounded_channel());
        let (of_reads, readings) = (database.clone(), Arc::new(tokio::sync::Mutex::new(readings)));
        health.supervise("reads", move |check| {
            let (database, readings) = (of_reads.clone(), readings.clone());
            async move { read_all(&*database, Queue::new(&mut *readings.lock().await, check, READ_KEYS)).await }
        });
        let (committer, lease_stores) = (Committer::start(database.clone(), &health), Mutex::default());
        let inner = Arc::new(Inner {
            database,
            health,
            committer,
            destinations: Destinations::default(),
            lease_stores,
            reader,
        });
        let weak = Arc::downgrade(&inner);
        inner.health.supervise("the sweep of receipts", move |check| sweep(weak.clone(), check));
        let weak = Arc::downgrade(&inner);
        inner.health.supervise("the count of messages", move |_| count_backlogs(weak.clone()));
        Self(inner)
    }

    /// Reads together with the other keys that wait. It tries until it succeeds, or is dropped.
    pub(crate) async fn read(&self, lineage: &Arc<Lineage>, reads: Vec<Read>) -> Vec<Option<Record>> {
        if reads.is_empty() {
            return Vec::new();
        }
        let mut pauses = None;
        loop {
            let (sender, found) = oneshot::channel();
            let _ = self.0.reader.send(Reading(reads.clone(), sender, lineage.clone()));
            match found.await {
                Ok(found) => return found,
                Err(_) => sleep(pauses.get_or_insert_with(retry_pauses).next_delay()).await,
            }
        }
    }
}

pub(crate) async fn open_database(url: &str, install: Install) -> Result<Arc<dyn Database>, StorageError> {
    let _ = install;
    let url = normalize(url).map_err(|error| StorageError::Config(error.to_string()))?;
    let url = if url == "sqlite::memory:" { "memory:" } else { &url };
    let without =
        |feature| format!("enable the feature `{feature}` of the crate leasehold-entity for this address");
    let problem = match url.split_once(':').map_or("", |(scheme, _)| scheme) {
        #[cfg(feature = "sqlite")]
        "memory" => {
            use leasehold::store::{SystemWallClock, WallClock};
            return Ok(Arc::new(crate::database::sqlite::Sqlite::in_memory(SystemWallClock.time()).await?));
        }
        #[cfg(feature = "sqlite")]
        "sqlite" => return Ok(Arc::new(crate::database::sqlite::Sqlite::open(url, install).await?)),
        #[cfg(feature = "postgres")]
        "postgres" | "postgresql" => {
            return Ok(Arc::new(crate::database::postgres::Postgres::connect(url, install).await?));
        }
        scheme if ["memory", "sqlite"].contains(&scheme) => without("sqlite"),
        scheme if ["postgres", "postgresql"].contains(&scheme) => without("postgres"),
        // The address is not repeated, because it may have a password.
        _ => "entities and checkpoints need the address postgres://…, sqlite:PATH or memory:".to_owned(),
    };
    Err(StorageError::Config(problem))
}

impl Item for Reading {
    fn kind(&self) -> &Arc<str> {
        &self.0[0].kind
    }

    fn lease(&self) -> &str {
        &self.0[self.0.len() - 1].key
    }

    fn key(&self) -> &Arc<str> {
        &self.0[0].key
    }

    fn size(&self) -> usize {
        usize::from(self.0.len() > 1)
    }
}

async fn read_all(database: &dyn Database, mut queue: Queue<'_, Reading>) {
    let is_dropped = |reading: &Reading| reading.1.is_closed();
    loop {
        if queue.has_suspects() {
            queue.extract(is_dropped);
        }
        let mut batch = queue.next();
        if batch.is_empty() && !queue.wait(None).await {
            return;
        }
        batch.retain(|reading| !is_dropped(reading));
        if batch.is_empty() {
            continue;
        }
        let (all, sent) = (batch.iter().flat_map(|reading| &reading.0).cloned().collect(), Instant::now());
        let (found, took) = (queue.check.wait(database.read(all)).await, sent.elapsed());
        match found.map(Vec::into_iter) {
            Ok(mut found) => {
                queue.succeeded(&batch, took);
                for Reading(reads, reader, lineage) in batch {
                    *lock(&lineage.read_error) = None;
                    let _ = reader.send(found.by_ref().take(reads.len()).collect());
                }
            }
            Err(fault) => {
                for Reading(.., lineage) in &batch {
                    *lock(&lineage.read_error) = Some(fault.why.clone());
                }
                let is_down = queue.check.wait(database.read(Vec::new())).await.is_err();
                queue.failed(batch, took, if is_down { Cause::Outage } else { Cause::Unknown }, &fault.why);
                // An outage shrinks no batches, and a replica without shards knows that it lasts.
                let mut pauses = retry_pauses();
                while is_down
                    && !queue.is_closed()
                    && queue.check.run(database.read(Vec::new())).await.is_err()
                {
                    queue.extract(is_dropped);
                    sleep(pauses.next_delay()).await;
                }
            }
        }
    }
}

/// Deletes expired receipts. This also finds out whether the database works while nothing else is sent.
async fn sweep(storage: Weak<Inner>, check: Check) {
    let mut limit = Limit::new(SWEEP_RECEIPTS);
    loop {
        sleep(SWEEP_EVERY).await;
        let Some(storage) = storage.upgrade() else { return };
        loop {
            let sent = Instant::now();
            let swept =
                limit.page(&check, |most| storage.database.sweep(most), |swept| *swept as usize).await;
            let Some((_, true)) = swept else { break };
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
