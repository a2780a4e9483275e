//! Entities in a SQLite file, or in memory.
//!
//! A file has one connection for writes and one for reads. Their requests run on tokio's blocking threads,
//! which also keeps a paused test clock from advancing meanwhile. A database in memory has one connection,
//! and runs its requests inline.
//!
//! A commit consists of *parts*, one for each shard or checkpoint. A part is written only if its *owner row*
//! still has the fencing token and sequence number that the part expects.

mod history;
mod install;
mod messages;
mod queries;
mod retention;

use super::{
    AlarmSearch, Answer, CHECKPOINT, Database, Fault, FaultKind, Install, Mark, OwnerRow, PROCESS, Part,
    Read, Record, Revision, State, Swept, Table, UnwrittenPart,
    history::{count_erasures, entries_per_erasure},
    leases,
    messages::{Backlog, FAILING_SINCE, Found, MessageSearch, TaskSearch},
    millis, no_tables,
    retention::{Corrected, ExpiryStep},
    revision::{MIGRATE, check_layout, check_revision, explain_missing_object},
};
use crate::{StorageError, lock};
use bytes::Bytes;
use leasehold_core::{BootClock, Clock, SystemWallClock, TestWallClock, WallClock};
use leasehold_runtime::shards::Layout;
use leasehold_sqlite::{Config, SqliteStore};
use rusqlite::{
    CachedStatement, Connection, ErrorCode, OpenFlags, OptionalExtension, Params, Row, TransactionBehavior,
    params,
};
use std::{
    any::Any,
    collections::HashSet,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

/// How many times a request tries to lock the file, 1 ms apart. SQLite's own backoff grows to 100 ms, which
/// would let a process that commits continuously starve the others.
const MAX_LOCK_ATTEMPTS: i32 = 4000;

/// The prefix of all table and index names.
const PREFIX: &str = "leasehold_entity_";

const UTF_8: &str = "UTF-8";

type SharedConnection = Arc<Mutex<Connection>>;

/// Whether a transaction may write. This selects its connection and its locking.
#[derive(Clone, Copy)]
enum Access {
    Read,
    Write,
}

/// The SQLite implementation of [`Database`].
pub(crate) struct Sqlite {
    address: String,
    writer: SharedConnection,
    /// The connection for read-only transactions. For a database in memory, it is the same as `writer`.
    reader: SharedConnection,
    clock: Arc<dyn WallClock>,
}

impl Sqlite {
    /// Opens a database in memory. Its time begins at `start`, and follows tokio's clock, so that tests need
    /// not wait for alarms.
    pub(crate) async fn in_memory(start: SystemTime) -> Result<Self, StorageError> {
        let connection = Connection::open_in_memory().map_err(|error| fault("memory:", &error))?;
        let writer = Arc::new(Mutex::new(connection));
        let clock = Arc::new(TestWallClock::starting_at(start));
        Self { address: "memory:".into(), reader: writer.clone(), writer, clock }.install().await
    }

    /// Opens the file at `url`. Unless `install` is [`Install::Never`], this also creates a missing file,
    /// switches it to WAL mode, and creates or upgrades the tables.
    pub(crate) async fn open(url: &str, install: Install) -> Result<Self, StorageError> {
        let config = Config::parse(url).map_err(|error| StorageError::Config(error.to_string()))?;
        let path = config.path().to_owned();
        leasehold_sqlite::check_local(&path).map_err(|error| StorageError::Config(error.to_string()))?;
        let address = format!("sqlite:{}", path.display());
        let file = path.clone();
        let FileInfo { is_empty, encoding } = run_blocking(&address, move || inspect(&file)).await?;
        if encoding != UTF_8 {
            return Err(StorageError::Config(format!(
                "{address} has the encoding {encoding}, but entities need {UTF_8}: give them a file of their own"
            )));
        }
        if install == Install::Never {
            return if is_empty {
                Err(no_tables(&address))
            } else {
                Self::open_unchanged(address, path).await
            };
        }
        // Let the lease store create the file, so that both can share it. The store would refuse a file that
        // has only other tables.
        if is_empty {
            SqliteStore::open(url).await.map_err(|error| StorageError::Database(error.to_string()))?;
        }
        let open = move || connect(&path, "PRAGMA journal_mode = WAL;");
        let (writer, reader) = run_blocking(&address, move || Ok((open()?, open()?))).await?;
        Self { address, writer, reader, clock: Arc::new(SystemWallClock) }.install().await
    }

    /// Opens a file without changing its tables or its journal mode, because it may be a backup.
    async fn open_unchanged(address: String, path: PathBuf) -> Result<Self, StorageError> {
        let open = move || connect(&path, "");
        let (writer, reader) = run_blocking(&address, move || Ok((open()?, open()?))).await?;
        let this = Self { address, writer, reader, clock: Arc::new(SystemWallClock) };
        let Some(layout) = this.transaction(Access::Read, |db, _| install::layout(db)).await? else {
            return Err(no_tables(&this.address));
        };
        this.check(layout, Install::Never).await
    }

    /// Creates or upgrades the tables, and checks that this program can use them.
    async fn install(self) -> Result<Self, StorageError> {
        let layout = self.transaction(Access::Write, |db, _| install::migrate(db)).await?;
        self.check(layout, Install::Always).await
    }

    /// Fails if this program cannot use the tables. `layout` is their stored format version, which is
    /// unrelated to the [`Layout`] of a group of shards.
    async fn check(self, layout: i64, install: Install) -> Result<Self, StorageError> {
        if layout == install::NO_LAYOUT {
            let why = format!("in {}, {PREFIX}layout has no row, so it was emptied: {MIGRATE}", self.address);
            return Err(StorageError::Database(why));
        }
        check_layout(&self.address, layout)?;
        let revision = self.transaction(Access::Read, |db, _| install::revision(db)).await?;
        check_revision(&self.address, revision, install)?;
        Ok(self)
    }

    /// Runs statements synchronously and without fencing, as an external program would. `@` expands to
    /// [`PREFIX`]. Returns the number that the last statement selects, if it selects one.
    pub(crate) fn execute(&self, statements: &[&str]) -> Result<Option<i64>, StorageError> {
        let db = lock(&self.writer);
        let mut number = None;
        for sql in statements {
            let result = query_optional(&db, &sql.replace('@', PREFIX), (), |row| row.get(0));
            number = result.map_err(|error| fault(&self.address, &error))?;
        }
        Ok(number)
    }

    #[cfg(test)]
    pub(crate) fn connection(&self) -> &Mutex<Connection> {
        &self.writer
    }

    /// Runs `work` in one transaction, and passes it the time of this call in Unix milliseconds.
    fn transaction<T: Send + 'static>(
        &self,
        access: Access,
        work: impl FnOnce(&Connection, i64) -> rusqlite::Result<T> + Send + 'static,
    ) -> Answer<'_, T> {
        let (connection, behavior) = match access {
            Access::Read => (self.reader.clone(), TransactionBehavior::Deferred),
            // Take the write lock at the start, because SQLite cannot wait for it after a read.
            Access::Write => (self.writer.clone(), TransactionBehavior::Immediate),
        };
        let now = millis(self.clock.time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
        let run = move || {
            let mut connection = lock(&connection);
            let transaction = connection.transaction_with_behavior(behavior)?;
            let value = work(&transaction, now)?;
            transaction.commit().map(|()| value)
        };
        let is_in_memory = Arc::ptr_eq(&self.reader, &self.writer);
        if !is_in_memory {
            return Box::pin(run_blocking(&self.address, run));
        }
        // Run inline. An in-memory database never blocks, and using another thread would make the order of a
        // test's tasks nondeterministic.
        Box::pin(async move {
            tokio::task::yield_now().await;
            run().map_err(|error| fault(&self.address, &error))
        })
    }
}

