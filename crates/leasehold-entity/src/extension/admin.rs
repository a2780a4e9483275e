//! The database operations behind `leasehold entity` and `leasehold doctor`, as methods of [`Admin`]. Nothing
//! runs in the background, and most operations return their first error without retrying.
//!
//! A *kind* is all entities of one type, and is served by one *group* of shards. A *checkpoint* is a value
//! that the holder of a lease saves in the same database.

mod cause;
mod diagnosis;
mod failures;
mod filter;
mod rename;
mod repairs;
mod retention;
mod stuck;
mod versions;

pub use crate::database::{
    admin::{
        backlog::{Backlog, MOST_COUNTED, Order, Stuck},
        entities::{Alarm, Kind, Stored},
        rows::{Message, TaskRun},
        work::Work,
    },
    history::{Cursor, HistoryRow},
};
pub use failures::{Failures, Group};
pub use filter::Filter;
pub use rename::Renamed;
pub use repairs::{Action, Options, Page, Pages, Progress, Scope, Selection};
pub use retention::{Retention, RetentionPreview, Shortening};
pub use stuck::StuckKeys;

use crate::{
    MAX_JSON_BYTES, Storage, StorageError,
    api::{
        checkpoint::{SEPARATOR, key_of},
        stored_checkpoint::write_as_next_term,
    },
    check_name,
    database::{
        self, CHECKPOINT, Database, Fault, FaultKind, Install, Part, State,
        admin::Tables,
        history,
        messages::{Erasure, Mail},
        slot_of,
    },
    key::receipt::KEEP_RECEIPT,
};
use leasehold_runtime::{LeaseName, shards::Layout};
use serde::de::IgnoredAny;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The kind under which [`Admin::keys`] lists checkpoints.
pub const CHECKPOINTS: &str = CHECKPOINT;

/// Why an operation has failed, and whether it may have changed anything.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments or the configuration are invalid.
    #[error("{0}")]
    Usage(String),
    /// The operation failed without changing anything.
    #[error("{0}")]
    Unavailable(String),
    /// A change may have been made.
    #[error("{0}")]
    Unknown(String),
}

impl Error {
    /// Returns whether [`Admin::open`] has found no tables of entities, as in a database that has only feeds.
    #[must_use]
    pub fn is_without_tables(&self) -> bool {
        matches!(self, Self::Unavailable(why) if why.ends_with(crate::database::NO_TABLES))
    }
}

