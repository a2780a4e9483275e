//! What `leasehold entity` and `leasehold doctor` do in a database. Each request is tried once, and nothing runs in the background.

use crate::{
    MAX_JSON_BYTES, StorageError,
    api::{
        checkpoint::{SEPARATOR, key_of},
        stored_checkpoint::write_as_next_term,
    },
    check_name,
    database::{
        self, CHECKPOINT, Database, Fault, FaultKind, Install, Part, State,
        messages::{Erasure, Mail},
        slot_of,
    },
    key::receipt::KEEP_RECEIPT,
};
use leasehold::{
    LeaseName,
    shards::Layout,
    store::{
        Finding,
        Severity::{Danger, Warning},
    },
};
use serde::{Serialize, de::IgnoredAny};
use std::{
    collections::{BTreeMap, BTreeSet},
    str::FromStr,
    sync::Arc,
};

/// The kind under which [`Admin::keys`] lists checkpoints.
pub const CHECKPOINTS: &str = CHECKPOINT;

/// A statement that returns the columns of a [`Message`].
macro_rules! messages {
    ($before:expr, $after:expr) => {
        concat!(
            $before,
            " id, key, name, task, sender_kind, sender_key, CAST(@millis(sent_at) AS bigint) AS sent,
            CAST(@millis(due_at) AS bigint) AS due, failures,
            coalesce(error, CASE WHEN name = '' THEN trim(body, '\"') END), body ",
            $after
        )
    };
}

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
}

/// A message, a timer, a task or a dead letter. Times are counted from 1970.
#[derive(Debug, Serialize)]
pub struct Message {
    pub id: i64,
    pub key: String,
    pub name: Option<String>,
    pub task: Option<String>,
    pub sender_kind: Option<String>,
    pub sender_key: Option<String>,
    pub sent_at_ms: Option<i64>,
    pub due_at_ms: Option<i64>,
    pub failures: i64,
    pub error: Option<String>,
    #[serde(skip)]
    pub body: String,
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

/// The dead letters of a kind, or those with this key or id.
#[derive(Debug)]
pub struct DeadLetters<'a> {
    pub kind: &'a str,
    pub key: Option<&'a str>,
    pub id: Option<i64>,
}

/// What is done with dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    List,
    Revive,
    Drop,
}

/// The columns of a row, from left to right.
struct Columns(std::vec::IntoIter<String>);

impl Columns {
    fn optional<T: FromStr>(&mut self) -> Option<T> {
        self.0.next().filter(|text| !text.is_empty())?.parse().ok()
    }

    fn get<T: FromStr + Default>(&mut self) -> T {
        self.optional().unwrap_or_default()
    }
}

impl Message {
    fn from_row(row: &mut Columns) -> Self {
        Self {
            id: row.get(),
            key: row.get(),
            name: row.optional(),
            task: row.optional(),
            sender_kind: row.optional(),
            sender_key: row.optional(),
            sent_at_ms: row.optional(),
            due_at_ms: row.optional(),
            failures: row.get(),
            error: row.optional(),
            body: row.get(),
        }
    }
}

/// A database of entities, from outside of their replicas.
#[allow(missing_debug_implementations, reason = "only the program has one")]
pub struct Admin {
    database: Arc<dyn Database>,
    /// The tables of release 0.1.4 have no messages.
    has_messages: bool,
}

