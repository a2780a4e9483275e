//! Binds each kind of entity and each checkpoint to one lease store. The fencing tokens of two stores are
//! unrelated, so their leaders would keep fencing each other out.
//!
//! A store is identified by a random id, which it keeps in a *roster* (a list whose entries expire). A
//! *binding*, a row of the table `lease_store`, has that id and the store's address. If a process does not
//! find the bound id in its store, it either uses another store, or the store has lost its data. A *contest*
//! tells these apart:
//!
//! 1. The process marks the binding as contested, and waits.
//! 2. Running replicas of the bound store *object*: they raise a counter in the row, and announce the id
//!    again.
//! 3. If the id now appears in the process's store, it is the same store.
//! 4. Otherwise the process takes the binding over only if nobody has objected, and the addresses are equal.

use crate::{
    StorageError, TARGET,
    commit::{Backend, health::Check, upkeep::Upkeep},
    database::{CHECKPOINT, Database, lease_stores},
    lock,
};
use leasehold_core::{AttemptId, Candidacy, SharedStore, StoreError, Verb};
use leasehold_runtime::{LeaseName, ReplicaId, StoreHandle};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The name of the roster that holds the store's ids.
const ROSTER: &str = "leasehold/store-id";
/// How long the store keeps an id. It is long, so that a restart of all replicas finds the id without a
/// contest.
const ID_TTL: Duration = Duration::from_hours(24);
/// How many times an id is announced within its TTL. A failed announcement is not retried, so many may fail.
const ANNOUNCEMENTS_PER_TTL: u32 = 24;
/// How often a process looks for contests. A contest lasts at least three times as long, so a running replica
/// objects in time.
const OBJECT_EVERY: Duration = Duration::from_secs(1);
/// How many times a contested row is read. A count, unlike a deadline, gives other replicas more time to
/// object when the database or the store is slow.
const CONTEST_READS: u32 = 12;
/// The pause before each of these reads. Together they take 3 s.
const CONTEST_PAUSE: Duration = Duration::from_millis(250);
/// How many rounds a check makes before it gives up. Every change of the binding needs another round, even a
/// change by the check itself.
const MAX_ROUNDS: usize = 4;

/// A lease store, paired with the database that holds its bindings. Until this value is dropped, a background
/// task objects whenever one of those bindings is contested.
pub(crate) struct LeaseStore {
    database: Arc<dyn Database>,
    store: StoreHandle,
    /// The ids of the store that this process has seen. A store has several if processes have chosen one at
    /// the same time.
    ids: Mutex<BTreeSet<AttemptId>>,
}

/// The rows that belong to one store: all entities of a kind, or the checkpoints of one lease.
#[derive(Clone, Copy)]
pub(crate) enum Scope<'a> {
    Kind(&'a str),
    Checkpoint(&'a LeaseName),
}

impl<'a> Scope<'a> {
    /// The kind and the lease that identify the binding. The binding of a kind has no lease.
    fn key(self) -> lease_stores::Key<'a> {
        match self {
            Self::Kind(kind) => [kind, ""],
            Self::Checkpoint(lease) => [CHECKPOINT, lease.as_str()],
        }
    }
}

/// What to do with rows that belong to no store yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUnbound {
    Leave,
    Bind,
}

/// A row of the table `lease_store`.
struct Binding {
    id: AttemptId,
    address: String,
    /// A counter that the replicas of the bound store raise to answer a contest.
    objections: i64,
}

/// The lease stores that use one database in this process.
#[derive(Default)]
pub(crate) struct LeaseStores(Mutex<Vec<Weak<LeaseStore>>>);

impl LeaseStores {
    /// Returns the handle for `store`. The first call also starts the task that answers contests.
    pub(crate) fn get(&self, backend: &Backend, store: &SharedStore) -> Arc<LeaseStore> {
        let mut stores = lock(&self.0);
        stores.retain(|entry| entry.strong_count() > 0);
        let entry =
            stores.iter().filter_map(Weak::upgrade).find(|entry| Arc::ptr_eq(entry.store.shared(), store));
        if let Some(entry) = entry {
            return entry;
        }

        let new = Arc::new(LeaseStore {
            database: backend.database.clone(),
            store: StoreHandle::new(store.clone()),
            ids: Mutex::default(),
        });
        stores.push(Arc::downgrade(&new));
        let weak = Arc::downgrade(&new);
        backend
            .health
            .supervise("the search for contests", move |check| answer_contests(weak.clone(), check));
        new
    }
}

