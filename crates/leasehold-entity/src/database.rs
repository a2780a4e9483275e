//! The trait [`Database`], which the SQLite and PostgreSQL drivers implement, and the types of its requests.
//! Each write is one transaction. A driver does not repeat a request whose outcome is unknown.
//!
//! Each shard and each checkpoint has an *owner row*. It holds the fencing token and the process id of the
//! term that has claimed it, and the sequence number of that term's last commit. A term's writes, a [`Part`],
//! are applied only if the owner row is unchanged since that term's previous commit. The exception is its
//! first part, the *claim*, which takes the row over.
//!
//! A *term* is an unbroken period of holding a lease. A *kind* is all entities of one type, and is served by
//! one *group* of shards.

pub(crate) mod admin;
pub(crate) mod bulk;
pub(crate) mod checkpoints;
pub(crate) mod columns;
pub(crate) mod history;
pub(crate) mod lease_stores;
pub(crate) mod messages;
pub(crate) mod newest;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
pub(crate) mod rename;
pub(crate) mod retention;
mod revision;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;
pub(crate) mod states;
pub(crate) mod suspects;
pub(crate) mod task_runs;
pub(crate) mod waits;

pub(crate) use revision::Revision;

use crate::StorageError;
use bytes::Bytes;
use columns::Columns;
use futures_util::future::BoxFuture;
use history::{Head, NewEntry};
use leasehold_core::{
    AttemptId, WallClock, backoff::Backoff, driver::address::normalize, internal::link::backoff,
};
use leasehold_runtime::shards::Layout;
use messages::{Backlog, Found, Mail, MessageSearch, PageRead, Rows, TaskSearch};
use retention::{Corrected, ExpiryStep};
use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

/// The reserved kind under which checkpoints are stored. A checkpoint's owner row is created by its first
/// claim.
pub(crate) const CHECKPOINT: &str = "checkpoint";
/// The number of *slots*, the hash buckets of keys. A key's shard is its slot modulo the shard count. For
/// example, with 16 shards, slot 35 belongs to shard 3.
pub(crate) const SLOTS: u32 = 4096;
/// A random id that distinguishes this process from another with the same fencing token, which a lease store
/// can reissue after losing its data.
pub(crate) static PROCESS: LazyLock<String> = LazyLock::new(|| AttemptId::random().to_hex());

/// The group that serves a kind, as the table `assignment` has it.
pub(crate) struct AssignedGroup {
    /// During a [renaming](rename), this has a reserved prefix, and is not the name of any real group.
    pub(crate) name: String,
    pub(crate) shard_count: u32,
}

/// Returns the group that serves a kind, or `None` if the kind has no group.
pub(crate) async fn group_of(database: &dyn Database, kind: &str) -> Result<Option<AssignedGroup>, Fault> {
    const FIND: &str = "SELECT group_name, CAST(shards AS text) FROM @assignment WHERE kind = $1";
    let rows = database.query(FIND, &[kind]).await?;
    let mut groups = Columns::read_all(rows, |row| AssignedGroup {
        name: row.get(),
        // An invalid count must not look like a database failure. It becomes 0, which `Layout::new` rejects.
        shard_count: row.get::<String>().parse().unwrap_or_default(),
    })?;
    Ok(groups.pop())
}

/// Sends a request that needs no table and no right, to learn whether the database answers.
pub(crate) async fn ping(database: &dyn Database) -> Result<(), Fault> {
    database.query("SELECT ''", &[]).await.map(drop)
}

/// Returns whether receipts are indexed by key, which saves erasures a full scan. SQLite always has that
/// index. On PostgreSQL, a migration leaves creating it to the operator if there are many receipts.
pub(crate) async fn has_receipt_index(database: &dyn Database) -> Result<bool, Fault> {
    const FIND: &str = "SELECT '' WHERE to_regclass('@receipt_key') IS NOT NULL";
    if !database.is_postgres() {
        return Ok(true);
    }
    Ok(!database.query(FIND, &[]).await?.is_empty())
}