impl Admin {
    /// Creates and upgrades nothing unless it `installs`, whatever the address says.
    pub async fn open(url: &str, installs: bool) -> Result<Self> {
        let install = if installs { Install::Always } else { Install::Never };
        let database = Box::pin(database::open(url, install)).await?;
        if database.address() == "memory:" {
            return Err(Error::Usage("no other process can reach a database in memory".into()));
        }
        let has_messages = database.has_table("message").await.map_err(unchanged)?;
        Ok(Self { database, has_messages })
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
        Ok(rows.into_iter().map(|row| read(&mut Columns(row.into_iter()))).collect())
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
        // With a limit that it knows, PostgreSQL would sort all later keys of a table that has no statistics yet.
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
        const ALARM: &str =
            "SELECT CAST(@millis(due_at) AS bigint), failures FROM @alarm WHERE kind = $1 AND key = $2";
        // Only the right indexes have these orders.
        const NAMED: &str = messages!(
            "SELECT",
            "FROM @message WHERE kind = $1 AND (task IS NULL) = ($3 = 'timer') AND key BETWEEN $2 AND $2 AND name IS NOT NULL
            AND due_at IS NOT NULL ORDER BY key, due_at LIMIT CAST($4 AS bigint)"
        );
        const MAILBOX: &str = messages!(
            "SELECT",
            "FROM @message WHERE kind = $1 AND slot = CAST($3 AS bigint) AND key BETWEEN $2 AND $2 AND name IS NULL
            AND due_at IS NOT NULL ORDER BY key, id LIMIT CAST($4 AS bigint)"
        );
        check_key(key)?;
        let layout = self.layout(kind).await?;
        let shard = layout.shard_of(key);
        let (lease, state) = (layout.lease(shard), self.stored(kind, key).await?);
        let fence = self.query(FENCE, &[kind, lease.as_str()], Columns::get).await?.pop();
        let alarm = |row: &mut Columns| Alarm { due_at_ms: row.optional(), failures: row.get() };
        let alarm = self.query(ALARM, &[kind, key], alarm).await?.pop();
        let (mut rows, slot) = (<[_; 4]>::default(), slot_of(key).to_string());
        for (rows, (sql, which)) in rows.iter_mut().zip([(NAMED, "timer"), (NAMED, "task"), (MAILBOX, &slot)])
        {
            *rows = self.messages(sql, &[kind, key, which, &limit.to_string()]).await?;
        }
        rows[3] = self
            .dead_letters(&DeadLetters { kind, key: Some(key), id: None }, Action::List, None, limit)
            .await?;
        Ok(Entity { kind: kind.into(), key: key.into(), shard, lease, fence, state, alarm, rows })
    }

    async fn messages(&self, sql: &'static str, values: &[&str]) -> Result<Vec<Message>> {
        if self.has_messages { self.query(sql, values, Message::from_row).await } else { Ok(Vec::new()) }
    }

    /// Returns the id of the message.
    pub async fn send(&self, kind: &str, key: &str, json: &str) -> Result<i64> {
        const SEND: &str = "INSERT INTO @message (kind, key, slot, body, sent_at, due_at)
            VALUES ($1, $2, CAST($3 AS bigint), $4, @now, @now) RETURNING id";
        check_key(key).and_then(|()| check_json("message", json))?;
        self.layout(kind).await?;
        self.need_messages()?;
        let values = [kind, key, &slot_of(key).to_string(), json];
        Ok(self.query(SEND, &values, Columns::get).await?.pop().unwrap_or_default())
    }

