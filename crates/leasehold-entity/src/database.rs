//! What a database does for entities and checkpoints. Each method is one transaction, and is tried once.
//!
//! Each shard and each checkpoint has an *owner row*: the fence token and the process of the term that has claimed it, and the
//! sequence number of that term's last commit. A [`Part`] is written only if the row is as its term has left it.

pub(crate) mod columns;
pub(crate) mod history;
pub(crate) mod messages;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;
pub(crate) mod waits;

use crate::StorageError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use history::{Head, NewEntry};
use leasehold::{
    shards::Layout,
    store::{
        AttemptId, WallClock,
        backoff::Backoff,
        driver::{address::normalize, link::backoff},
    },
};
use messages::{Backlog, Found, Mail, MessageSearch, PageRead, Rows, TaskSearch};
use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

/// The version of the tables.
const LAYOUT: i64 = 1;
/// The kind of the rows of checkpoints. Their owner rows are made by their first claim.
pub(crate) const CHECKPOINT: &str = "checkpoint";
/// A key's *slot* is its shard in a group of this many. So its shard in any group is its slot modulo the count.
pub(crate) const SLOTS: u32 = 4096;
/// Tells this process from another with the same fence token, which a store of leases issues if it has lost its data.
pub(crate) static PROCESS: LazyLock<String> = LazyLock::new(|| AttemptId::random().to_hex());

/// Whether the tables on PostgreSQL have all that release 0.1.6 installs. The replicas also work on those of earlier releases.
const IS_CURRENT: &str = "to_regclass('@suspect') IS NOT NULL AND to_regclass('@lease_store') IS NOT NULL
  AND to_regclass('@history') IS NOT NULL AND to_regclass('@history_floor') IS NOT NULL AND to_regclass('@task_run') IS NOT NULL
  AND to_regproc('@due_tasks') IS NOT NULL AND to_regproc('@commit_call') IS NOT NULL AND to_regproc('@append_history') IS NOT NULL
  AND to_regproc('@read_due_messages') IS NOT NULL
  AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('@owner') AND attname = 'era')
  AND EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass('@message') AND tgname = 'advance_ids')";

/// The revision of the installation on PostgreSQL. Raise it once in each release that changes `postgres/sql`, or that change does not
/// reach existing tables.
const REVISION: u32 = 1;

/// The revision that is installed, or 0 for that of a release up to 0.1.6.
///
/// It stands in the body of `assign`, which all releases have. So it goes whenever an earlier release or its dump replaces the
/// functions, which would leave an object of its own behind. All roles may read it by default, and no transaction's snapshot hides it.
const INSTALLED_REVISION: &str =
    "coalesce(substring(pg_get_functiondef(to_regprocedure('@assign(text, text, text[], text)'))
  FROM 'revision CONSTANT int := ([0-9]+)')::int, 0)";

/// Only for PostgreSQL.
pub(crate) async fn is_current(database: &dyn Database) -> Result<bool, Fault> {
    static SQL: LazyLock<String> = LazyLock::new(|| format!("SELECT '' WHERE {IS_CURRENT}"));
    Ok(!database.query(&SQL, &[]).await?.is_empty())
}

/// Whether the functions on PostgreSQL have this revision, or a later one. A role that may not read the text of a function takes them for
/// earlier ones, whose calls work on all revisions.
pub(crate) async fn has_latest_functions(database: &dyn Database) -> Result<bool, Fault> {
    // The server checks the right even for a call that a condition leaves out, so this is a statement of its own.
    const MAY_READ: &str = "SELECT '' WHERE has_function_privilege('pg_get_functiondef(oid)', 'EXECUTE')";
    static SQL: LazyLock<String> =
        LazyLock::new(|| format!("SELECT '' WHERE {INSTALLED_REVISION} >= {REVISION}"));
    if database.query(MAY_READ, &[]).await?.is_empty() {
        return Ok(false);
    }
    Ok(!database.query(&SQL, &[]).await?.is_empty())
}

/// The name and the count of the group that has the kind.
pub(crate) async fn group_of(database: &dyn Database, kind: &str) -> Result<Option<[String; 2]>, Fault> {
    const FIND: &str = "SELECT group_name, CAST(shards AS text) FROM @assignment WHERE kind = $1";
    Ok(database.query(FIND, &[kind]).await?.pop().and_then(|row| row.try_into().ok()))
}

pub(crate) async fn open(url: &str, install: Install) -> Result<Arc<dyn Database>, StorageError> {
    let _ = install;
    let url = normalize(url).map_err(|error| StorageError::Config(error.to_string()))?;
    let url = if url == "sqlite::memory:" { "memory:" } else { &url };
    let without =
        |feature| format!("enable the feature `{feature}` of the crate leasehold-entity for this address");
    let problem = match url.split_once(':').map_or("", |(scheme, _)| scheme) {
        #[cfg(feature = "sqlite")]
        "memory" => {
            use leasehold::store::{SystemWallClock, WallClock};
            return Ok(Arc::new(sqlite::Sqlite::in_memory(SystemWallClock.time()).await?));
        }
        #[cfg(feature = "sqlite")]
        "sqlite" => return Ok(Arc::new(sqlite::Sqlite::open(url, install).await?)),
        #[cfg(feature = "postgres")]
        "postgres" | "postgresql" => {
            return Ok(Arc::new(postgres::Postgres::connect(url, install).await?));
        }
        scheme if ["memory", "sqlite"].contains(&scheme) => without("sqlite"),
        scheme if ["postgres", "postgresql"].contains(&scheme) => without("postgres"),
        // The address is not repeated, because it may have a password.
        _ => "entities and checkpoints need the address postgres://…, sqlite:PATH or memory:".to_owned(),
    };
    Err(StorageError::Config(problem))
}