/// What [`inspect`] has found out about a file.
struct FileInfo {
    /// Whether the file is missing or has no tables.
    is_empty: bool,
    encoding: String,
}

/// Looks at a file without changing it. Another process may be creating it.
fn inspect(path: &Path) -> rusqlite::Result<FileInfo> {
    if !path.metadata().is_ok_and(|file| file.len() > 0) {
        return Ok(FileInfo { is_empty: true, encoding: UTF_8.into() });
    }
    let sql = "SELECT (SELECT count(*) = 0 FROM sqlite_schema), encoding FROM pragma_encoding";
    open_file(path)?.query_row(sql, (), |row| Ok(FileInfo { is_empty: row.get(0)?, encoding: row.get(1)? }))
}

fn open_file(path: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    #[allow(unused_mut, reason = "it depends on the version of rusqlite")]
    let mut connection = Connection::open_with_flags(leasehold_sqlite::real_path(path), flags)?;
    connection.busy_handler(Some(wait_for_lock))?;
    Ok(connection)
}

/// The busy handler: sleeps for 1 ms, and returns whether to retry.
fn wait_for_lock(attempts: i32) -> bool {
    std::thread::sleep(Duration::from_millis(1));
    attempts < MAX_LOCK_ATTEMPTS
}

/// Opens a connection, runs `pragmas` on it, and configures it for durable commits.
fn connect(path: &Path, pragmas: &str) -> rusqlite::Result<SharedConnection> {
    let connection = open_file(path)?;
    // `fullfsync` is for macOS, where an ordinary fsync does not reach the disk. `secure_delete` overwrites
    // erased states, which could otherwise still be read in the file.
    let pragmas =
        format!("{pragmas} PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA secure_delete = ON;");
    let started_at = BootClock.now();
    // Retry here while the file is busy. A switch of the journal mode reads before it writes, so SQLite does
    // not call the busy handler. Each elapsed millisecond counts as one attempt.
    while let Err(error) = connection.execute_batch(&pragmas) {
        let waited_ms =
            i32::try_from(BootClock.now().since(started_at).as_millis()).unwrap_or(MAX_LOCK_ATTEMPTS);
        if error.sqlite_error_code() != Some(ErrorCode::DatabaseBusy) {
            return Err(error);
        }
        let should_retry = wait_for_lock(waited_ms);
        if !should_retry {
            return Err(error);
        }
    }
    Ok(Arc::new(Mutex::new(connection)))
}

