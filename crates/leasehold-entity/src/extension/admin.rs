//! What `leasehold entity` and `leasehold doctor` do in a database. Each request is tried once, and nothing runs in the background.

mod diagnosis;
mod repairs;
mod retention;
mod rows;
mod stuck;
mod versions;

pub use crate::database::history::{Cursor, HistoryRow};
pub use repairs::{Action, Pages, Selection};
pub use retention::{Retention, Shortening};
pub use rows::{Message, TaskRun};
pub use stuck::{Backlog, MOST_COUNTED, Order, Stuck, StuckKeys};

use crate::{
    MAX_JSON_BYTES, Storage, StorageError,
    api::{
        checkpoint::{SEPARATOR, key_of},
        stored_checkpoint::write_as_next_term,
    },
    check_name,
    database::{
        self, CHECKPOINT, Database, Fault, FaultKind, Install, Part, State,
        columns::Columns,
        history::{self, ERASED_AT_ONCE},
        messages::{Erasure, Mail},
        slot_of,
    },
    key::receipt::{ALARM_ERROR, KEEP_RECEIPT},
};
use leasehold::{LeaseName, shards::Layout};
use serde::{Serialize, de::IgnoredAny};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The kind under which [`Admin::keys`] lists checkpoints.
pub const CHECKPOINTS: &str = CHECKPOINT;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request cannot work.
    #[error("{0}")]
    Usage(String),
    /// Nothing was changed.
    #[error("{0}")]
    Unavailable(String),
    /// A change may have been made.
    #[error("{0}")]
    Unknown(String),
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

/// A kind, and the group that serves it.
#[derive(Debug, Serialize)]
pub struct Kind {
    pub kind: String,
    pub group: String,
    pub shards: u32,
}

/// The state of an entity, or the value of a checkpoint. SQLite does not check that it is JSON.
#[derive(Debug)]
pub struct Stored {
    pub version: u32,
    pub json: String,
}

#[derive(Debug, Serialize)]
pub struct Alarm {
    pub due_at_ms: Option<i64>,
    pub failures: i64,
    /// Of its latest failure, for an hour.
    pub error: Option<String>,
}

/// All that is stored for a key. Its parts are read one after the other.
#[derive(Debug)]
pub struct Entity {
    pub kind: String,
    pub key: String,
    pub shard: u32,
    pub lease: LeaseName,
    /// Of the last claim of its shard.
    pub fence: Option<i64>,
    pub state: Option<Stored>,
    pub alarm: Option<Alarm>,
    /// Its timers, tasks, waiting messages and dead letters, each in their order.
    pub rows: [Vec<Message>; 4],
}

/// A database of entities, from outside of their replicas.
#[allow(missing_debug_implementations, reason = "only the program has one")]
pub struct Admin {
    database: Arc<dyn Database>,
}

impl Admin {
    /// Creates and upgrades nothing unless it `installs`, whatever the address says.
    pub async fn open(url: &str, installs: bool) -> Result<Self> {
        let install = if installs { Install::Always } else { Install::Never };
        let database = Box::pin(database::open(url, install)).await?;
        if database.address() == "memory:" {
            return Err(Error::Usage("no other process can reach a database in memory".into()));
        }
        Self::new(database).await
    }

    /// For the test cluster, whose faults then strike an operator too.
    pub async fn beside(storage: &Storage) -> Result<Self> {
        Self::new(storage.database().clone()).await
    }

    pub(crate) async fn new(database: Arc<dyn Database>) -> Result<Self> {
        let revision = database.revision().await.map_err(unchanged)?;
        revision.check_supported(database.address()).map_err(Error::Unavailable)?;
        Ok(Self { database })
    }

    /// Without user and password.
    #[must_use]
    pub fn address(&self) -> &str {
        self.database.address()
    }

    async fn query<T>(
        &self,
        sql: &'static str,
        values: &[&str],
        read: impl Fn(&mut Columns) -> T,
    ) -> Result<Vec<T>> {
        let failed = |fault: Fault| if sql.starts_with("SELECT") { unchanged(fault) } else { fault.into() };
        let rows = self.database.query(sql, values).await.map_err(failed)?;
        Columns::read_all(rows, read).map_err(failed)
    }