/// Opens the database at an address, with the driver that its scheme names.
#[cfg_attr(
    not(any(feature = "postgres", feature = "sqlite")),
    allow(unused_variables, reason = "no driver is compiled")
)]
pub(crate) async fn open(url: &str, install: Install) -> Result<Arc<dyn Database>, StorageError> {
    let url = normalize(url).map_err(|error| StorageError::Config(error.to_string()))?;
    let url = if url == "sqlite::memory:" { "memory:" } else { &url };
    let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
    match scheme {
        #[cfg(feature = "sqlite")]
        "memory" => {
            let now = leasehold_core::SystemWallClock.time();
            Ok(Arc::new(sqlite::Sqlite::in_memory(now).await?))
        }
        #[cfg(feature = "sqlite")]
        "sqlite" => Ok(Arc::new(sqlite::Sqlite::open(url, install).await?)),
        #[cfg(feature = "postgres")]
        "postgres" | "postgresql" => Ok(Arc::new(Box::pin(postgres::Postgres::connect(url, install)).await?)),
        _ => Err(no_driver(scheme)),
    }
}

fn no_driver(scheme: &str) -> StorageError {
    let feature = match scheme {
        "memory" | "sqlite" => "sqlite",
        "postgres" | "postgresql" => "postgres",
        _ => {
            // The address is not repeated, because it may have a password.
            let why = "entities and checkpoints need the address postgres://…, sqlite:PATH or memory:";
            return StorageError::Config(why.into());
        }
    };
    StorageError::Config(format!("enable the feature `{feature}` of the crate leasehold for this address"))
}

/// The slot of a key, which is the shard that it would have in a group of [`SLOTS`] shards.
pub(crate) fn slot_of(key: &str) -> u32 {
    static LAYOUT: LazyLock<Layout> =
        LazyLock::new(|| Layout::new("slots", SLOTS).expect("the name and the count are valid constants"));
    LAYOUT.shard_of(key)
}

/// A string that sorts after every key.
fn beyond_all_keys() -> String {
    // A key has at most 200 bytes, and 51 of these characters have 204.
    char::MAX.to_string().repeat(51)
}

/// The pauses before a request that has failed is sent again.
pub(crate) fn retry_pauses() -> Backoff {
    backoff(Duration::from_millis(10), Duration::from_millis(500))
}

/// When the tables are created or upgraded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Install {
    /// Install regardless of the address.
    Always,
    /// Always install on SQLite, and on PostgreSQL if the address has `migrate=true`.
    ByAddress,
    /// Never install. The command line only inspects a database, which may be a backup.
    Never,
}

/// The future of a database request.
pub(crate) type Answer<'a, T> = BoxFuture<'a, Result<T, Fault>>;

/// A driver for the database that stores entities and checkpoints.
pub(crate) trait Database: Send + Sync {
    /// The address of the database, without user and password.
    fn address(&self) -> &str;

    /// Whether statements may use the catalog of PostgreSQL.
    fn is_postgres(&self) -> bool {
        self.address().starts_with("postgres:")
    }

    /// Returns an id for this database. It combines a random id, which the tables got when they were created,
    /// with a value that differs in a copy on the same server or host.
    fn id(&self) -> Answer<'_, String>;

    /// The name under which users find one of the tables.
    fn table(&self, name: &str) -> String;

    /// Returns the clock by which alarms and timers are due. Handlers see the same clock.
    fn clock(&self) -> Arc<dyn WallClock>;

    /// Asks for the revision of the tables. A migration or a restore can change it at any time.
    fn revision(&self) -> Answer<'_, Revision>;