/// Returns the inode of the file, or 0 if none is available, as for an in-memory database. The inode
/// distinguishes the file from a copy. The path is unsuitable, because one file can have different paths in
/// different containers.
fn inode(db: &Connection) -> u64 {
    db.path().and_then(|path| leasehold_sqlite::inode(path.as_ref())).unwrap_or(0)
}

/// Runs `work` on a blocking thread. A panic is reported as an unknown outcome.
async fn run_blocking<T: Send + 'static>(
    address: &str,
    work: impl FnOnce() -> rusqlite::Result<T> + Send + 'static,
) -> Result<T, Fault> {
    // The types are erased, so that tokio's task is compiled once, and not for each transaction.
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result
            .downcast::<rusqlite::Result<T>>()
            .expect("the box holds the return value of `work`")
            .map_err(|error| fault(address, &error)),
        Err(error) => Err(Fault { kind: FaultKind::Unknown, why: format!("{address}: {error}") }),
    }
}

/// Classifies a SQLite error. Any unrecognized error is treated as an unknown outcome.
fn fault(address: &str, error: &rusqlite::Error) -> Fault {
    let why = format!("{address} says: {error}");
    // SQLite has no error code for a missing object, so match the message. Such an error comes before the
    // statement runs and rolls its transaction back, so nothing was changed.
    let phrases = ["no such table", "no such column", "no such index", "has no column"];
    let is_missing_object = phrases.iter().any(|phrase| why.contains(phrase));
    if is_missing_object {
        return Fault { kind: FaultKind::Unavailable, why: explain_missing_object(&why) };
    }
    let kind = match error.sqlite_error_code() {
        Some(ErrorCode::ConstraintViolation | ErrorCode::TooBig) => FaultKind::Rejected,
        Some(ErrorCode::DatabaseBusy | ErrorCode::ReadOnly | ErrorCode::CannotOpen) => FaultKind::Unavailable,
        Some(ErrorCode::DiskFull) => FaultKind::Full,
        _ => FaultKind::Unknown,
    };
    Fault { kind, why }
}