impl From<Fault> for Error {
    fn from(Fault { kind, why }: Fault) -> Self {
        if kind == FaultKind::Unknown { Self::Unknown(why) } else { Self::Unavailable(why) }
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Config(why) => Self::Usage(why),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

type Result<T> = std::result::Result<T, Error>;

/// The state and the stored work of a key. The fields are read by separate queries, so this is not a
/// consistent snapshot.
#[derive(Debug)]
pub struct Entity {
    pub kind: String,
    pub key: String,
    /// The index of the key's shard.
    pub shard: u32,
    /// The lease that the shard's leader holds.
    pub lease: LeaseName,
    /// The fencing token with which the shard was last claimed.
    pub fence: Option<i64>,
    pub state: Option<Stored>,
    pub alarm: Option<Alarm>,
    /// The key's rows, as `[timers, tasks, waiting messages, dead letters]`.
    pub rows: [Vec<Message>; 4],
}

/// An operator's connection to a database of entities. It needs no running replica.
#[allow(missing_debug_implementations, reason = "internal API, and `dyn Database` is not `Debug`")]
pub struct Admin {
    database: Arc<dyn Database>,
}

impl Admin {
    /// Opens the database at `url`.
    ///
    /// If `installs` is `true`, this also creates or upgrades the tables. The URL's `migrate` parameter has
    /// no effect on that.
    pub async fn open(url: &str, installs: bool) -> Result<Self> {
        let install = if installs { Install::Always } else { Install::Never };
        let database = Box::pin(database::open(url, install)).await?;
        if database.address() == "memory:" {
            return Err(Error::Usage("no other process can reach a database in memory".into()));
        }
        Self::new(database).await
    }

    /// Creates an `Admin` that shares the database connection of `storage`. Faults that the test cluster
    /// injects into `storage` therefore affect it too.
    pub async fn beside(storage: &Storage) -> Result<Self> {
        Self::new(storage.database().clone()).await
    }

    /// Wraps an open database. Fails if its tables are too old for this program.
    pub(crate) async fn new(database: Arc<dyn Database>) -> Result<Self> {
        let revision = database.revision().await.map_err(read_error)?;
        revision.check_supported(database.address()).map_err(Error::Unavailable)?;
        Ok(Self { database })
    }

    /// The address of the database, without user and password.
    #[must_use]
    pub fn address(&self) -> &str {
        self.database.address()
    }

    fn tables(&self) -> Tables<'_> {
        Tables { database: &*self.database }
    }

    /// Lists all kinds, sorted by name.
    pub async fn kinds(&self) -> Result<Vec<Kind>> {
        Ok(self.tables().kinds().await?)
    }

    /// Returns the group that serves a kind. Fails if the database does not know the kind.
    pub async fn layout(&self, kind: &str) -> Result<Layout> {
        let kind_info = self.kinds().await?.into_iter().find(|info| info.kind == kind).ok_or_else(|| {
            Error::Usage(format!(
                "{} has never had entities of the kind `{kind}`; `leasehold entity kinds` lists those that it has",
                self.address()
            ))
        })?;
        Layout::new(kind_info.group, kind_info.shards).map_err(|error| Error::Unavailable(error.to_string()))
    }

    /// Fails if the database does not know the kind.
    async fn require_kind(&self, kind: &str) -> Result<()> {
        self.layout(kind).await.map(drop)
    }

    /// Lists up to `limit` keys that have a stored state and start with `prefix`, in byte order.
    ///
    /// Only keys greater than `after` are listed. Pass `""` for the first page, and then the last key of the
    /// previous page.
    pub async fn keys(&self, kind: &str, prefix: &str, after: &str, limit: usize) -> Result<Vec<String>> {
        Ok(self.tables().keys(kind, prefix, after, limit).await?)
    }

    /// Reads what is stored for a key, with at most `limit` rows in each list of [`Entity::rows`].
    pub async fn entity(&self, kind: &str, key: &str, limit: usize) -> Result<Entity> {
        check_key(key)?;
        let layout = self.layout(kind).await?;
        let shard = layout.shard_of(key);
        let lease = layout.lease(shard);
        let tables = self.tables();
        let state = tables.state(kind, key).await?;
        let fence = tables.fence(kind, lease.as_str()).await?;
        let alarm = tables.alarm(kind, key).await?;
        let rows = [
            tables.timers(kind, key, limit).await?,
            tables.tasks(kind, key, limit).await?,
            tables.mailbox(kind, key, limit).await?,
            self.act(&Selection { kind, key: Some(key), id: None }, Action::List, limit).await?,
        ];
        Ok(Entity { kind: kind.into(), key: key.into(), shard, lease, fence, state, alarm, rows })
    }

    /// Reads up to `limit` entries of a key's history. Pages are also capped in size, so a short page does
    /// not mean that the history has ended.
    pub async fn history(
        &self,
        kind: &str,
        key: &str,
        cursor: Cursor,
        limit: usize,
    ) -> Result<Vec<HistoryRow>> {
        check_key(key)?;
        history::read(&*self.database, kind, key, cursor, limit).await.map_err(read_error)
    }

    /// Sends a message to a key, and returns the id of the message.
    pub async fn send(&self, kind: &str, key: &str, json: &str) -> Result<i64> {
        check_key(key)?;
        check_json("message", json)?;
        self.require_kind(kind).await?;
        Ok(self.tables().send(kind, key, json).await?)
    }

    /// Groups keys by the leases of their shards, for [`erase`](Self::erase). Duplicates are removed.
    pub async fn by_shard(&self, kind: &str, keys: Vec<String>) -> Result<BTreeMap<LeaseName, Vec<String>>> {
        let layout = self.layout(kind).await?;
        let mut shards = BTreeMap::<_, Vec<_>>::new();
        for key in BTreeSet::from_iter(keys) {
            check_key(&key)?;
            shards.entry(layout.lease(layout.shard_of(&key))).or_default().push(key);
        }
        Ok(shards)
    }

    /// Erases `keys`, like [`Turn::erase`](crate::Turn::erase). All of them must belong to the shard of
    /// `lease`; see [`by_shard`](Self::by_shard).
    ///
    /// This also fences off the shard's current leader: the commit uses a higher fencing token, so the
    /// leader's later writes are refused.
    ///
    /// Long histories are shortened before that commit, so entries may be gone even if this fails.
    ///
    /// Returns one flag per key, which is `true` if the key had a state just before the erasure.
    pub async fn erase(&self, kind: &str, lease: &LeaseName, keys: &[String]) -> Result<Vec<bool>> {
        let tables = self.tables();
        let mut had_state = Vec::new();
        for key in keys {
            // Shorten the history first. The commit deletes only a limited number of entries, and there may
            // be no running replica to sweep the rest.
            tables.shorten_history(kind, key, history::entries_per_erasure(keys.len())).await?;
            had_state.push(tables.has_state(kind, key).await?);
        }
        let mail = |key: &str| {
            let erasure = Some(Erasure { slot: slot_of(key), call_id: None, keep: KEEP_RECEIPT });
            Arc::new(Mail { erasure, cancels_all: true, ..Mail::default() })
        };
        let writes = || Part {
            states: keys.iter().map(|key| (key.as_str().into(), None)).collect(),
            alarms: keys.iter().map(|key| (key.as_str().into(), None)).collect(),
            mail: keys.iter().map(|key| (key.as_str().into(), mail(key))).collect(),
            ..Part::default()
        };
        write_as_next_term(&*self.database, kind, lease.as_str(), writes).await?;
        Ok(had_state)
    }

    /// Reads a checkpoint of a lease, or returns `None` if it has no value.
    pub async fn checkpoint(&self, lease: &LeaseName, name: Option<&str>) -> Result<Option<Stored>> {
        let key = key_of(lease.as_str(), name)?;
        Ok(self.tables().state(CHECKPOINT, &key).await?)
    }

    /// Like [`StoredCheckpoint::reset`](crate::StoredCheckpoint::reset), but stores the given JSON verbatim.
    /// This fences off the checkpoint's current writer.
    pub async fn reset(&self, lease: &LeaseName, name: Option<&str>, value: &Stored) -> Result<()> {
        check_json("checkpoint", &value.json)?;
        let key = key_of(lease.as_str(), name)?;
        let state = State { version: value.version.into(), json: value.json.clone().into() };
        let writes = || Part { states: vec![(key.clone(), Some(state.clone()))], ..Part::default() };
        write_as_next_term(&*self.database, CHECKPOINT, &key, writes).await?;
        Ok(())
    }
}

/// Splits the key of a checkpoint into its lease and its name.
#[must_use]
pub fn lease_and_name(key: &str) -> (&str, Option<&str>) {
    match key.split_once(SEPARATOR) {
        Some((lease, name)) => (lease, Some(name)),
        None => (key, None),
    }
}

/// Returns the `GRANT` statements that a role needs to serve entities. `schema` is the lease store's schema,
/// from which the name of the entities' schema is derived.
#[cfg(feature = "postgres")]
#[must_use]
pub fn grants_sql(schema: &leasehold_postgres::Schema, role: &str) -> String {
    let schema = crate::database::postgres::schema_of(schema);
    let role = role.replace('"', "\"\"");
    ["USAGE ON", "SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN", "EXECUTE ON ALL FUNCTIONS IN"]
        .map(|rights| format!("GRANT {rights} SCHEMA \"{schema}\" TO \"{role}\";\n"))
        .concat()
}

/// Converts the failure of a read, which has changed nothing even if its answer was lost.
fn read_error(fault: Fault) -> Error {
    Error::Unavailable(fault.why)
}

fn check_key(key: &str) -> Result<()> {
    check_name("key", key).map_err(Error::Usage)
}

fn check_json(what: &str, json: &str) -> Result<()> {
    if json.len() > MAX_JSON_BYTES {
        return Err(Error::Usage(format!("the {what} has more than {MAX_JSON_BYTES} bytes")));
    }
    let parsed = serde_json::from_str::<IgnoredAny>(json);
    parsed.map(drop).map_err(|why| Error::Usage(format!("the {what} is not JSON: {why}")))
}
