//! The PostgreSQL driver. Each request is one statement, so a paused process holds no lock, and a connection
//! pooler can run it on any session. Each request that searches a table calls a function of `postgres/sql`.
//!
//! A function cannot tell an invisible row from one that does not exist. So each call first checks that the
//! tables are complete: they must have their primary keys, which a restore creates only after loading the
//! rows, and no policy may hide rows from this role. The check is part of the calling statement, because the
//! installed functions may be those of an earlier release. A *cheap* check, which only unmodified tables
//! pass, is tried first, and a *thorough* one is the fallback.
//!
//! A session's timeout covers the whole request, including the data transfer, so batches must be small enough
//! to complete within it.

mod clock;
mod commits;
mod counts;
mod functions;
mod history;
mod locks;
mod messages;
mod queries;
mod reads;
mod revision;
mod sessions;

pub(crate) use functions::{install_sql, schema_of};

use super::{
    AlarmSearch, Answer, Database, Fault, FaultKind, Install, Mark, Part, Read, Record, Revision, Swept,
    UnwrittenPart, has_receipt_index, leases,
    messages::{Backlog, Found, MessageSearch, TaskSearch},
    millis, no_tables,
    retention::{Corrected, Direction, ExpiryStep},
    revision::{MIGRATE, check_layout, check_revision, explain_missing_object},
};
use crate::{StorageError, TARGET, lock};
use bytes::Bytes;
use clock::DatabaseClock;
use functions::{Function, Functions};
use futures_util::FutureExt;
use leasehold_core::{StoreErrorKind, WallClock};
use leasehold_postgres::{
    Config,
    extension::{Failure, Query},
};
use leasehold_runtime::shards::Layout;
use md5::{Digest, Md5};
use sessions::Session;
use std::{
    borrow::Cow,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;
use tokio_postgres::{
    Row,
    error::{DbError, Severity, SqlState},
    types::{FromSql, ToSql},
};

/// The custom SQLSTATE that the commit functions raise if another transaction has locked a row of a key.
const ROW_LOCKED: &str = "LH001";

/// The SQLSTATE classes that blame the content of a request: data exceptions, constraint violations, exceeded
/// limits, and errors that a trigger raises.
const REJECTION_CLASSES: [&str; 4] = ["22", "23", "54", "P0"];

/// The maximum number of attempts after serialization failures. These can occur behind a pooler, where the
/// role's default decides the isolation level.
const MAX_ATTEMPTS: usize = 10;

/// How long an installation may take. It builds indexes and waits for other installations, so it gets the
/// longest limit that a connection allows.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(1);

/// How long the cheap check is skipped after it fails.
const THOROUGH_CHECK_PERIOD: Duration = Duration::from_mins(1);

/// A PostgreSQL database. It uses three sessions, so that commits, reads and background work do not queue
/// behind each other.
pub(crate) struct Postgres {
    address: Arc<str>,
    schema: String,
    /// Whether the role may call `pg_control_system`, which every role may by default.
    may_identify_server: bool,
    commits: Session,
    reads: Session,
    /// The session for searches, sweeps and other requests that no entity call waits for.
    background: Session,
    /// Until this time, calls skip the cheap check of the tables.
    thorough_until: Mutex<Instant>,
    clock: Arc<DatabaseClock>,
    functions: Functions,
}

/// A fault, with its SQLSTATE if the server rejected the statement.
struct CallFailure {
    fault: Fault,
    code: Option<SqlState>,
}

impl From<CallFailure> for Fault {
    fn from(failure: CallFailure) -> Self {
        failure.fault
    }
}

impl From<CallFailure> for StorageError {
    fn from(failure: CallFailure) -> Self {
        failure.fault.into()
    }
}

impl From<Fault> for CallFailure {
    fn from(fault: Fault) -> Self {
        Self { fault, code: None }
    }
}

/// Whether a statement names something that is not there, as after the restore of an earlier release's
/// backup.
fn is_missing_object(code: &SqlState) -> bool {
    [SqlState::UNDEFINED_FUNCTION, SqlState::UNDEFINED_COLUMN, SqlState::UNDEFINED_TABLE].contains(code)
}

/// Whether `text` ends with the name of the history table. A permission error names its table only in the
/// message, so there is no structured field to check.
fn names_history_table(text: &str) -> bool {
    text.ends_with(".history") || text.ends_with(" history")
}

/// Classifies an error that the server has returned.
fn classify_refusal(refusal: &DbError) -> FaultKind {
    let code = refusal.code().code();
    // Only some keys need the history table, so a missing privilege on it is not an outage.
    let is_history_denied =
        code == SqlState::INSUFFICIENT_PRIVILEGE.code() && names_history_table(refusal.message());
    // The severity PANIC does not count, because the server may then still find the commit in its log.
    let is_disk_full =
        code == SqlState::DISK_FULL.code() && refusal.parsed_severity() == Some(Severity::Error);
    if code == ROW_LOCKED || is_history_denied {
        FaultKind::Blocked
    } else if is_disk_full {
        FaultKind::Full
    } else if REJECTION_CLASSES.iter().any(|class| code.starts_with(*class)) {
        FaultKind::Rejected
    } else {
        FaultKind::Unavailable
    }
}

fn config_error(error: impl ToString) -> StorageError {
    StorageError::Config(error.to_string())
}

impl Postgres {
    /// Connects, creates or migrates the tables if `install` asks for it, and checks that they are usable.
    pub(crate) async fn connect(url: &str, install: Install) -> Result<Self, StorageError> {
        let config = Config::parse(url).map_err(config_error)?;
        let schema = schema_of(config.schema());
        let session = || Session::new(&config).map_err(config_error);
        let background = session()?;
        let mut database = Self {
            address: background.address(),
            commits: session()?,
            reads: session()?,
            background,
            functions: Functions::new(&schema),
            schema,
            may_identify_server: false,
            thorough_until: Mutex::new(Instant::now()),
            clock: Arc::new(DatabaseClock::new()),
        };
        let should_install = match install {
            Install::Always => true,
            Install::ByAddress => database.background.migrates(),
            Install::Never => false,
        };
        if should_install {
            database.install(&config).await?;
        }
        database.check(install).await?;
        let privilege_sql = "SELECT '' WHERE has_function_privilege('pg_control_system()', 'EXECUTE')";
        database.may_identify_server = !database.query(privilege_sql, &[]).await?.is_empty();
        Ok(database)
    }

    /// Creates or migrates the tables, on a dedicated connection with a longer timeout.
    async fn install(&self, config: &Config) -> Result<(), StorageError> {
        let session = Session::with_response_timeout(config, INSTALL_TIMEOUT).map_err(config_error)?;
        let statement = Query::new(install_sql(config.schema().as_str())?, &[], None);
        match self.send(&session, &statement, &[]).await {
            Ok(_) => Ok(()),
            Err(CallFailure { fault: Fault { kind: FaultKind::Unknown, why }, .. }) => {
                Err(StorageError::Database(format!(
                    "it is unknown whether the tables were installed, and the installation may \
                     still be running; it is safe to retry: {why}"
                )))
            }
            Err(failure) => {
                // A foreign `layout` explains the missing column better than the server does.
                if failure.code == Some(SqlState::UNDEFINED_COLUMN) {
                    self.read_layout(Install::Always).await?;
                }
                Err(failure.into())
            }
        }
    }

    /// Fails if this program cannot use the tables. Except with [`Install::Never`], also logs
    /// warnings about outdated tables and a missing index.
    async fn check(&self, install: Install) -> Result<(), StorageError> {
        let layout = self.read_layout(install).await?;
        if let Some(layout) = layout {
            check_layout(&self.address, layout)?;
        }
        let revision = self.read_revision().await?;
        check_revision(&self.address, revision, install)?;
        // An empty read checks that the tables are complete.
        self.read_rows(Vec::new()).await?;
        if layout.is_none() {
            let why = format!("shows no row: unless row security hides it, it was emptied, so {MIGRATE}");
            return Err(self.table_fault(&self.table("layout"), &why).into());
        }
        // The command line answers no calls, and reports the warnings as findings.
        if install != Install::Never {
            self.warn_of_outdated_tables(revision).await?;
        }
        Ok(())
    }

    /// Reads the layout version of the tables. Returns `None` if the table `layout` shows no row.
    async fn read_layout(&self, install: Install) -> Result<Option<i64>, StorageError> {
        let schema = &self.schema;
        let version = Query::new(format!("SELECT version FROM \"{schema}\".layout"), &[], None);
        match self.background.query(&version, &[]).await {
            Ok(rows) => Ok(rows.first().map(|row| get(row, 0)).transpose()?),
            Err(Failure { refusal: Some(refusal), .. }) if *refusal.code() == SqlState::UNDEFINED_TABLE => {
                if install == Install::Never {
                    return Err(no_tables(&self.address));
                }
                Err(StorageError::Config(format!(
                    "{} has no tables for entities in the schema {schema}: call `Storage::install`, \
                     add `migrate=true` to the address, run `leasehold doctor --migrate --database URL`, \
                     or have the text of `Storage::postgres_sql` run",
                    self.address
                )))
            }
            Err(Failure { refusal: Some(refusal), .. }) if *refusal.code() == SqlState::UNDEFINED_COLUMN => {
                Err(StorageError::Config(format!(
                    "in {}, {schema}.layout is a table of another program: name another schema with `schema=`",
                    self.address
                )))
            }
            Err(failure) if matches!(failure.error.kind(), StoreErrorKind::Config(_)) => {
                Err(config_error(failure.error))
            }
            Err(failure) => {
                let code = failure.refusal.as_ref().map(|refusal| refusal.code().clone());
                let mut fault = self.fault(failure);
                if code == Some(SqlState::INSUFFICIENT_PRIVILEGE) {
                    fault.why += "; grant this role what `leasehold doctor --print-sql --database URL --role NAME` prints";
                }
                Err(fault.into())
            }
        }
    }

    /// Logs a warning if the tables are outdated, or lack the index of receipts by key.
    async fn warn_of_outdated_tables(&self, revision: Revision) -> Result<(), Fault> {
        if !revision.is_current() {
            tracing::warn!(
                target: TARGET, remedy = MIGRATE,
                "the tables of the entities are those of an earlier release, which the next release may refuse"
            );
        }
        if !has_receipt_index(self).await? {
            let remedy = format!("CREATE INDEX CONCURRENTLY receipt_key ON {} (key)", self.table("receipt"));
            tracing::warn!(target: TARGET, remedy, "the erasure of an entity has to read all receipts");
        }
        Ok(())
    }

    /// Returns `session`, or another one while that cannot log in.
    async fn session_for<'a>(&'a self, session: &'a Session) -> Result<&'a Session, Fault> {
        // Commits come last, because every call waits for them.
        let all = [&self.background, &self.reads, &self.commits];
        // The retries of a slow background statement would close one session after the other.
        let spares_commits = std::ptr::eq(session, &raw const self.background)
            && (self.background.has_timed_out() || self.reads.has_timed_out());
        let candidates = if spares_commits { &all[..2] } else { &all[..] };
        session.or_stand_in(candidates).await.map_err(|failure| self.fault(failure))
    }

    /// Sends a statement, and retries it after serialization failures, up to [`MAX_ATTEMPTS`] attempts.
    async fn send(
        &self,
        session: &Session,
        query: &Query,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, CallFailure> {
        let mut attempts = 1;
        loop {
            match session.query(query, values).await {
                Err(Failure { refusal: Some(refusal), is_unknown: false, .. })
                    if *refusal.code() == SqlState::T_R_SERIALIZATION_FAILURE && attempts < MAX_ATTEMPTS =>
                {
                    attempts += 1;
                }
                Err(failure) => {
                    let refusal = if failure.is_unknown { None } else { failure.refusal.as_ref() };
                    return Err(CallFailure {
                        code: refusal.map(|refusal| refusal.code().clone()),
                        fault: self.fault(failure),
                    });
                }
                Ok(rows) => return Ok(rows),
            }
        }
    }

    /// Calls a function if the tables are complete; see the module docs.
    async fn call(
        &self,
        session: &Session,
        function: &Function,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Fault> {
        Ok(self.try_call(session, function, values).await?)
    }

    /// Implements [`call`](Self::call), and keeps the SQLSTATE of a failure.
    ///
    /// After a lock timeout, a function with a [lock check](Function::locks) fails at once for as long as one
    /// of the checked tables stays locked.
    async fn try_call(
        &self,
        own_session: &Session,
        function: &Function,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, CallFailure> {
        let session = self.session_for(own_session).await?;
        if let Some(locks) = &function.locks
            && let Some(table) = locks.locked_table(session).await
        {
            return Err(self.table_fault(&table, "is locked by another transaction").into());
        }
        let is_stand_in = !std::ptr::eq(session, own_session);
        let answer = self.call_behind_check(session, is_stand_in, function, values).await;
        if let Some(locks) = &function.locks
            && answer.as_ref().is_err_and(|failure| failure.code == Some(SqlState::LOCK_NOT_AVAILABLE))
        {
            locks.on_timeout();
        }
        answer
    }

    /// Calls a function behind the cheap check, and again behind the thorough one if necessary. The first row
    /// of the answer also carries the result of the check, and the server's time, which updates `clock`. A
    /// failed cheap check is skipped for the next [`THOROUGH_CHECK_PERIOD`].
    async fn call_behind_check(
        &self,
        session: &Session,
        is_stand_in: bool,
        function: &Function,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, CallFailure> {
        let sent_at = Instant::now();
        let is_thorough = sent_at < *lock(&self.thorough_until);
        let query = if is_stand_in {
            &function.unprepared
        } else if is_thorough {
            &function.thorough
        } else {
            &function.cheap
        };
        let mut rows = self.send(session, query, values).await?;
        // The cheap check names no table, so it reports its failure as an empty name.
        let has_failed_cheap_check =
            rows.first().is_some_and(|first| matches!(first.try_get("unfinished"), Ok(Some(""))));
        if has_failed_cheap_check {
            *lock(&self.thorough_until) = Instant::now() + THOROUGH_CHECK_PERIOD;
            rows = self.send(session, &function.thorough, values).await?;
        }
        let first = rows.first().ok_or_else(|| schema_fault("no row"))?;
        self.clock.observe(first.try_get("began").map_err(schema_fault)?, sent_at);
        if let Some(table) = first.try_get::<_, Option<&str>>("unfinished").map_err(schema_fault)? {
            return Err(self.table_fault(table, "has no primary key; a restore may be running").into());
        }
        if let Some(table) = first.try_get::<_, Option<&str>>("hidden").map_err(schema_fault)? {
            let why = "has row security that may hide rows from this role: give the role a policy with \
                `USING (true)`, and no restrictive one";
            let kind = if names_history_table(table) { FaultKind::Blocked } else { FaultKind::Unavailable };
            return Err(Fault { kind, ..self.table_fault(table, why) }.into());
        }
        // The outer join yields a row of NULLs if the function returns none. The first column is a `bigint`
        // or a `text`, depending on the function.
        let is_empty = matches!(first.try_get::<_, Option<i64>>(0), Ok(None))
            || matches!(first.try_get::<_, Option<&str>>(0), Ok(None));
        if is_empty {
            rows.clear();
        }
        Ok(rows)
    }

    /// The fault for an unusable table. `why` is the rest of a sentence whose subject is the table.
    fn table_fault(&self, table: &str, why: &str) -> Fault {
        Fault { kind: FaultKind::Unavailable, why: format!("in {}, {table} {why}", self.address) }
    }

    /// Converts the failure of a session.
    fn fault(&self, Failure { error, is_unknown, refusal }: Failure) -> Fault {
        if is_unknown {
            return Fault { kind: FaultKind::Unknown, why: error.to_string() };
        }
        let Some(refusal) = refusal else {
            return Fault { kind: FaultKind::Unavailable, why: error.to_string() };
        };
        let code = refusal.code().code();
        let kind = classify_refusal(&refusal);
        // The detail is left out, because it quotes rows.
        let why = format!("{} says: {} ({code})", self.address, refusal.message());
        if is_missing_object(refusal.code()) {
            return Fault { kind, why: explain_missing_object(&why) };
        }
        Fault { kind, why }
    }
}

impl Database for Postgres {
    fn address(&self) -> &str {
        &self.address
    }

    fn id(&self) -> Answer<'_, String> {
        Box::pin(async move {
            let mut rows = self.query("SELECT concat(id, current_database()) FROM @layout", &[]).await?;
            let id = rows.pop().ok_or_else(|| schema_fault("no row"))?.concat();
            // The hash must stay MD5, because replicas of all releases compare it. It is computed here,
            // because a server in FIPS mode would refuse to.
            Ok(Md5::digest(id).iter().map(|byte| format!("{byte:02x}")).collect())
        })
    }

    fn table(&self, name: &str) -> String {
        format!("{}.{name}", self.schema)
    }

    fn clock(&self) -> Arc<dyn WallClock> {
        self.clock.clone()
    }

    fn revision(&self) -> Answer<'_, Revision> {
        self.read_revision().boxed()
    }

    fn query(&self, sql: &'static str, values: &[&str]) -> Answer<'_, Vec<Vec<String>>> {
        let values: Vec<_> = values.iter().copied().map(str::to_owned).collect();
        Box::pin(async move { self.run_query(sql, &values).await })
    }

    fn assign<'a>(
        &'a self,
        kind: &'a str,
        to: &'a Layout,
        replacing: Option<&'a str>,
    ) -> Answer<'a, (String, i64)> {
        Box::pin(async move {
            let values: [&(dyn ToSql + Sync); 4] = [&kind, &to.name().as_str(), &leases(to), &replacing];
            let rows = self.call(&self.background, &self.functions.assign, &values).await?;
            let row = rows.first().ok_or_else(|| schema_fault("no row"))?;
            Ok((get(row, 1)?, get(row, 2)?))
        })
    }

    fn commit(&self, parts: Arc<[Part]>) -> Answer<'_, Vec<UnwrittenPart>> {
        self.commit_parts(parts).boxed()
    }

    fn read(&self, reads: Vec<Read>) -> Answer<'_, Vec<Option<Record>>> {
        self.read_rows(reads).boxed()
    }

    fn reconnect_reads(&self) {
        self.reads.reconnect();
    }

    fn due(&self, search: AlarmSearch) -> Answer<'_, Vec<(String, u32)>> {
        Box::pin(async move {
            let AlarmSearch { kind, shard_count, shards, except, limit } = search;
            let values: [&(dyn ToSql + Sync); 5] =
                [&&*kind, &i64::from(shard_count), &shards, &except, &i64::from(limit)];
            let rows = self.call(&self.background, &self.functions.due_alarms, &values).await?;
            rows.iter().map(|row| Ok((get(row, 0)?, get::<i64>(row, 1)? as u32))).collect()
        })
    }

    fn search(&self, search: MessageSearch) -> Answer<'_, Found> {
        Box::pin(async move {
            let MessageSearch { kind, shard_count, shards, after, except, limit } = search;
            // The function ignores these two, but has no form without them.
            let running = None::<Vec<i64>>;
            let full_keys = None::<Vec<&str>>;
            #[rustfmt::skip]
            let values: [&(dyn ToSql + Sync); 9] = [
                &&*kind, &i64::from(shard_count), &shards, &i64::from(after.slot), &after.key,
                &except, &running, &full_keys, &i64::from(limit),
            ];
            let rows = self.call(&self.background, &self.functions.due_messages, &values).await?;
            messages::parse_due_work(&rows)
        })
    }

    fn due_tasks(&self, search: TaskSearch) -> Answer<'_, Vec<(String, String)>> {
        Box::pin(async move {
            let TaskSearch { kind, shard_count, shards, except, limit } = search;
            let (types, keys): (Vec<_>, Vec<_>) = except.of_keys.into_iter().unzip();
            let values: [&(dyn ToSql + Sync); 8] = [
                &&*kind,
                &i64::from(shard_count),
                &shards,
                &except.running,
                &except.types,
                &types,
                &keys,
                &i64::from(limit),
            ];
            let rows = self.call(&self.background, &self.functions.due_tasks, &values).await?;
            rows.iter().map(|row| Ok((get(row, 0)?, get(row, 1)?))).collect()
        })
    }

    fn mark(&self, marks: Vec<Mark>) -> Answer<'_, ()> {
        Box::pin(async move {
            let columns =
                marks.iter().map(|mark| (&*mark.kind, &*mark.work, mark.crashes, mark.interruptions));
            let (kinds, works, crashes, interruptions): (Vec<_>, Vec<_>, Vec<_>, Vec<_>) = columns.collect();
            // Any crash is blamed on the work while its mark is set. So use the session for reads, where no
            // slow search delays the write that clears the mark.
            self.call(&self.reads, &self.functions.mark, &[&kinds, &works, &crashes, &interruptions])
                .await
                .map(drop)
        })
    }

    fn count(&self, kind: Arc<str>) -> Answer<'_, Backlog> {
        Box::pin(async move { self.count_backlog(&kind).await })
    }

    fn correct_expiries(&self, step: ExpiryStep) -> Answer<'_, Corrected> {
        Box::pin(async move {
            let ExpiryStep { kind, keep, direction, from: (from_key, from_sequence), limit } = step;
            let shortens = direction == Direction::Shorten;
            let values: [&(dyn ToSql + Sync); 6] =
                [&&*kind, &millis(keep), &shortens, &from_key, &from_sequence, &i64::from(limit)];
            let rows = self.call(&self.background, &self.functions.correct_expiries, &values).await?;
            let row = rows.first().ok_or_else(|| schema_fault("no row"))?;
            Ok(Corrected {
                changed: get::<i64>(row, 0)?.unsigned_abs(),
                kept_longer: get::<i64>(row, 1)?.unsigned_abs(),
                last: get::<Option<String>>(row, 2)?.zip(get(row, 3)?),
            })
        })
    }

    fn sweep(&self, swept: Swept, limit: u32) -> Answer<'_, u32> {
        Box::pin(async move {
            let function = match swept {
                Swept::Receipts => &self.functions.sweep_receipts,
                Swept::Histories => &self.functions.sweep_history,
            };
            let rows = self.call(&self.background, function, &[&i64::from(limit)]).await?;
            rows.first().map_or(Ok(0), |row| Ok(get::<i64>(row, 0)? as u32))
        })
    }
}

/// Borrows JSON as a string. It is always valid UTF-8, so the lossy fallback only avoids a panic path.
fn json_text(json: &Bytes) -> Cow<'_, str> {
    // The strict check is several times faster.
    str::from_utf8(json).map_or_else(|_| String::from_utf8_lossy(json), Cow::Borrowed)
}

fn get<'a, T: FromSql<'a>>(row: &'a Row, column: usize) -> Result<T, Fault> {
    row.try_get(column).map_err(schema_fault)
}

/// Converts the 1-based position in the first column to an index into a batch of `length` items.
fn batch_index(row: &Row, length: usize) -> Result<usize, Fault> {
    let index = usize::try_from(get::<i64>(row, 0)? - 1).ok().filter(|index| *index < length);
    index.ok_or_else(|| schema_fault("a position out of range"))
}

/// The fault for a result of an unexpected shape. The statement did run, so its outcome is unknown.
fn schema_fault(what: impl std::fmt::Display) -> Fault {
    Fault { kind: FaultKind::Unknown, why: format!("the schema of the entities was changed: {what}") }
}