impl Database for Sqlite {
    fn address(&self) -> &str {
        &self.address
    }

    fn id(&self) -> Answer<'_, String> {
        self.transaction(Access::Read, |db, _| {
            let id: String = db.query_row("SELECT id FROM leasehold_entity_layout", (), |row| row.get(0))?;
            Ok(format!("{id}-{}", inode(db)))
        })
    }

    fn table(&self, name: &str) -> String {
        format!("{PREFIX}{name}")
    }

    fn clock(&self) -> Arc<dyn WallClock> {
        self.clock.clone()
    }

    fn revision(&self) -> Answer<'_, Revision> {
        self.transaction(Access::Read, |db, _| install::revision(db))
    }

    fn query(&self, sql: &'static str, values: &[&str]) -> Answer<'_, Vec<Vec<String>>> {
        let values: Vec<_> = values.iter().copied().map(str::to_owned).collect();
        let access = if sql.starts_with("SELECT") { Access::Read } else { Access::Write };
        self.transaction(access, move |db, now| queries::run(db, sql, values, now))
    }

    fn assign<'a>(
        &'a self,
        kind: &'a str,
        to: &'a Layout,
        replacing: Option<&'a str>,
    ) -> Answer<'a, (String, i64)> {
        let kind = kind.to_owned();
        let to = to.clone();
        let replacing = replacing.map(str::to_owned);
        self.transaction(Access::Write, move |db, _| {
            let assign = "INSERT INTO leasehold_entity_assignment VALUES (?1, ?2, ?3)
                ON CONFLICT DO UPDATE SET group_name = ?2, shards = ?3 WHERE group_name = ?4";
            let changed_rows = execute(db, assign, params![kind, to.name().as_str(), to.count(), replacing])?;
            if changed_rows > 0 {
                // The kind has a new group, so replace its owner rows with one for each new shard.
                execute(db, "DELETE FROM leasehold_entity_owner WHERE kind = ?", [&kind])?;
                for lease in leases(&to) {
                    execute(db, ADD_OWNER, [&kind, &lease])?;
                }
            }
            let group = "SELECT group_name, shards FROM leasehold_entity_assignment WHERE kind = ?";
            prepare(db, group)?.query_row([&kind], |row| Ok((row.get(0)?, row.get(1)?)))
        })
    }

    fn commit(&self, parts: Arc<[Part]>) -> Answer<'_, Vec<UnwrittenPart>> {
        let access = if parts.iter().any(Part::writes) { Access::Write } else { Access::Read };
        self.transaction(access, move |db, now| {
            let erasure_limit = entries_per_erasure(count_erasures(&parts));
            let mut unwritten = Vec::new();
            for (index, part) in parts.iter().enumerate() {
                // A read-only part leaves its owner row unchanged, and only reports it.
                let has_advanced = if part.writes() { advance_owner(db, part)? } else { false };
                if has_advanced {
                    write_part(db, part, erasure_limit, now)?;
                } else {
                    unwritten.push(UnwrittenPart { index, owner_row: read_owner_row(db, part)? });
                }
            }
            Ok(unwritten)
        })
    }

    fn read(&self, reads: Vec<Read>) -> Answer<'_, Vec<Option<Record>>> {
        self.transaction(Access::Read, move |db, now| {
            reads.iter().map(|request| read_record(db, request, now)).collect()
        })
    }

    fn due(&self, search: AlarmSearch) -> Answer<'_, Vec<(String, u32)>> {
        self.transaction(Access::Read, move |db, now| {
            let AlarmSearch { kind, shard_count, shards, except, limit } = search;
            let shards: HashSet<_> = shards.into_iter().collect();
            let except: HashSet<_> = except.into_iter().collect();
            let sql =
                "SELECT key, slot FROM leasehold_entity_alarm WHERE kind = ? AND due_at <= ? ORDER BY due_at";
            let mut due = prepare(db, sql)?;
            let rows = due.query_map(params![&*kind, now], |row| Ok((row.get(0)?, row.get(1)?)))?;
            let is_match = |(key, slot): &(String, u32)| {
                shards.contains(&i64::from(slot % shard_count)) && !except.contains(key)
            };
            // Errors pass the filter, so that `collect` returns them.
            rows.filter(|row| row.as_ref().map_or(true, is_match)).take(limit as usize).collect()
        })
    }

    fn search(&self, search: MessageSearch) -> Answer<'_, Found> {
        self.transaction(Access::Read, move |db, now| messages::search(db, search, now))
    }

    fn due_tasks(&self, search: TaskSearch) -> Answer<'_, Vec<(String, String)>> {
        self.transaction(Access::Read, move |db, now| messages::due_tasks(db, &search, now))
    }

    fn mark(&self, marks: Vec<Mark>) -> Answer<'_, ()> {
        self.transaction(Access::Write, move |db, now| {
            for Mark { kind, work, crashes, interruptions } in &marks {
                // A mark counts the crashes that have interrupted some work. A count of zero clears it.
                if *interruptions == 0 {
                    execute(
                        db,
                        "DELETE FROM leasehold_entity_suspect WHERE kind = ? AND work = ?",
                        [&**kind, work],
                    )?;
                } else {
                    let insert = "INSERT OR REPLACE INTO leasehold_entity_suspect VALUES (?, ?, ?, ?, ?)";
                    execute(db, insert, params![&**kind, &**work, crashes, interruptions, now])?;
                }
            }
            Ok(())
        })
    }

    fn count(&self, kind: Arc<str>) -> Answer<'_, Backlog> {
        self.transaction(Access::Read, move |db, now| messages::count(db, &kind, now))
    }

    fn correct_expiries(&self, step: ExpiryStep) -> Answer<'_, Corrected> {
        self.transaction(Access::Write, move |db, now| retention::correct(db, &step, now))
    }

    fn sweep(&self, swept: Swept, limit: u32) -> Answer<'_, u32> {
        let has_expired = move |db: &Connection, now| match swept {
            Swept::Receipts => {
                exists(db, "SELECT 1 FROM leasehold_entity_receipt WHERE expires_at < ? LIMIT 1", [now])
            }
            Swept::Histories => history::has_expired(db, now),
        };
        let delete = move |db: &Connection, now| match swept {
            Swept::Receipts => {
                let select_expired =
                    "SELECT rowid FROM leasehold_entity_receipt WHERE expires_at < ? LIMIT ?";
                delete_each(
                    db,
                    select_expired,
                    params![now, limit],
                    "DELETE FROM leasehold_entity_receipt WHERE rowid = ?",
                )
            }
            Swept::Histories => history::sweep(db, limit, now),
        };
        Box::pin(async move {
            // Check with a read first. A process that is paused while it holds the write lock blocks all
            // others, so an idle one must not take that lock.
            if !self.transaction(Access::Read, has_expired).await? {
                return Ok(0);
            }
            Ok(self.transaction(Access::Write, delete).await? as u32)
        })
    }
}

