//! Which store of leases may decide on which rows. The terms of two stores would outrank each other without end.
//!
//! The table `lease_store` names a store for each kind and each checkpoint, by a random id that the store keeps in a roster. A
//! store that lacks the id is another one, or has lost its data. To find out, a process marks the row as contested. Running
//! replicas of the row's store object, and announce the id again. If there are none, the address decides.

use crate::{
    StorageError, TARGET,
    commit::{Backend, health::Check, upkeep::Upkeep},
    database::{CHECKPOINT, Database, Fault},
    lock,
};
use leasehold::{
    LeaseName, ReplicaId, StoreHandle,
    store::{AttemptId, Candidacy, SharedStore, StoreError, Verb},
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};

const ROSTER: &str = "leasehold/store-id";
const ID_TTL: Duration = Duration::from_hours(24);
const OBJECT_EVERY: Duration = Duration::from_secs(1);
/// How often a contested row is read, and the pause before each. So a slow database or store gives the others more time.
const CONTEST: (u32, Duration) = (12, Duration::from_millis(250));
/// How often a check begins again because the row has changed.
const ROUNDS: usize = 4;

// A row that came with a copy of the database does not count.
const FIND: &str = "SELECT id, address, CAST(objections AS text) FROM @lease_store
    WHERE kind = $1 AND lease = $2 AND instance = @instance";
const PUT: &str = "INSERT INTO @lease_store AS t (kind, lease, id, address, instance) VALUES ($1, $2, $3, $4, @instance)
    ON CONFLICT (kind, lease) DO UPDATE SET id = $3, address = $4, instance = excluded.instance, is_contested = false
    WHERE t.id = $5 OR t.instance <> excluded.instance";
const SET_ADDRESS: &str = "UPDATE @lease_store SET address = $2 WHERE id = $1";
const SET_CONTESTED: &str = "UPDATE @lease_store SET is_contested = true WHERE kind = $1 AND lease = $2";
const CONTESTED: &str = "SELECT DISTINCT id FROM @lease_store WHERE is_contested";
const OBJECT: &str = "UPDATE @lease_store @indexed_by(lease_store_contested)
    SET is_contested = false, objections = objections + 1 WHERE is_contested AND id = $1";

/// A store of leases, as one database knows it. While this lives, it objects to other stores that want its rows.
pub(crate) struct LeaseStore {
    database: Arc<dyn Database>,
    store: StoreHandle,
    /// Its ids that this process has met. It has several if processes have chosen one at the same time.
    ids: Mutex<BTreeSet<AttemptId>>,
    lacks_table: AtomicBool,
}