impl LeaseStore {
    /// Fails with [`StorageError::Config`] if the rows belong to another store.
    ///
    /// If the bound id is unknown, this runs a contest, which takes about 3 s and may rebind the rows to this
    /// store.
    pub(crate) async fn check(&self, scope: Scope<'_>) -> Result<(), StorageError> {
        self.check_or_bind(scope, IfUnbound::Leave).await
    }

    /// Like [`check`](Self::check), but also binds the rows to this store if they are unbound.
    pub(crate) async fn bind(&self, scope: Scope<'_>) -> Result<(), StorageError> {
        self.check_or_bind(scope, IfUnbound::Bind).await
    }

    async fn check_or_bind(&self, scope: Scope<'_>, if_unbound: IfUnbound) -> Result<(), StorageError> {
        for _ in 0..MAX_ROUNDS {
            match self.read_binding(scope).await? {
                Some(binding) => {
                    let is_this_store = self.adopt_if_same_store(&binding).await?;
                    if is_this_store {
                        return Ok(());
                    }
                    self.contest(scope, binding).await?;
                }
                None if if_unbound == IfUnbound::Bind => self.write_binding(scope, None).await?,
                None => return Ok(()),
            }
        }
        Err(StorageError::Database(format!("{} keeps changing", self.database.table("lease_store"))))
    }

    /// Marks the binding as contested, and waits for objections. Takes the binding over if there are none and
    /// the addresses match. `Ok` means that the caller must read the binding again.
    async fn contest(&self, scope: Scope<'_>, binding: Binding) -> Result<(), StorageError> {
        lease_stores::contest(&*self.database, scope.key()).await?;
        let mut has_replicas = false;
        for _ in 0..CONTEST_READS {
            sleep(CONTEST_PAUSE).await;
            let Some(current_binding) = self.read_binding(scope).await? else { return Ok(()) };
            if current_binding.id != binding.id {
                return Ok(());
            }
            // A replica that objects also announces the id again, which shows whether its store is this one.
            let is_this_store = self.adopt_if_same_store(&current_binding).await?;
            if is_this_store {
                return Ok(());
            }
            has_replicas = current_binding.objections != binding.objections;
        }

        if has_replicas || binding.address != self.store.address() {
            return Err(self.refusal(scope, &binding, has_replicas));
        }
        tracing::info!(
            target: TARGET, store = binding.address,
            "the store of the leases is taken to have lost its data"
        );
        self.write_binding(scope, Some(binding.id)).await
    }

    /// Builds the error for rows that belong to another store. `has_replicas` means that a replica of that
    /// store has objected.
    fn refusal(&self, scope: Scope<'_>, binding: &Binding, has_replicas: bool) -> StorageError {
        let quote = |text: &str| text.replace('\'', "''");
        let what = match scope {
            Scope::Kind(kind) => format!("the entities of the kind `{kind}`"),
            Scope::Checkpoint(lease) => format!("the checkpoint of {lease}"),
        };
        let condition = match scope {
            Scope::Kind(kind) => format!("kind = '{}'", quote(kind)),
            Scope::Checkpoint(lease) => format!("lease = '{}'", quote(lease.as_str())),
        };
        StorageError::Config(format!(
            "{database} keeps {what} for {replicas_of}another store of leases, at {bound_store}, \
             and this process uses the one at {this_store}: \
             correct the address of the store or of the database. To move to this store, \
             stop the replicas of the other, and run: DELETE FROM {table} WHERE {condition}",
            database = self.database.address(),
            replicas_of = if has_replicas { "the running replicas of " } else { "" },
            bound_store = binding.address,
            this_store = self.store.address(),
            table = self.database.table("lease_store"),
        ))
    }

    async fn read_binding(&self, scope: Scope<'_>) -> Result<Option<Binding>, StorageError> {
        let Some(row) = lease_stores::find(&*self.database, scope.key()).await? else { return Ok(None) };
        let Some(id) = AttemptId::from_hex(&row.id) else {
            return Err(StorageError::Config(format!(
                "{} has an invalid id",
                self.database.table("lease_store")
            )));
        };
        Ok(Some(Binding { id, address: row.address, objections: row.objections }))
    }