const ADD_OWNER: &str = "INSERT OR IGNORE INTO leasehold_entity_owner (kind, lease) VALUES (?, ?)";

fn read_owner_row(db: &Connection, part: &Part) -> rusqlite::Result<Option<OwnerRow>> {
    let sql = "SELECT fence, process, sequence FROM leasehold_entity_owner WHERE kind = ? AND lease = ?";
    query_optional(db, sql, [&*part.kind, &part.lease], |row| {
        Ok(OwnerRow { fence: row.get(0)?, process: row.get(1)?, sequence: row.get(2)? })
    })
}

/// The fencing check: stores the part's token and sequence number in the owner row, if that row meets the
/// condition described at [`Part::previous`]. Returns whether the row was updated.
fn advance_owner(db: &Connection, part: &Part) -> rusqlite::Result<bool> {
    let Part { kind, lease, fence, previous, sequence, .. } = part;
    // The owner rows of shards are created by `assign`, but that of a checkpoint by its first claim.
    if part.is_claim() && &**kind == CHECKPOINT {
        execute(db, ADD_OWNER, [CHECKPOINT, lease])?;
    }
    let advance = "UPDATE leasehold_entity_owner SET fence = ?3, process = ?4, sequence = ?6 WHERE kind = ?1 AND lease = ?2 AND CASE
        WHEN ?5 IS NULL THEN fence < ?3 OR fence = ?3 AND process = ?4 AND sequence < ?6
        ELSE fence = ?3 AND process = ?4 AND sequence = ?5 END";
    Ok(execute(db, advance, params![&**kind, &**lease, fence, *PROCESS, previous, sequence])? > 0)
}