    pub async fn kinds(&self) -> Result<Vec<Kind>> {
        let read = |row: &mut Columns| Kind { kind: row.get(), group: row.get(), shards: row.get() };
        self.query("SELECT kind, group_name, shards FROM @assignment ORDER BY kind", &[], read).await
    }

    /// Fails for a kind that the database has never had.
    pub async fn layout(&self, kind: &str) -> Result<Layout> {
        let found = self.kinds().await?.into_iter().find(|known| known.kind == kind).ok_or_else(|| {
            Error::Usage(format!(
                "{} has never had entities of the kind `{kind}`; `leasehold entity kinds` lists those that it has",
                self.address()
            ))
        })?;
        Layout::new(found.group, found.shards).map_err(|error| Error::Unavailable(error.to_string()))
    }

    /// The first keys behind `after` that have a state and begin with `prefix`, in the order of their bytes.
    pub async fn keys(&self, kind: &str, prefix: &str, after: &str, limit: usize) -> Result<Vec<String>> {
        const KEYS: &str = "SELECT key FROM @state WHERE kind = $1 AND key >= $2 ORDER BY key LIMIT (SELECT CAST($3 AS bigint))";
        // No key has a NUL, so this is the next text. With two bounds, SQLite could begin each page at the lower one.
        let next = format!("{after}\u{1}");
        let mut keys = self.query(KEYS, &[kind, prefix.max(&next), &limit.to_string()], Columns::get).await?;
        keys.retain(|key: &String| key.starts_with(prefix));
        Ok(keys)
    }

    async fn stored(&self, kind: &str, key: &str) -> Result<Option<Stored>> {
        const STATE: &str = "SELECT version, CAST(state AS text) FROM @state WHERE kind = $1 AND key = $2";
        Ok(self.query(STATE, &[kind, key], |row| Stored { version: row.get(), json: row.get() }).await?.pop())
    }

    /// With at most `limit` rows of each sort.
    pub async fn entity(&self, kind: &str, key: &str, limit: usize) -> Result<Entity> {
        const FENCE: &str = "SELECT fence FROM @owner WHERE kind = $1 AND lease = $2 AND fence > 0";
        check_key(key)?;
        let layout = self.layout(kind).await?;
        let shard = layout.shard_of(key);
        let (lease, state) = (layout.lease(shard), self.stored(kind, key).await?);
        let fence = self.query(FENCE, &[kind, lease.as_str()], Columns::get).await?.pop();
        let (alarm, rows) = (self.alarm(kind, key).await?, self.rows_of(kind, key, limit).await?);
        Ok(Entity { kind: kind.into(), key: key.into(), shard, lease, fence, state, alarm, rows })
    }