    /// Binds the rows to this store, if they are unbound or still belong to `former`.
    async fn write_binding(&self, scope: Scope<'_>, former: Option<AttemptId>) -> Result<(), StorageError> {
        let id = self.get_or_create_id().await?;
        let former_hex = former.map(|id| id.to_hex()).unwrap_or_default();
        lease_stores::put(&*self.database, scope.key(), &id.to_hex(), self.store.address(), &former_hex)
            .await?;
        Ok(())
    }

    /// Returns an id of this store: a cached one, else one from its roster, else a new one.
    /// In the last two cases, the id is cached and announced.
    async fn get_or_create_id(&self) -> Result<AttemptId, StorageError> {
        let cached_id = lock(&self.ids).first().copied();
        if let Some(id) = cached_id {
            return Ok(id);
        }
        let stored_id = self.stored_ids().await?.first().copied();
        let id = {
            // Another task may have chosen an id during the read. If so, that one wins.
            let mut ids = lock(&self.ids);
            let id = ids.first().copied().or(stored_id).unwrap_or_else(AttemptId::random);
            ids.insert(id);
            id
        };
        self.announce().await?;
        Ok(id)
    }

    /// Returns whether a binding refers to this store.
    ///
    /// If the id is in the store's roster but new to this process, this also caches and announces the id, and
    /// updates the store's address in the database.
    async fn adopt_if_same_store(&self, Binding { id, address, .. }: &Binding) -> Result<bool, StorageError> {
        if lock(&self.ids).contains(id) {
            return Ok(true);
        }
        if !self.stored_ids().await?.contains(id) {
            return Ok(false);
        }
        let is_new = lock(&self.ids).insert(*id);
        if is_new {
            self.announce().await?;
            if address != self.store.address() {
                lease_stores::set_address(&*self.database, &id.to_hex(), self.store.address()).await?;
            }
        }
        Ok(true)
    }

    async fn stored_ids(&self) -> Result<Vec<AttemptId>, StorageError> {
        let entries = self.store.candidates(&roster()).await.map_err(store_failed)?;
        Ok(entries.iter().map(|entry| entry.id).collect())
    }

    fn id_ttl(&self) -> Duration {
        ID_TTL.min(self.store.capabilities().max_ttl)
    }

    /// Writes all known ids to the store's roster, or refreshes them.
    async fn announce(&self) -> Result<(), StorageError> {
        let replica = ReplicaId::new("store").expect("a valid name");
        let entry = |id: &AttemptId| {
            (Candidacy { name: roster(), replica: replica.clone(), id: *id, priority: 0 }, self.id_ttl())
        };
        let entries: Vec<_> = lock(&self.ids).iter().map(entry).collect();
        self.store
            .ask(Verb::Announce, || self.store.shared().announce_all(&entries))
            .await
            .map_err(store_failed)
    }
}

/// Objects to contests, and refreshes the ids in the store's roster. A failed refresh is not logged, because
/// the store's other users report its failures.
async fn answer_contests(weak: Weak<LeaseStore>, check: Check) {
    let mut upkeep = Upkeep::new(check);
    let mut announced_at = Instant::now();
    loop {
        sleep(OBJECT_EVERY).await;
        let Some(lease_store) = weak.upgrade() else { return };
        if lock(&lease_store.ids).is_empty() {
            continue;
        }

        let database = &*lease_store.database;
        let mut contested = upkeep.run(database, lease_stores::contested(database)).await.unwrap_or_default();
        contested.retain(|id| AttemptId::from_hex(id).is_some_and(|id| lock(&lease_store.ids).contains(&id)));
        if !contested.is_empty() || announced_at.elapsed() >= lease_store.id_ttl() / ANNOUNCEMENTS_PER_TTL {
            announced_at = Instant::now();
            // A store that hangs must not delay the objection.
            let lease_store = lease_store.clone();
            tokio::spawn(async move { lease_store.announce().await });
        }
        for id in contested {
            upkeep.run(database, lease_stores::object(database, &id)).await;
        }
    }
}

fn roster() -> LeaseName {
    LeaseName::new(ROSTER).expect("a valid name")
}

fn store_failed(error: StoreError) -> StorageError {
    StorageError::Database(error.to_string())
}