/// Writes the rows of a part. Each erasure deletes up to `erasure_limit` history entries.
fn write_part(db: &Connection, part: &Part, erasure_limit: u32, now: i64) -> rusqlite::Result<()> {
    let kind = &*part.kind;
    for (key, state) in &part.states {
        let insert = "INSERT INTO leasehold_entity_state VALUES (?1, ?2, ?3, CAST(?4 AS TEXT))
            ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state";
        match state {
            Some(state) => execute(db, insert, params![kind, &**key, state.version, &*state.json])?,
            None => {
                execute(db, "DELETE FROM leasehold_entity_state WHERE kind = ? AND key = ?", [kind, key])?
            }
        };
    }
    for (key, alarm) in &part.alarms {
        if alarm.is_some_and(|alarm| alarm.failures > 0) {
            record_first_failure(db, kind, key, now)?;
        }
        let insert = "INSERT OR REPLACE INTO leasehold_entity_alarm VALUES (?, ?, ?, ?, ?)";
        match alarm {
            Some(alarm) => execute(
                db,
                insert,
                params![kind, &**key, alarm.slot, now + millis(alarm.delay), alarm.failures],
            )?,
            None => {
                execute(db, "DELETE FROM leasehold_entity_alarm WHERE kind = ? AND key = ?", [kind, key])?
            }
        };
    }
    for (key, receipt) in &part.receipts {
        let insert = "INSERT INTO leasehold_entity_receipt VALUES (?, ?, ?, CAST(? AS TEXT), ?)";
        execute(
            db,
            insert,
            params![&*receipt.id, kind, &**key, &*receipt.reply, now + millis(receipt.keep)],
        )?;
    }
    for (key, mail) in &part.mail {
        messages::write(db, kind, key, mail, now)?;
        if mail.erasure.is_some() {
            history::erase(db, kind, key, erasure_limit, now)?;
        }
    }
    for (key, entry) in &part.entries {
        history::append(db, kind, key, entry, now)?;
    }
    Ok(())
}

/// Records when an alarm first failed, in a receipt that expires an hour after the latest failure. Call this
/// before updating the alarm, because its old row shows whether this failure is the first.
fn record_first_failure(db: &Connection, kind: &str, key: &str, now: i64) -> rusqlite::Result<()> {
    let insert = "INSERT INTO leasehold_entity_receipt VALUES (?1, ?2, ?3, CAST(?4 AS TEXT), ?4 + 3600000)
        ON CONFLICT (call_id, kind, key) DO UPDATE SET expires_at = excluded.expires_at, reply = CASE
            WHEN (SELECT failures FROM leasehold_entity_alarm WHERE kind = ?2 AND key = ?3) > 0 THEN reply ELSE excluded.reply END";
    execute(db, insert, params![FAILING_SINCE, kind, key, now]).map(drop)
}