    /// Runs an infrequent statement that is written for both databases. Its parameters are strings, and its
    /// columns must be `text` or `bigint`. NULL is returned as the empty string.
    ///
    /// The driver expands these placeholders:
    ///
    /// * `@name`: the table `name`, with the driver's prefix or schema.
    /// * `@instance`: a string that differs in a copy of the database.
    /// * `@now` and `@epoch`: the current time and the Unix epoch.
    /// * `@millis(column)`: a time in milliseconds since the Unix epoch.
    /// * `@numbers($1)`: selects the numbers of a JSON array, as the column `value`.
    /// * `@transaction`: equal for the rows of `message` that one transaction has inserted.
    /// * `id = @each($2)`: matches each number of the last parameter, which is a JSON array. SQLite runs the
    ///   statement once for each number, so that its plan does not depend on statistics.
    /// * `@indexed_by(name)`: follows a table, and names the index that SQLite must use. `TABLE_pkey` is the
    ///   primary key.
    ///
    /// These idioms steer PostgreSQL's planner, in addition to those in `postgres/sql/idioms.sql`:
    ///
    /// * `kind || '' = $1` is a condition that no index can serve.
    /// * `(task IS NULL) = (SELECT 1 = 1)` has a subquery, because a constant would be simplified, and the
    ///   condition would no longer match the index.
    /// * `LIMIT (SELECT …)` hides the limit. Otherwise PostgreSQL may sort for a role that may not call
    ///   `run_statement`, and so lacks the planner settings of the installed functions.
    fn query(&self, sql: &'static str, values: &[&str]) -> Answer<'_, Vec<Vec<String>>>;

    /// Assigns `kind` to the group `to`, if it is unassigned or belongs to the group `replacing`. Returns the
    /// name and shard count of the group that it belongs to afterwards.
    fn assign<'a>(
        &'a self,
        kind: &'a str,
        to: &'a Layout,
        replacing: Option<&'a str>,
    ) -> Answer<'a, (String, i64)>;

    /// Writes each part that passes the check of its owner row; see [`Part::previous`]. Returns the parts
    /// that were not written.
    fn commit(&self, parts: Arc<[Part]>) -> Answer<'_, Vec<UnwrittenPart>>;

    /// Returns one result for each read, in order. It is `None` if the read has found no row.
    fn read(&self, reads: Vec<Read>) -> Answer<'_, Vec<Option<Record>>>;

    /// Makes the next read use a new connection.
    fn reconnect_reads(&self) {}

    /// Finds the keys and slots of due alarms, the oldest first.
    fn due(&self, search: AlarmSearch) -> Answer<'_, Vec<(String, u32)>>;

    /// Finds the keys that have messages or due timers.
    fn search(&self, search: MessageSearch) -> Answer<'_, Found>;

    /// Finds the key and the type of due tasks, the oldest first.
    fn due_tasks(&self, search: TaskSearch) -> Answer<'_, Vec<(String, String)>>;

    /// Stores each [`Mark`] (a crash counter), or deletes it if its `interruptions` is 0. The change need not
    /// survive a crash of the database.
    fn mark(&self, marks: Vec<Mark>) -> Answer<'_, ()>;

    /// Counts the waiting messages and the dead letters of a kind.
    fn count(&self, kind: Arc<str>) -> Answer<'_, Backlog>;

    /// Deletes up to `limit` expired rows, and up to `limit` erased rows. Returns `limit` if more may remain.
    fn sweep(&self, swept: Swept, limit: u32) -> Answer<'_, u32>;

    /// Updates one batch of expiry times after a change of [retention]. Requires the current revision of the
    /// tables.
    fn correct_expiries(&self, step: ExpiryStep) -> Answer<'_, Corrected>;
}

/// What a sweep deletes. Each table has a sweep of its own, because the database can refuse one and allow the
/// other.
#[derive(Clone, Copy)]
pub(crate) enum Swept {
    Receipts,
    Histories,
}

/// Why a request has failed. The text never has a user's value or a password.
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) why: String,
}

/// What is known about a request that has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// Nothing was changed, and the same request may succeed later.
    Unavailable,
    /// The request may have been carried out, or may still be.
    Unknown,
    /// Nothing was changed, because of a value in the request.
    Rejected,
    /// Nothing was changed, because another transaction has locked the row of a key, or this role may not
    /// change its history.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code, reason = "SQLite has no row locks and no roles"))]
    Blocked,
    /// Nothing was changed, because the disk is full.
    Full,
}

