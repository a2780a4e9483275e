//! The handle of a database.

use crate::{
    StorageError,
    commit::Backend,
    database::{self, Database, Install},
    shard::{
        Probation,
        lease_store::{LeaseStore, LeaseStores},
    },
};
use leasehold::store::SharedStore;
use std::{fmt, sync::Arc};

/// The database that keeps entities and checkpoints. The leases may be in any store, also in the same database.
///
/// Make one for each process, and clone it: it commits the turns of all kinds and shards together. On PostgreSQL, it has three
/// connections. They run on the runtime on which it was made, until the last clone and the last term that uses it are gone.
#[derive(Clone)]
pub struct Storage {
    pub(crate) backend: Arc<Backend>,
    pub(super) probation: Probation,
    lease_stores: Arc<LeaseStores>,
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
    /// role, or if the tables are missing, are older than those of release 0.1.6, or belong to a release that shuts this one out.
    /// No error shows a password.
    pub async fn connect(url: &str) -> Result<Self, StorageError> {
        Box::pin(Self::open(url, Install::ByAddress)).await
    }

    /// Like [`connect`](Self::connect), but first creates the tables that are missing. Any number of processes may do so at
    /// once, also beside running replicas. On PostgreSQL, the role must own the schema, or have the right to create it.
    ///
    /// It also upgrades the tables of an earlier release. If this role may not, or a backup is using them, it logs a warning, and
    /// then treats them as `connect` does: it works with those of release 0.1.6, and refuses older ones. `leasehold doctor --migrate`
    /// fails in both cases.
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
        database::postgres::install_sql(schema)
    }

    async fn open(url: &str, install: Install) -> Result<Self, StorageError> {
        Ok(Self::new(database::open(url, install).await?))
    }

    /// Starts the tasks of a storage on the current runtime.
    pub(crate) fn new(database: Arc<dyn Database>) -> Self {
        let backend = Backend::start(database);
        Self { probation: Probation::start(&backend), lease_stores: Arc::default(), backend }
    }

    pub(crate) fn database(&self) -> &Arc<dyn Database> {
        &self.backend.database
    }

    pub(super) fn lease_store(&self, store: &SharedStore) -> Arc<LeaseStore> {
        self.lease_stores.get(&self.backend, store)
    }
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Storage({})", self.database().address())
    }
}