    /// Acts on the first dead letters behind `after`, by key and id, and returns them as they are then. Owners keep none in memory.
    pub async fn dead_letters(
        &self,
        &DeadLetters { kind, key, id }: &DeadLetters<'_>,
        action: Action,
        after: Option<&Message>,
        limit: usize,
    ) -> Result<Vec<Message>> {
        macro_rules! page {
            ($before:literal, $after:literal) => {
                concat!(
                    $before,
                    " FROM @message WHERE kind = $1 AND due_at IS NULL AND (key, id) > ($2, CAST($3 AS bigint)) AND key <= $4
                    AND id BETWEEN CAST($5 AS bigint) AND CAST($6 AS bigint) ORDER BY key, id LIMIT CAST($7 AS bigint)",
                    $after
                )
            };
        }
        let sql = match action {
            Action::List => messages!("SELECT", page!("", "")),
            Action::Revive => messages!(
                page!(
                    "UPDATE @message SET due_at = @now, failures = 0 WHERE due_at IS NULL AND id IN (SELECT id",
                    ") RETURNING"
                ),
                ""
            ),
            Action::Drop => messages!(
                page!("DELETE FROM @message WHERE due_at IS NULL AND id IN (SELECT id", ") RETURNING"),
                ""
            ),
        };
        let first_key = key.unwrap_or_default();
        let (after_key, after_id) = after.map_or((first_key, 0), |last| (&last.key, last.id));
        let [after_id, lowest, highest] =
            [after_id, id.unwrap_or(0), id.unwrap_or(i64::MAX)].map(|id| id.to_string());
        // This is beyond all keys, which have at most 200 bytes.
        let last_key = key.map_or_else(|| char::MAX.to_string().repeat(51), str::to_owned);
        let values = [kind, after_key, &after_id, &last_key, &lowest, &highest, &limit.to_string()];
        let mut page = self.messages(sql, &values).await?;
        // `RETURNING` promises no order.
        page.sort_by(|a, b| (&a.key, a.id).cmp(&(&b.key, b.id)));
        Ok(page)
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
        self.need_messages()?;
        let mut had_state = Vec::new();
        for key in keys {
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

    /// Fails for the tables of release 0.1.4.
    pub fn need_messages(&self) -> Result<()> {
        let why = "has no table for messages, timers and tasks: run `leasehold doctor --migrate --database URL` as the owner of its tables";
        if self.has_messages { Ok(()) } else { Err(Error::Unavailable(format!("{} {why}", self.address()))) }
    }

    /// Fails unless an installation has had its effect. PostgreSQL only warns if it leaves an upgrade out.
    pub async fn need_upgraded_tables(&self) -> Result<()> {
        self.need_messages()?;
        let why = "still has the tables of an earlier release: this role does not own them, a backup is running, or an open \
            transaction has sent a message. Run this again as their owner, when that has ended";
        if self.is_outdated().await? {
            Err(Error::Unavailable(format!("{} {why}", self.address())))
        } else {
            Ok(())
        }
    }

    async fn is_outdated(&self) -> Result<bool> {
        let can_have = self.has_messages && !self.address().starts_with("sqlite:");
        Ok(can_have && !database::is_current(&*self.database).await.map_err(unchanged)?)
    }

    /// What is wrong with the tables, beyond what keeps them from being opened.
    pub async fn diagnose(&self) -> Result<Vec<Finding>> {
        const DENIED: &str = "SELECT concat(string_agg(p, ', '), ' on ', t)
            FROM unnest('{state,alarm,receipt,assignment,owner,lease_store,message,suspect}'::text[]) t,
                unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p
            WHERE NOT has_table_privilege(to_regclass('@' || t), p) GROUP BY t
            UNION SELECT concat('EXECUTE on ', proname) FROM pg_proc
            WHERE pronamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('@layout'))
                AND proname ~ '^(assign|(commit|read|due|count|sweep|mark)_.*)$' AND NOT has_function_privilege(oid, 'EXECUTE')
            ORDER BY 1";
        let mut findings = Vec::new();
        let mut add =
            |severity, code, text: &str| findings.push(Finding { severity, code, text: text.into() });
        let has_table = async |name| self.database.has_table(name).await.map_err(unchanged);
        if !self.has_messages || !has_table("lease_store").await? {
            let text = "The tables are those of an earlier release, so messages, timers and tasks fail, and a second store of leases \
                is not refused. Run `leasehold doctor --migrate` as their owner.";
            add(Warning, "old-tables", text);
        } else if !has_table("receipt_key").await? {
            let text = "The receipts have no index of their keys, so each erasure reads all of them. Run `leasehold doctor \
                --migrate` as their owner, or with many receipts: CREATE INDEX CONCURRENTLY receipt_key ON";
            add(Warning, "no-receipt-index", &format!("{text} {} (key)", self.database.table("receipt")));
        }
        if !self.address().starts_with("sqlite:") {
            if self.is_outdated().await? {
                let text = "The tables are those of an earlier release, so a backup slows calls down. With those of 0.1.5, work that ends its \
                    process is not set aside, large values are read without a limit, and a move by logical replication reorders messages. Run `leasehold doctor --migrate` as their owner.";
                add(Warning, "old-tables", text);
            }
            let denied = self.query(DENIED, &[], Columns::get::<String>).await?.join("; ");
            if !denied.is_empty() {
                let remedy = "`leasehold doctor --print-sql --role ROLE` prints the grants.";
                add(
                    Danger,
                    "rights-missing",
                    &format!("To serve entities, this role lacks {denied}. {remedy}"),
                );
            }
            if self.query("SELECT current_setting('fsync')", &[], Columns::get::<String>).await? == ["off"] {
                add(Danger, "fsync-off", "A crash of the machine may lose confirmed turns. Turn fsync on.");
            }
        }
        Ok(findings)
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