pub(crate) fn slot_of(key: &str) -> u32 {
    static LAYOUT: LazyLock<Layout> =
        LazyLock::new(|| Layout::new("slots", SLOTS).expect("the name and the count are valid constants"));
    LAYOUT.shard_of(key)
}

/// The pauses before a request that has failed is sent again.
pub(crate) fn retry_pauses() -> Backoff {
    backoff(Duration::from_millis(10), Duration::from_millis(500))
}

/// When the tables are created or upgraded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Install {
    Always,
    /// On SQLite, and if the address has `migrate=true`.
    ByAddress,
    Never,
}

pub(crate) type Answer<'a, T> = BoxFuture<'a, Result<T, Fault>>;

pub(crate) trait Database: Send + Sync {
    /// Without user and password.
    fn address(&self) -> &str;

    /// The random id that the tables got when they were made, and what tells them from a copy on the same server or host.
    fn id(&self) -> Answer<'_, String>;

    /// The name under which users find one of the tables.
    fn table(&self, name: &str) -> String;

    /// The time by which its alarms and timers are due. Handlers see no other.
    fn clock(&self) -> Arc<dyn WallClock>;

    /// Whether there is a table that earlier releases do not make. It can come and go at any time, by an installation or a restore.
    fn has_table<'a>(&'a self, name: &'a str) -> Answer<'a, bool>;

    /// Runs a rare statement that both databases understand. Its values are texts, and its columns texts or `bigint`s; NULL is
    /// returned as the empty text. `@` stands for what the names of the tables begin with, `@instance` for a text that differs in
    /// a copy of the database, `@now` for the time, `@epoch` for the beginning of 1970, and `@millis(column)` for a time in
    /// milliseconds since then. `@numbers($1)` selects the numbers of a value that is a JSON array, as the column `value`.
    ///
    /// Two more keep SQLite from choosing by its statistics. `id = @each($2)` holds for each number of the last value, which is such an
    /// array; SQLite runs the statement once for each. `@indexed_by(name)` follows a table, and names the index that SQLite must use;
    /// `TABLE_pkey` is its primary key.
    ///
    /// `postgres/sql/idioms.sql` explains the idioms that steer PostgreSQL. These statements have three more. `kind || '' = $1` is a
    /// condition that no index can serve. `(task IS NULL) = (SELECT 1 = 1)` has a subquery in place of a variable. `LIMIT (SELECT …)`
    /// hides the limit, or PostgreSQL may sort on the tables of an earlier release, where it plans without the settings of the functions.
    fn query(&self, sql: &'static str, values: &[&str]) -> Answer<'_, Vec<Vec<String>>>;

    /// Gives a kind to a group, if it has none, or has the group `replacing`. Returns the name and count of the kind's group.
    fn assign<'a>(
        &'a self,
        kind: &'a str,
        to: &'a Layout,
        replacing: Option<&'a str>,
    ) -> Answer<'a, (String, i64)>;

    /// Writes each part whose owner row allows it. Returns the indexes and owner rows of the others.
    fn commit(&self, parts: Arc<[Part]>) -> Answer<'_, Vec<(usize, Option<OwnerRow>)>>;

    /// Returns one value for each read.
    fn read(&self, reads: Vec<Read>) -> Answer<'_, Vec<Option<Record>>>;

    /// The next read is to use a new connection.
    fn reconnect_reads(&self) {}

    /// The keys and slots of due alarms, the oldest first.
    fn due(&self, search: AlarmSearch) -> Answer<'_, Vec<(String, u32)>>;

    fn search(&self, search: MessageSearch) -> Answer<'_, Found>;

    /// The key and the type of due tasks, the oldest first. The functions of release 0.1.5 give the empty text as the type.
    fn due_tasks(&self, search: TaskSearch) -> Answer<'_, Vec<(String, String)>>;

    /// Writes each, or deletes it if it has no interruption. That need not survive a crash of the database.
    fn mark(&self, marks: Vec<Mark>) -> Answer<'_, ()>;

    fn count(&self, kind: Arc<str>) -> Answer<'_, Backlog>;

    /// Deletes up to `limit` rows that have expired, and as many that are erased. Returns `limit` if more may be left.
    fn sweep(&self, swept: Swept, limit: u32) -> Answer<'_, u32>;
}

/// Each has a sweep of its own, because each can be refused alone.
#[derive(Clone, Copy)]
pub(crate) enum Swept {
    Receipts,
    Histories,
}

pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) why: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// Nothing was changed, and the same request may succeed later.
    Unavailable,
    /// The request may have been carried out, or may still be.
    Unknown,
    /// Nothing was changed, because of a value in the request.
    Rejected,
    /// Nothing was changed, because another transaction has locked the row of a key, or this role may not change its history.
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

/// What one term sends in one batch.
#[derive(Default)]
pub(crate) struct Part {
    pub(crate) kind: Arc<str>,
    /// The name of the owner row.
    pub(crate) lease: Arc<str>,
    pub(crate) fence: i64,
    /// The sequence number that the owner row must have. `None` for a claim, which needs a row with a lower fence token, or with
    /// the same token and process and a lower number.
    pub(crate) previous: Option<i64>,
    /// The number that the row gets. If it is `previous`, the part writes nothing.
    pub(crate) sequence: i64,
    /// Each key is in each list at most once. `None` deletes.
    pub(crate) states: Vec<(Arc<str>, Option<State>)>,
    pub(crate) alarms: Vec<(Arc<str>, Option<Alarm>)>,
    pub(crate) receipts: Vec<(Arc<str>, Receipt)>,
    /// Those of one key are together, and in their order.
    pub(crate) mail: Vec<(Arc<str>, Arc<Mail>)>,
    /// Likewise. They are appended last, so none may be of a turn before an erasure.
    pub(crate) entries: Vec<(Arc<str>, Arc<NewEntry>)>,
}

impl Part {
    pub(crate) fn writes(&self) -> bool {
        self.previous != Some(self.sequence)
    }
}

pub(crate) struct OwnerRow {
    pub(crate) fence: i64,
    pub(crate) process: String,
    pub(crate) sequence: i64,
}

impl OwnerRow {
    /// Whether the term of the part has claimed it.
    pub(crate) fn is_of(&self, part: &Part) -> bool {
        self.fence == part.fence && self.process == *PROCESS
    }
}

#[derive(Clone)]
pub(crate) struct State {
    pub(crate) version: i64,
    pub(crate) json: Bytes,
}

#[derive(Clone, Copy)]
pub(crate) struct Alarm {
    pub(crate) slot: u32,
    pub(crate) delay: Duration,
    pub(crate) failures: i64,
}

#[derive(Clone)]
pub(crate) struct Receipt {
    pub(crate) id: Arc<str>,
    pub(crate) reply: Bytes,
    pub(crate) keep: Duration,
}

#[derive(Clone)]
pub(crate) struct Read {
    pub(crate) kind: Arc<str>,
    pub(crate) key: Arc<str>,
    pub(crate) of: Table,
    /// The bytes for which the reader has room. For a page, that is for its messages, its timers and each type of its tasks. The
    /// functions of release 0.1.5 ignore it.
    pub(crate) allowance: usize,
}

impl Read {
    pub(crate) const fn whole(kind: Arc<str>, key: Arc<str>, of: Table) -> Self {
        Self { kind, key, of, allowance: usize::MAX }
    }
}

#[derive(Clone)]
pub(crate) enum Table {
    State,
    Receipt(Arc<str>),
    /// The receipt of a user's id with the mark of release 0.1.6. The answer can also be the packed receipt of another entity.
    MarkedReceipt(Arc<str>),
    /// Only if it is due.
    Alarm,
    Page(PageRead),
    History,
    /// Its key is a lease.
    Owner,
}

pub(crate) enum Record {
    State(State),
    Reply(Bytes),
    Alarm {
        late: Duration,
        failures: i64,
    },
    Page(Rows),
    Head(Head),
    /// In place of a state or a reply beyond the allowance: its bytes.
    TooLarge(usize),
    Owner {
        fence: i64,
        sequence: i64,
    },
}

/// A row of the table `suspect`: work that has been under way at a crash, or will have been if one comes now.
#[derive(Clone)]
pub(crate) struct Mark {
    pub(crate) kind: Arc<str>,
    pub(crate) work: Arc<str>,
    /// How many crashes have come while its own code ran.
    pub(crate) crashes: i64,
    /// How many of its runs have ended with a crash, also while they waited.
    pub(crate) interruptions: i64,
}

pub(crate) struct AlarmSearch {
    pub(crate) kind: Arc<str>,
    pub(crate) count: u32,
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

fn leases(layout: &Layout) -> Vec<String> {
    (0..layout.count()).map(|shard| layout.lease(shard).to_string()).collect()
}

fn millis(duration: Duration) -> i64 {
    // Rounded up, so that no alarm is early.
    duration.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(i64::MAX)
}

/// For [`Install::Never`].
fn no_tables(address: &str) -> StorageError {
    StorageError::Database(format!(
        "{address} has no tables for entities: check the address, or create them with `leasehold doctor --migrate --database URL`"
    ))
}

fn check_layout(address: &str, found: i64) -> Result<(), StorageError> {
    if found == LAYOUT {
        return Ok(());
    }
    Err(StorageError::Config(format!(
        "the tables of entities in {address} have layout {found}, but this program supports only {LAYOUT}: upgrade this program"
    )))
}