/// All entities of a kind, or one checkpoint.
#[derive(Clone, Copy)]
pub(crate) enum Rows<'a> {
    Kind(&'a str),
    Checkpoint(&'a LeaseName),
}

impl<'a> Rows<'a> {
    fn key(self) -> [&'a str; 2] {
        match self {
            Self::Kind(kind) => [kind, ""],
            Self::Checkpoint(lease) => [CHECKPOINT, lease.as_str()],
        }
    }
}

struct Binding {
    id: AttemptId,
    address: String,
    objections: String,
}

/// Those that use one database in this process.
#[derive(Default)]
pub(crate) struct LeaseStores(Mutex<Vec<Weak<LeaseStore>>>);

impl LeaseStores {
    pub(crate) fn get(&self, backend: &Backend, store: &SharedStore) -> Arc<LeaseStore> {
        let mut all = lock(&self.0);
        all.retain(|known| known.strong_count() > 0);
        let known =
            all.iter().filter_map(Weak::upgrade).find(|known| Arc::ptr_eq(known.store.shared(), store));
        known.unwrap_or_else(|| {
            let (database, store) = (backend.database.clone(), StoreHandle::new(store.clone()));
            let new =
                Arc::new(LeaseStore { database, store, ids: Mutex::default(), lacks_table: false.into() });
            all.push(Arc::downgrade(&new));
            let weak = Arc::downgrade(&new);
            backend.health.supervise("the search for contests", move |check| defend(weak.clone(), check));
            new
        })
    }
}

impl LeaseStore {
    /// Fails with [`StorageError::Config`] if the rows belong to another store.
    pub(crate) async fn check(&self, rows: Rows<'_>) -> Result<(), StorageError> {
        self.decide(rows, false).await
    }

    /// Like [`check`](Self::check), and takes rows that belong to no store.
    pub(crate) async fn bind(&self, rows: Rows<'_>) -> Result<(), StorageError> {
        self.decide(rows, true).await
    }

    async fn decide(&self, rows: Rows<'_>, binds: bool) -> Result<(), StorageError> {
        for _ in 0..ROUNDS {
            match self.find(rows).await? {
                Some(binding) if self.is_own(&binding).await? => return Ok(()),
                Some(binding) => self.contest(rows, binding).await?,
                None if binds && !self.lacks_table.load(Relaxed) => self.put(rows, None).await?,
                None => return Ok(()),
            }
        }
        Err(StorageError::Database(format!("{} keeps changing", self.database.table("lease_store"))))
    }

    /// Returns when the binding is to be read again.
    async fn contest(&self, rows: Rows<'_>, binding: Binding) -> Result<(), StorageError> {
        self.database.query(SET_CONTESTED, &rows.key()).await?;
        let mut has_replicas = false;
        for _ in 0..CONTEST.0 {
            sleep(CONTEST.1).await;
            match self.find(rows).await? {
                Some(later) if later.id == binding.id && !self.is_own(&later).await? => {
                    has_replicas = later.objections != binding.objections;
                }
                _ => return Ok(()),
            }
        }
        if has_replicas || binding.address != self.store.address() {
            return Err(self.refusal(rows, &binding, has_replicas));
        }
        tracing::info!(target: TARGET, store = binding.address, "the store of the leases is taken to have lost its data");
        self.put(rows, Some(binding.id)).await
    }

    fn refusal(&self, rows: Rows<'_>, theirs: &Binding, has_replicas: bool) -> StorageError {
        let quote = |text: &str| text.replace('\'', "''");
        let (what, condition) = match rows {
            Rows::Kind(kind) => {
                (format!("the entities of the kind `{kind}`"), format!("kind = '{}'", quote(kind)))
            }
            Rows::Checkpoint(lease) => {
                (format!("the checkpoint of {lease}"), format!("lease = '{}'", quote(lease.as_str())))
            }
        };
        StorageError::Config(format!(
            "{} keeps {what} for {}another store of leases, at {}, and this process uses the one at {}: correct the address of \
             the store or of the database. To move to this store, stop the replicas of the other, and run: DELETE FROM {} WHERE \
             {condition}",
            self.database.address(),
            if has_replicas { "the running replicas of " } else { "" },
            theirs.address,
            self.store.address(),
            self.database.table("lease_store"),
        ))
    }

    /// Finds no rows if the table is missing. Only a failure raises that question.
    async fn select(&self, sql: &'static str, values: &[&str]) -> Result<Vec<Vec<String>>, Fault> {
        if !self.lacks_table.load(Relaxed)
            && let Ok(rows) = self.database.query(sql, values).await
        {
            return Ok(rows);
        }
        let has_table = self.database.has_table("lease_store").await?;
        self.lacks_table.store(!has_table, Relaxed);
        if has_table { self.database.query(sql, values).await } else { Ok(Vec::new()) }
    }

    async fn find(&self, rows: Rows<'_>) -> Result<Option<Binding>, StorageError> {
        let row = self.select(FIND, &rows.key()).await?.pop();
        let read = |row: Vec<String>| {
            let [id, address, objections] = row.try_into().ok()?;
            Some(Binding { id: AttemptId::from_hex(&id)?, address, objections })
        };
        let damaged =
            || StorageError::Config(format!("{} has an invalid id", self.database.table("lease_store")));
        row.map(|row| read(row).ok_or_else(damaged)).transpose()
    }

    /// Gives the rows to this store, if they still belong to `former`.
    async fn put(&self, rows: Rows<'_>, former: Option<AttemptId>) -> Result<(), StorageError> {
        let known = lock(&self.ids).first().copied();
        let id = match known {
            Some(id) => id,
            None => {
                let stored = self.stored_ids().await?.first().copied();
                let id = {
                    // Of the terms that ask at once, the first one chooses.
                    let mut ids = lock(&self.ids);
                    let id = ids.first().copied().or(stored).unwrap_or_else(AttemptId::random);
                    ids.insert(id);
                    id
                };
                self.announce().await.map(|()| id)?
            }
        };
        let ([kind, lease], former) = (rows.key(), former.map(|id| id.to_hex()).unwrap_or_default());
        self.database.query(PUT, &[kind, lease, &id.to_hex(), self.store.address(), &former]).await?;
        Ok(())
    }

    async fn is_own(&self, Binding { id, address, .. }: &Binding) -> Result<bool, StorageError> {
        if lock(&self.ids).contains(id) {
            return Ok(true);
        }
        if !self.stored_ids().await?.contains(id) {
            return Ok(false);
        }
        if lock(&self.ids).insert(*id) {
            self.announce().await?;
            if address != self.store.address() {
                self.database.query(SET_ADDRESS, &[&id.to_hex(), self.store.address()]).await?;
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

/// Objects to contests, and keeps the ids in the store. Others report the failures of the store.
async fn defend(weak: Weak<LeaseStore>, check: Check) {
    let mut upkeep = Upkeep::new(check);
    let mut announced = Instant::now();
    loop {
        sleep(OBJECT_EVERY).await;
        let Some(own) = weak.upgrade() else { return };
        if lock(&own.ids).is_empty() {
            continue;
        }
        let mut contested =
            upkeep.run(&*own.database, own.select(CONTESTED, &[])).await.unwrap_or_default().concat();
        contested.retain(|id| AttemptId::from_hex(id).is_some_and(|id| lock(&own.ids).contains(&id)));
        if !contested.is_empty() || announced.elapsed() >= own.id_ttl() / 24 {
            announced = Instant::now();
            // A store that hangs must not delay the objection.
            let own = own.clone();
            tokio::spawn(async move { own.announce().await });
        }
        for id in contested {
            upkeep.run(&*own.database, own.database.query(OBJECT, &[&id])).await;
        }
    }
}

fn roster() -> LeaseName {
    LeaseName::new(ROSTER).expect("a valid name")
}

fn store_failed(error: StoreError) -> StorageError {
    StorageError::Database(error.to_string())
}
