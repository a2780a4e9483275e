//! [`Storage`], a process's connection to its database. The sibling modules add its methods for hosts,
//! checkpoints, histories, checks and bulk sends.

use crate::{
    StorageError,
    commit::Backend,
    database::{self, Database, Install},
    shard::{
        Screening,
        lease_store::{LeaseStore, LeaseStores},
    },
};
use leasehold_core::{SharedStore, driver::address::normalize};
use leasehold_runtime::Fence;
use std::{
    fmt,
    sync::{Arc, Mutex, Weak},
};

/// The database that keeps entities and checkpoints. Leases can be kept in any store, including this same
/// database.
///
/// Create one `Storage` per process and clone it, so that the commits of all kinds and shards are batched
/// together. On PostgreSQL, it opens three connections, which are driven by the runtime that created it. They
/// close once all clones are dropped and every term (tenure of a lease) that uses them has ended.
///
/// # Faults of the database
/// * While the server refuses new connections, the process goes on more slowly with those that are open.
/// * If the requests of one replica fail for 7 s, or hang for about 12 s, its shards move to a replica that
///   can use the database. If its commits wait for a synchronous standby that is gone, as on a former
///   primary, they move after about 20 s.
/// * If the row of a key is locked, damaged, or rejected by a constraint, its turn fails. So do the later
///   calls of that key that have already run, unless the turn was for a message, in which case they are
///   retried.
/// * If the database refuses maintenance, such as the deletion of expired rows, the log warns once an hour,
///   and all other work goes on.
/// * With row-level security, the replicas' role needs a policy with `USING (true)`. Otherwise calls wait.
///
/// # Copies of the database
/// All replicas of a group must use the same database. The check for this takes a copy on another server for
/// the original, if the copy has the same name.
///
/// The database remembers the lease store with which each kind and each checkpoint was first used, and
/// refuses replicas with another store. A copy remembers no store if it is in another file, has another name,
/// or was restored from a dump on another server.
///
/// If the lease store has lost its data, the next start takes 3 s longer, and the database then recognizes
/// the store by its URL. So it can tell two stores with the same URL apart only while the first has running
/// replicas.
///
/// # Example
/// This saves a checkpoint under a lease. To serve entities, see [`Host`](crate::Host).
///
/// ```
/// # use leasehold::entity::prelude::*;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), BoxError> {
/// let storage = Storage::connect("memory:").await?;
/// let node = Node::connect("memory:").await?;
/// let saved = storage.stored_checkpoint("feed");
///
/// let run = node.lease("feed").hold(move |term| async move {
///     let mut checkpoint = storage.checkpoint(&term).await?;
///     checkpoint.save(1, &42_u64).await
/// });
/// assert!(run.await?.lost.is_none());
/// assert_eq!(saved.load::<u64>(1).await?, Some(42));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Storage {
    /// The database, and the background tasks that batch its reads and commits.
    pub(crate) backend: Arc<Backend>,
    /// Identifies stored work that crashes the process.
    pub(super) screening: Screening,
    /// The lease stores that this process uses with this database.
    lease_stores: Arc<LeaseStores>,
    /// The bulk sends that were reported as done. Each entry lives as long as its term.
    pub(super) finished_sends: Arc<Mutex<Vec<Weak<FinishedSend>>>>,
    is_read_only: bool,
}

/// Records that a bulk send was reported as done to the current holder of its lease, so that a second send
/// under the same lease can be refused.
#[derive(PartialEq, Eq)]
pub(super) struct FinishedSend {
    /// The key of the send's checkpoint.
    pub(super) checkpoint: String,
    /// The fencing token of the holder.
    pub(super) fence: Fence,
}

impl Storage {
    /// Opens a database. Addresses are those of the [stores](leasehold_runtime::connect).
    ///
    /// * `postgres://…`, with the feature `postgres`. The tables must be [installed](Self::install), unless
    ///   the address has `migrate=true`. They are in the schema `leasehold_entity`, or with `schema=NAME` in
    ///   `NAME_entity`.
    /// * `sqlite:PATH`, for the processes of one host. The file and the tables, whose names begin with
    ///   `leasehold_entity_`, are created if they are missing. The file may have other tables, must be in
    ///   UTF-8, and is switched to a write-ahead log. A new file also gets the tables of a store, so that it
    ///   can keep the leases too.
    /// * `memory:`, for tests: a new database that only clones share. Its alarms and timers follow tokio's
    ///   clock, which may be paused.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if:
    ///
    /// * The address is invalid, or the database is unreachable.
    /// * Row-level security may hide rows from the role.
    /// * The tables are missing, must be migrated first, or belong to an incompatible newer release.
    ///
    /// Errors never include the password.
    pub async fn connect(url: &str) -> Result<Self, StorageError> {
        Box::pin(Self::open(url, Install::ByAddress)).await
    }