/// Answers one read. Returns `None` for a missing state, receipt, owner row or alarm, and for an alarm that
/// is not due.
fn read_record(
    db: &Connection,
    Read { kind, key, table, allowance }: &Read,
    now: i64,
) -> rusqlite::Result<Option<Record>> {
    // The JSON is read as bytes, so that invalid UTF-8 fails only its own key.
    let within_allowance = |row: &Row<'_>, record: &dyn Fn(Bytes) -> Record| {
        let json = row.get_ref(0)?.as_bytes()?;
        Ok(if json.len() > *allowance {
            Record::TooLarge(json.len())
        } else {
            record(Bytes::copy_from_slice(json))
        })
    };
    match table {
        Table::State => {
            let sql = "SELECT state, version FROM leasehold_entity_state WHERE kind = ? AND key = ?";
            query_optional(db, sql, [&**kind, key], |row| {
                let version = row.get(1)?;
                within_allowance(row, &|json| Record::State(State { version, json }))
            })
        }
        Table::Receipt(id) => {
            let sql = "SELECT reply FROM leasehold_entity_receipt WHERE call_id = ? AND kind = ? AND key = ?";
            query_optional(db, sql, [&**id, kind, key], |row| within_allowance(row, &Record::Reply))
        }
        Table::Owner => {
            let sql = "SELECT fence, sequence FROM leasehold_entity_owner WHERE kind = ? AND lease = ?";
            query_optional(db, sql, [&**kind, key], |row| {
                Ok(Record::Owner { fence: row.get(0)?, sequence: row.get(1)? })
            })
        }
        Table::Page(page) => {
            messages::read(db, kind, key, page, *allowance, now).map(|rows| Some(Record::Page(rows)))
        }
        Table::History => history::head(db, kind, key, now).map(|head| Some(Record::Head(head))),
        Table::Alarm => {
            // The unary `+` keeps SQLite from using an index for the condition on `due_at`.
            let sql = "SELECT ?3 - due_at, failures FROM leasehold_entity_alarm WHERE kind = ?1 AND key = ?2 AND +due_at <= ?3";
            query_optional(db, sql, params![&**kind, &**key, now], |row| {
                let late = Duration::from_millis(row.get::<_, i64>(0)?.unsigned_abs());
                Ok(Record::Alarm { late, failures: row.get(1)? })
            })
        }
    }
}

#[cfg(test)]
thread_local! {
    /// The statements that this thread has prepared, for the query plan test.
    pub(crate) static PREPARED: std::cell::RefCell<std::collections::BTreeSet<String>> = Default::default();
}

fn prepare<'a>(db: &'a Connection, sql: &str) -> rusqlite::Result<CachedStatement<'a>> {
    #[cfg(test)]
    PREPARED.with_borrow_mut(|prepared| prepared.insert(sql.to_owned()));
    db.prepare_cached(sql)
}

fn execute(db: &Connection, sql: &str, values: impl Params) -> rusqlite::Result<usize> {
    prepare(db, sql)?.execute(values)
}

/// Deletes the rows whose ids `find` selects, and returns their number. They are deleted one by one, because
/// with `rowid IN (…)`, SQLite scans the whole table if its statistics date from when it was small.
fn delete_each(db: &Connection, find: &str, values: impl Params, delete: &str) -> rusqlite::Result<usize> {
    let ids: Vec<i64> = prepare(db, find)?.query_map(values, |row| row.get(0))?.collect::<Result<_, _>>()?;
    let mut delete = prepare(db, delete)?;
    for id in &ids {
        delete.execute([id])?;
    }
    Ok(ids.len())
}

fn exists(db: &Connection, sql: &str, values: impl Params) -> rusqlite::Result<bool> {
    prepare(db, sql)?.exists(values)
}

/// Returns the first row of a query, or `None` if it has no rows.
fn query_optional<T>(
    db: &Connection,
    sql: &str,
    values: impl Params,
    read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
) -> rusqlite::Result<Option<T>> {
    prepare(db, sql)?.query_row(values, read).optional()
}