    async fn alarm(&self, kind: &str, key: &str) -> Result<Option<Alarm>> {
        const ALARM: &str = "SELECT CAST(@millis(due_at) AS bigint), failures, CASE WHEN failures > 0 THEN (
                SELECT reply FROM @receipt @indexed_by(receipt_key)
                WHERE key = $2 AND kind || '' = $1 AND substr(call_id, 1, length($3)) = $3
                ORDER BY @millis(expires_at) + 0 DESC LIMIT 1) END
            FROM @alarm WHERE kind = $1 AND key BETWEEN $2 AND $2 ORDER BY key";
        let read = |row: &mut Columns| Alarm {
            due_at_ms: row.optional(),
            failures: row.get(),
            error: serde_json::from_str(&row.get::<String>()).ok(),
        };
        Ok(self.query(ALARM, &[kind, key, ALARM_ERROR], read).await?.pop())
    }

    /// A page can be shorter than `limit` although more entries follow.
    pub async fn history(
        &self,
        kind: &str,
        key: &str,
        cursor: Cursor,
        limit: usize,
    ) -> Result<Vec<HistoryRow>> {
        check_key(key)?;
        history::read(&*self.database, kind, key, cursor, limit).await.map_err(unchanged)
    }

    /// Returns the id of the message.
    pub async fn send(&self, kind: &str, key: &str, json: &str) -> Result<i64> {
        const SEND: &str = "INSERT INTO @message (kind, key, slot, body, sent_at, due_at)
            VALUES ($1, $2, CAST($3 AS bigint), $4, @now, @now) RETURNING id";
        check_key(key).and_then(|()| check_json("message", json))?;
        self.layout(kind).await?;
        let values = [kind, key, &slot_of(key).to_string(), json];
        Ok(self.query(SEND, &values, Columns::get).await?.pop().unwrap_or_default())
    }

    /// The keys by the leases of their shards, for [`erase`](Self::erase).
    pub async fn by_shard(&self, kind: &str, keys: Vec<String>) -> Result<BTreeMap<LeaseName, Vec<String>>> {
        let (layout, mut shards) = (self.layout(kind).await?, BTreeMap::<_, Vec<_>>::new());
        for key in BTreeSet::from_iter(keys) {
            check_key(&key)?;
            shards.entry(layout.lease(layout.shard_of(&key))).or_default().push(key);
        }
        Ok(shards)
    }

    /// Does for keys of one shard what [`Turn::erase`](crate::Turn::erase) does, in one commit that outranks the shard's term.
    /// Returns for each whether it had a state just before.
    pub async fn erase(&self, kind: &str, lease: &LeaseName, keys: &[String]) -> Result<Vec<bool>> {
        const EXISTS: &str = "SELECT version FROM @state WHERE kind = $1 AND key = $2";
        const HAS_ENTRIES: &str =
            "SELECT sequence FROM @history WHERE kind = $1 AND key = $2 ORDER BY sequence LIMIT 1";
        // Deletes up to `$4` entries, but not the latest `$3`, or the one before these.
        const OLDEST_ENTRIES: &str = "DELETE FROM @history @indexed_by(history_pkey)
            WHERE kind = $1 AND key = $2 AND sequence <= (SELECT max(sequence) FROM (
                SELECT sequence FROM @history WHERE kind = $1 AND key = $2 AND sequence < (
                    SELECT sequence FROM @history WHERE kind = $1 AND key = $2 ORDER BY sequence DESC LIMIT 1 OFFSET (SELECT CAST($3 AS bigint)))
                ORDER BY sequence LIMIT (SELECT CAST($4 AS bigint))) oldest)
            RETURNING sequence";
        let mut had_state = Vec::new();
        let [share, step] = [history::share_of(keys.len()), ERASED_AT_ONCE].map(|count| count.to_string());
        for key in keys {
            // The commit would leave a long history to the sweep, and there may be no replica for that.
            let values = [kind, key, &share, &step];
            // A key without a history needs no right to delete entries.
            let mut has_more = !self.query(HAS_ENTRIES, &[kind, key], |_| ()).await?.is_empty();
            while has_more {
                has_more =
                    self.query(OLDEST_ENTRIES, &values, |_| ()).await?.len() == ERASED_AT_ONCE as usize;
            }
            had_state.push(!self.query(EXISTS, &[kind, key], |_| ()).await?.is_empty());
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

    pub async fn checkpoint(&self, lease: &LeaseName, name: Option<&str>) -> Result<Option<Stored>> {
        self.stored(CHECKPOINT, &key_of(lease.as_str(), name)?).await
    }

    /// Like [`StoredCheckpoint::reset`](crate::StoredCheckpoint::reset), but keeps the text as it is.
    pub async fn reset(&self, lease: &LeaseName, name: Option<&str>, value: &Stored) -> Result<()> {
        check_json("checkpoint", &value.json)?;
        let key = key_of(lease.as_str(), name)?;
        let state = State { version: value.version.into(), json: value.json.clone().into() };
        let writes = || Part { states: vec![(key.clone(), Some(state.clone()))], ..Part::default() };
        write_as_next_term(&*self.database, CHECKPOINT, &key, writes).await?;
        Ok(())
    }
}

/// Takes the key of a checkpoint apart.
#[must_use]
pub fn lease_and_name(key: &str) -> (&str, Option<&str>) {
    key.split_once(SEPARATOR).map_or((key, None), |(lease, name)| (lease, Some(name)))
}

/// What a role needs to serve entities. `schema` is that of the address.
#[cfg(feature = "postgres")]
#[must_use]
pub fn grants_sql(schema: &leasehold_postgres::Schema, role: &str) -> String {
    let (schema, role) = (crate::database::postgres::schema_of(schema), role.replace('"', "\"\""));
    ["USAGE ON", "SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN", "EXECUTE ON ALL FUNCTIONS IN"]
        .map(|rights| format!("GRANT {rights} SCHEMA \"{schema}\" TO \"{role}\";\n"))
        .concat()
}

/// A read changes nothing, even if its answer is lost.
fn unchanged(fault: Fault) -> Error {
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