    /// Like [`connect`](Self::connect), but first creates the tables that are missing. Any number of
    /// processes may call this concurrently, even while replicas are running. On PostgreSQL, the role must
    /// own the schema, or have the right to create it.
    ///
    /// This also upgrades the tables of an earlier release. If the role lacks the privileges, or a backup is
    /// using the tables, the upgrade is skipped with a warning, whereas `leasehold doctor --migrate` would
    /// fail. As with `connect`, the tables of the last release are then accepted.
    ///
    /// # Errors
    /// Like [`connect`](Self::connect).
    pub async fn install(url: &str) -> Result<Self, StorageError> {
        Box::pin(Self::open(url, Install::Always)).await
    }

    /// Opens a database only to read it: for [histories](Self::history), [stored
    /// checkpoints](Self::stored_checkpoint) and a [check](Self::check). It never creates or upgrades tables,
    /// or deletes expired rows, even if the address has `migrate=true`. Each method that would write fails
    /// with [`StorageError::Config`].
    ///
    /// On PostgreSQL, the role needs only `USAGE` on the schema and `SELECT` on its tables, and may have
    /// `default_transaction_read_only`. A standby is refused.
    ///
    /// # Errors
    /// Like [`connect`](Self::connect).
    pub async fn connect_read_only(url: &str) -> Result<Self, StorageError> {
        let database = Box::pin(database::open(&with_allow_read_only(url), Install::Never)).await?;
        Ok(Self { is_read_only: true, ..Self::without_upkeep(database) })
    }

    /// Returns the SQL that [`install`](Self::install) runs on PostgreSQL, for use in your own migrations.
    /// The script preserves the session's settings, and begins by listing the privileges that other roles
    /// need. `schema` is the `schema` parameter of the address, by default `leasehold`.
    ///
    /// # Errors
    /// [`StorageError::Config`] for an invalid name.
    #[cfg(feature = "postgres")]
    pub fn postgres_sql(schema: &str) -> Result<String, StorageError> {
        database::postgres::install_sql(schema)
    }

    async fn open(url: &str, install: Install) -> Result<Self, StorageError> {
        Ok(Self::new(database::open(url, install).await?))
    }

    /// Creates a storage, and spawns its background work on the current runtime.
    pub(crate) fn new(database: Arc<dyn Database>) -> Self {
        let storage = Self::without_upkeep(database);
        storage.backend.start_upkeep();
        storage
    }

    /// Like [`new`](Self::new), but without the periodic maintenance, which writes to the database.
    fn without_upkeep(database: Arc<dyn Database>) -> Self {
        let backend = Backend::start(database);
        Self {
            screening: Screening::start(&backend),
            lease_stores: Arc::default(),
            finished_sends: Arc::default(),
            backend,
            is_read_only: false,
        }
    }

    /// Fails if the storage was opened with [`connect_read_only`](Self::connect_read_only).
    pub(super) fn require_writable(&self) -> Result<(), StorageError> {
        if !self.is_read_only {
            return Ok(());
        }
        let address = self.database().address();
        Err(StorageError::Config(format!(
            "{address} was opened only for reading: use `Storage::connect` to change it"
        )))
    }

    pub(crate) fn database(&self) -> &Arc<dyn Database> {
        &self.backend.database
    }

    /// Returns the handle that binds this database's kinds and checkpoints to the lease store `store`.
    pub(super) fn lease_store(&self, store: &SharedStore) -> Arc<LeaseStore> {
        self.lease_stores.get(&self.backend, store)
    }
}

/// Adds `allow_read_only=true` to a PostgreSQL address that does not set this parameter. Without it, the
/// driver assumes that a read-only session means that it has reached the wrong server.
fn with_allow_read_only(url: &str) -> String {
    match normalize(url) {
        Ok(url) if url.starts_with("postgres") && !url.contains("allow_read_only=") => {
            let separator = if url.contains('?') { '&' } else { '?' };
            format!("{url}{separator}allow_read_only=true")
        }
        _ => url.to_owned(),
    }
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Storage({})", self.database().address())
    }
}