impl From<Fault> for StorageError {
    fn from(fault: Fault) -> Self {
        Self::Database(fault.why)
    }
}

/// The writes that one term contributes to a batched commit, and the condition for applying them.
#[derive(Default)]
pub(crate) struct Part {
    pub(crate) kind: Arc<str>,
    /// The name of the owner row.
    pub(crate) lease: Arc<str>,
    pub(crate) fence: i64,
    /// The sequence number that the owner row must have, or `None` for a claim. A claim succeeds if the owner
    /// row has either:
    ///
    /// * a lower fencing token, or
    /// * the same token, the same process and a lower sequence number.
    pub(crate) previous: Option<i64>,
    /// The owner row's new sequence number. If it equals `previous`, the part only checks the row.
    pub(crate) sequence: i64,
    /// The new state of each key. A key has at most one state and one alarm in a part. `None` deletes the
    /// row.
    pub(crate) states: Vec<(Arc<str>, Option<State>)>,
    pub(crate) alarms: Vec<(Arc<str>, Option<Alarm>)>,
    pub(crate) receipts: Vec<(Arc<str>, Receipt)>,
    /// The changes to messages, timers and tasks. Those of one key are adjacent, and in their order.
    pub(crate) mail: Vec<(Arc<str>, Arc<Mail>)>,
    /// The new history entries, grouped by key. They are appended after any erasure in this part, so the
    /// entries of turns that preceded the erasure must be left out.
    pub(crate) entries: Vec<(Arc<str>, Arc<NewEntry>)>,
}

impl Part {
    /// Returns a part that tests whether the database accepts commits, by a write to an owner row that does
    /// not exist. That needs no shard and waits for no row lock. The numbers are arbitrary, but the two
    /// sequence numbers must differ for the part to count as a write.
    pub(crate) fn probe() -> Self {
        Self { lease: "probe".into(), fence: 1, previous: Some(1), sequence: 2, ..Self::default() }
    }

    /// Whether this is a [probe](Self::probe). Every other part has a kind.
    #[cfg(feature = "postgres")]
    pub(crate) fn is_probe(&self) -> bool {
        self.kind.is_empty()
    }

    /// Whether the part writes anything. If not, it only checks its owner row.
    pub(crate) fn writes(&self) -> bool {
        self.previous != Some(self.sequence)
    }

    /// Whether this is the first part of a term, which takes the owner row over.
    pub(crate) const fn is_claim(&self) -> bool {
        self.previous.is_none()
    }

    /// Whether the part changes any row besides its owner row.
    pub(crate) const fn has_rows(&self) -> bool {
        !self.states.is_empty()
            || !self.alarms.is_empty()
            || !self.receipts.is_empty()
            || !self.mail.is_empty()
            || !self.entries.is_empty()
    }
}

/// A part that a commit has not written.
pub(crate) struct UnwrittenPart {
    /// The index of the part in its batch.
    pub(crate) index: usize,
    /// The part's owner row, or `None` if that does not exist.
    pub(crate) owner_row: Option<OwnerRow>,
}

/// An owner row, as a commit has found it.
pub(crate) struct OwnerRow {
    pub(crate) fence: i64,
    pub(crate) process: String,
    pub(crate) sequence: i64,
}

impl OwnerRow {
    /// Whether the term of the part has claimed this row.
    pub(crate) fn is_claimed_by(&self, part: &Part) -> bool {
        self.fence == part.fence && self.process == *PROCESS
    }
}

/// The serialized state of an entity or checkpoint, with the version of its format.
#[derive(Clone)]
pub(crate) struct State {
    pub(crate) version: i64,
    pub(crate) json: Bytes,
}

/// The unnamed timer of an entity, as a commit sets it.
#[derive(Clone, Copy)]
pub(crate) struct Alarm {
    pub(crate) slot: u32,
    /// The time from the commit until the alarm is due.
    pub(crate) delay: Duration,
    pub(crate) failures: i64,
}

/// The stored reply to a call. A retry of the call gets this reply, instead of running the handler again.
#[derive(Clone)]
pub(crate) struct Receipt {
    pub(crate) id: Arc<str>,
    pub(crate) reply: Bytes,
    /// How long the receipt is kept after its commit.
    pub(crate) keep: Duration,
}

/// One read of a key's rows.
#[derive(Clone)]
pub(crate) struct Read {
    pub(crate) kind: Arc<str>,
    pub(crate) key: Arc<str>,
    pub(crate) table: Table,
    /// The maximum number of bytes to return, for which the reader has reserved memory. In a page, it applies
    /// separately to the messages, the timers and each type of task.
    pub(crate) allowance: usize,
}

impl Read {
    /// Asks for a value of any size.
    pub(crate) const fn whole(kind: Arc<str>, key: Arc<str>, table: Table) -> Self {
        Self { kind, key, table, allowance: usize::MAX }
    }
}

/// Where a [`Read`] looks for its key.
#[derive(Clone)]
pub(crate) enum Table {
    State,
    /// The receipt of the call with this id.
    Receipt(Arc<str>),
    /// The key's alarm, which is found only if it is due.
    Alarm,
    /// A page of the key's due messages, timers and tasks.
    Page(PageRead),
    /// The head of the key's history.
    History,
    /// An owner row. The key of this read is the name of a lease.
    Owner,
}

/// The answer to a [`Read`].
pub(crate) enum Record {
    State(State),
    Reply(Bytes),
    /// A due alarm, with how long it has been due and how often it has failed.
    Alarm {
        late: Duration,
        failures: i64,
    },
    Page(Rows),
    Head(Head),
    /// The state or the reply is beyond the allowance, and has this many bytes.
    TooLarge(usize),
    Owner {
        fence: i64,
        sequence: i64,
    },
}

/// A row of the table `suspect`, which counts the crashes during one piece of work. It is written before the
/// work runs, so that a crash leaves it behind.
#[derive(Clone)]
pub(crate) struct Mark {
    pub(crate) kind: Arc<str>,
    pub(crate) work: Arc<str>,
    /// How many times the process crashed while executing this work's own code.
    pub(crate) crashes: i64,
    /// How many runs of this work a crash has interrupted, including those that were only waiting.
    pub(crate) interruptions: i64,
}

/// The arguments of [`Database::due`].
pub(crate) struct AlarmSearch {
    pub(crate) kind: Arc<str>,
    /// How many shards the group has.
    pub(crate) shard_count: u32,
    /// The shards that are searched.
    pub(crate) shards: Vec<i64>,
    /// The keys whose alarms are being handled.
    pub(crate) except: Vec<String>,
    pub(crate) limit: u32,
}

/// Replaces each use of a placeholder, such as `@numbers(`, by what `replacement` makes of its argument.
pub(crate) fn expand(sql: &str, placeholder: &str, replacement: impl Fn(&str) -> String) -> String {
    let mut pieces = sql.split(placeholder);
    let mut expanded = pieces.next().unwrap_or_default().to_owned();
    for (argument, rest) in pieces.filter_map(|piece| piece.split_once(')')) {
        expanded += &replacement(argument);
        expanded += rest;
    }
    expanded
}

/// The names of the owner rows of a group.
fn leases(layout: &Layout) -> Vec<String> {
    (0..layout.count()).map(|shard| layout.lease(shard).to_string()).collect()
}

/// Converts to milliseconds, and rounds up so that no alarm is early.
pub(crate) fn millis(duration: Duration) -> i64 {
    duration.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(i64::MAX)
}

/// Converts the difference of two database timestamps. A negative one, after the database's clock has stepped
/// back, counts as zero.
fn duration_of(millis: i64) -> Duration {
    Duration::from_millis(millis.try_into().unwrap_or(0))
}

/// The end of the error for a database that has no tables for entities.
pub(crate) const NO_TABLES: &str = "has no tables for entities: check the address, \
    or create them with `leasehold doctor --migrate --database URL`";

/// The error of [`Install::Never`] for a database without tables.
fn no_tables(address: &str) -> StorageError {
    StorageError::Database(format!("{address} {NO_TABLES}"))
}
