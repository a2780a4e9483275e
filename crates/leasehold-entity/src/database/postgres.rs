//! Entities in PostgreSQL. Each request is one statement, so a paused process holds no lock, and a pooler can lend any session.
//! All but the rare ones call a function of `postgres.sql`.
//!
//! A row that a function does not see counts as missing. So it is called only if the tables are whole: a restore
//! makes their keys after it has loaded their rows, and no policy may hide a row from this role. That check is no part of the
//! functions, because those of an earlier release stay until their owner installs again. Tables as they were installed pass a
//! cheaper check, which is tried first.
//!
//! A session's time limit covers a whole request, even while its bytes still flow. So batches must be made to fit it.

mod clock;
mod messages;

use super::{
    AlarmSearch, Answer, Database, Fault, FaultKind, Install, OwnerRow, PROCESS, Part, Read, Record, State,
    Table, check_layout, leases,
    messages::{Backlog, Found, MAX_COUNTED, MAX_WAITING_OF_KEY, MessageSearch, PAGE_BYTES, PAGE_ROWS},
    millis, no_tables,
};
use crate::{StorageError, TARGET, lock};
use bytes::Bytes;
use clock::DatabaseClock;
use futures_util::FutureExt;
use leasehold::{
    shards::Layout,
    store::{StoreErrorKind, WallClock},
};
use leasehold_postgres::{
    Config, Schema,
    extension::{Failure, Query, Session, may_hide_rows},
};
use md5::{Digest, Md5};
use std::{
    borrow::Cow,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;
use tokio_postgres::{
    Row,
    error::SqlState,
    types::{FromSql, ToSql, Type},
};

/// Plans are kept, so none may depend on a table that is still small.
const SETTINGS: &str = "SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off \
    SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET enable_sort = off";
/// What `commit_batch` raises if the row of a key is locked.
const ROW_LOCKED: &str = "LH001";

/// Only a warning shows that a commit has stopped waiting for a standby.
const FOR_WRITES: &str = "set_config('client_min_messages', 'warning', true)";
/// A policy that is added while a read waits for the table then makes it fail. Writes cannot have this, because the user's
/// triggers may rely on policies. The time limit is that of commits, for the reason that `postgres.sql` gives.
const FOR_READS: &str =
    "set_config('row_security', @has_policies@::text, true), set_config('lock_timeout', '500ms', true)";
/// How often a statement is sent that fails to serialize. Behind a pooler, the role decides on the isolation level.
const TRIES: usize = 10;

/// How long the cheaper check is left out after it has failed.
const THOROUGH_FOR: Duration = Duration::from_mins(1);

const TEXTS: Type = Type::TEXT_ARRAY;
const NUMBERS: Type = Type::INT8_ARRAY;

pub(crate) struct Postgres {
    address: Arc<str>,
    schema: String,
    /// Whether the role may call `pg_control_system`, as all may by default.
    may_identify_server: bool,
    commits: Session,
    reads: Session,
    /// For all that no call waits for.
    background: Session,
    thorough_until: Mutex<Instant>,
    clock: Arc<DatabaseClock>,
    assign: Function,
    commit: Function,
    read: Function,
    due: Function,
    sweep: Function,
    commit_messages: Function,
    read_messages: Function,
    due_messages: Function,
    count_messages: Function,
}

/// The call of a function, behind each of the two checks.
struct Function {
    cheap: Query,
    thorough: Query,
}

impl Function {
    /// `place` is below 5, and differs from that of the session's other functions.
    fn new(schema: &str, name: &str, place: Option<usize>, setting: &str, types: &[Type]) -> Self {
        let parameters: Vec<_> = (1..=types.len()).map(|number| format!("${number}")).collect();
        let tables = ["state", "receipt", "alarm", "owner", "assignment"]
            .into_iter()
            .chain(name.ends_with("_messages").then_some("message"));
        let tables: Vec<_> = tables.map(|table| format!("\"{schema}\".{table}")).collect();
        let query = |check: String, has_policies, place| {
            let (setting, parameters) =
                (setting.replace("@has_policies@", has_policies), parameters.join(", "));
            let sql = format!(
                "SELECT /* {name}() */ f.*, g.unfinished, g.hidden, now() AS began FROM (SELECT {setting}, {check}) g LEFT JOIN LATERAL \
                 (SELECT * FROM \"{schema}\".{name}({parameters}) WHERE g.unfinished IS NULL AND g.hidden IS NULL OFFSET 0) f ON true"
            );
            Query::new(sql, types, place)
        };
        let is_plain = |table| {
            format!(
                "to_regclass('{table}_pkey') IS NOT NULL AND NOT row_security_active('{table}'::regclass::oid)"
            )
        };
        let are_plain = tables.iter().map(is_plain).collect::<Vec<_>>().join(" AND ");
        let cheap =
            format!("CASE WHEN NOT ({are_plain}) THEN '' END AS unfinished, NULL::text AS hidden OFFSET 0");
        let thorough = format!(
            "min(t::text) FILTER (WHERE to_regclass(t::text || '_pkey') IS NULL \
               AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = t AND indisunique)) AS unfinished, \
             min(t::text) FILTER (WHERE {}) AS hidden FROM unnest(ARRAY['{}']::regclass[]) t",
            may_hide_rows("t::oid"),
            tables.join("', '")
        );
        Self {
            cheap: query(cheap, "false", place.map(|place| place + 5)),
            thorough: query(thorough, "bool_or(row_security_active(t))", place),
        }
    }
}

/// The tables have a schema of their own, because a store of leases refuses one that has other tables.
pub(crate) fn schema_of(leases: &Schema) -> String {
    format!("{leases}_entity")
}

pub(crate) fn install_sql(leases: &str) -> Result<String, StorageError> {
    let name = schema_of(&Schema::new(leases).map_err(invalid)?);
    let mut sql = include_str!("postgres.sql").replace("@messages@", include_str!("postgres_messages.sql"));
    for table in ["lease_store", "message"] {
        sql = sql.replace(
            &format!("@grants of {table}@"),
            &include_str!("postgres_grants.sql").replace("@table@", table),
        );
    }
    let sql = sql.replace("@settings@", SETTINGS);
    Ok(sql.replace("@schema@", &format!("\"{name}\"")).replace("@name@", &name))
}

fn invalid(error: impl ToString) -> StorageError {
    StorageError::Config(error.to_string())
}

impl Postgres {
    pub(crate) async fn connect(url: &str, install: Install) -> Result<Self, StorageError> {
        let config = Config::parse(url).map_err(invalid)?;
        let (schema, session) = (schema_of(config.schema()), || Session::new(&config).map_err(invalid));
        let function = |name, place, setting, types: &[&[Type]]| {
            Function::new(&schema, name, place, setting, &types.concat())
        };
        let commit: [&[Type]; 4] = [
            &[Type::TEXT, TEXTS, TEXTS, NUMBERS, NUMBERS, NUMBERS],
            &[NUMBERS, TEXTS, NUMBERS, TEXTS],
            &[NUMBERS, TEXTS, NUMBERS, NUMBERS, NUMBERS],
            &[NUMBERS, TEXTS, TEXTS, TEXTS, NUMBERS],
        ];
        let background = session()?;
        let mut database = Self {
            address: background.address(),
            commits: session()?,
            reads: session()?,
            background,
            assign: function("assign", None, FOR_WRITES, &[&[Type::TEXT, Type::TEXT, TEXTS, Type::TEXT]]),
            commit: function("commit_batch", Some(0), FOR_WRITES, &commit),
            read: function("read_batch", Some(0), FOR_READS, &[&[TEXTS; 4]]),
            due: function(
                "due_alarms",
                Some(0),
                FOR_READS,
                &[&[Type::TEXT, Type::INT8, NUMBERS, TEXTS, Type::INT8]],
            ),
            sweep: function("sweep_receipts", Some(1), FOR_WRITES, &[&[Type::INT8]]),
            commit_messages: function(
                "commit_messages",
                Some(1),
                FOR_WRITES,
                &[commit, messages::COMMIT].concat(),
            ),
            read_messages: function(
                "read_messages",
                Some(1),
                FOR_READS,
                &[&[TEXTS; 4], &[NUMBERS; 4], &[Type::INT8; 2]],
            ),
            due_messages: function(
                "due_messages",
                Some(2),
                FOR_READS,
                &[&[
                    Type::TEXT,
                    Type::INT8,
                    NUMBERS,
                    Type::INT8,
                    Type::TEXT,
                    TEXTS,
                    NUMBERS,
                    TEXTS,
                    Type::INT8,
                ]],
            ),
            count_messages: function(
                "count_messages",
                Some(3),
                FOR_READS,
                &[&[Type::TEXT, Type::INT8, Type::INT8]],
            ),
            schema,
            may_identify_server: false,
            thorough_until: Mutex::new(Instant::now()),
            clock: Arc::new(DatabaseClock::new()),
        };
        if install == Install::Always || install == Install::ByAddress && database.background.migrates() {
            let install = Query::new(install_sql(config.schema().as_str())?, &[], None);
            database.send(&database.background, &install, &[]).await?;
        }
        database.check(install).await?;
        let may = "SELECT '' WHERE has_function_privilege('pg_control_system()', 'EXECUTE')";
        database.may_identify_server = !database.query(may, &[]).await?.is_empty();
        Ok(database)
    }

    async fn check(&self, install: Install) -> Result<(), StorageError> {
        let schema = &self.schema;
        let version = Query::new(format!("SELECT version FROM \"{schema}\".layout"), &[], None);
        match self.background.query(&version, &[]).await {
            Ok(rows) => {
                if let Some(row) = rows.first() {
                    check_layout(&self.address, get(row, 0)?)?;
                }
                self.read_rows(Vec::new()).await?;
                if rows.is_empty() {
                    let why = "shows no row: it was emptied, or row security hides it";
                    return Err(self.obstacle(&self.table("layout"), why).into());
                }
                if install == Install::Never {
                    // The program reports these itself.
                } else if !self.has_table("message").await? {
                    let remedy = "call `Storage::install` or run `leasehold doctor --migrate --database URL` as their owner, or have \
                        the text of `Storage::postgres_sql` run again";
                    tracing::warn!(target: TARGET, remedy, "the tables of the entities cannot yet keep messages, or refuse a second store of leases");
                } else if !self.query(super::LACKS_TRIGGER, &[]).await?.is_empty() {
                    let remedy = "run `leasehold doctor --migrate --database URL` as their owner";
                    tracing::warn!(target: TARGET, remedy, "the tables of the entities would reorder messages after a move by logical replication");
                } else if !self.has_table("receipt_key").await? {
                    let remedy =
                        format!("CREATE INDEX CONCURRENTLY receipt_key ON {} (key)", self.table("receipt"));
                    tracing::warn!(target: TARGET, remedy, "the erasure of an entity has to read all receipts");
                }
                Ok(())
            }
            Err(Failure { refusal: Some(refusal), .. }) if *refusal.code() == SqlState::UNDEFINED_TABLE => {
                if install == Install::Never {
                    return Err(no_tables(&self.address));
                }
                Err(StorageError::Config(format!(
                    "{} has no tables for entities in the schema {schema}: call `Storage::install`, add `migrate=true` to the \
                     address, run `leasehold doctor --migrate --database URL`, or have the text of `Storage::postgres_sql` run",
                    self.address
                )))
            }
            Err(failure) if matches!(failure.error.kind(), StoreErrorKind::Config(_)) => {
                Err(invalid(failure.error))
            }
            Err(failure) => Err(self.fault(failure).into()),
        }
    }

    async fn send(
        &self,
        on: &Session,
        query: &Query,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Fault> {
        let mut tries = 1;
        loop {
            match on.query(query, values).await {
                Err(Failure { refusal: Some(refusal), is_unknown: false, .. })
                    if *refusal.code() == SqlState::T_R_SERIALIZATION_FAILURE && tries < TRIES =>
                {
                    tries += 1;
                }
                answer => return answer.map_err(|failure| self.fault(failure)),
            }
        }
    }

    /// Calls a function if the tables pass a check.
    async fn call(
        &self,
        on: &Session,
        function: &Function,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Fault> {
        let sent = Instant::now();
        let is_thorough = sent < *lock(&self.thorough_until);
        let mut rows =
            self.send(on, if is_thorough { &function.thorough } else { &function.cheap }, values).await?;
        if rows.first().is_some_and(|first| matches!(first.try_get("unfinished"), Ok(Some("")))) {
            *lock(&self.thorough_until) = Instant::now() + THOROUGH_FOR;
            rows = self.send(on, &function.thorough, values).await?;
        }
        let first = rows.first().ok_or_else(|| schema_fault("no row"))?;
        self.clock.observe(first.try_get("began").map_err(schema_fault)?, sent);
        if let Some(table) = first.try_get::<_, Option<&str>>("unfinished").map_err(schema_fault)? {
            return Err(self.obstacle(table, "has no primary key; a restore may be running"));
        }
        if let Some(table) = first.try_get::<_, Option<&str>>("hidden").map_err(schema_fault)? {
            let why = "has row security that may hide rows from this role: give the role a policy with \
                `USING (true)`, and no restrictive one";
            return Err(self.obstacle(table, why));
        }
        // The outer join has one row even if the function returns none.
        if matches!(first.try_get::<_, Option<i64>>(0), Ok(None))
            || matches!(first.try_get::<_, Option<&str>>(0), Ok(None))
        {
            rows.clear();
        }
        Ok(rows)
    }

    fn obstacle(&self, table: &str, why: &str) -> Fault {
        Fault { kind: FaultKind::Unavailable, why: format!("in {}, {table} {why}", self.address) }
    }

    fn fault(&self, Failure { error, is_unknown, refusal }: Failure) -> Fault {
        let Some(refusal) = refusal.filter(|_| !is_unknown) else {
            let kind = if is_unknown { FaultKind::Unknown } else { FaultKind::Unavailable };
            return Fault { kind, why: error.to_string() };
        };
        let code = refusal.code().code();
        // Bad data, a constraint, a limit, or a trigger.
        let kind = match code.get(..2) {
            _ if code == ROW_LOCKED => FaultKind::Locked,
            Some("22" | "23" | "54" | "P0") => FaultKind::Rejected,
            _ => FaultKind::Unavailable,
        };
        // Without the detail, which quotes rows.
        Fault { kind, why: format!("{} says: {} ({code})", self.address, refusal.message()) }
    }

    async fn commit_parts(&self, parts: Arc<[Part]>) -> Result<Vec<(usize, Option<OwnerRow>)>, Fault> {
        let kinds: Vec<_> = parts.iter().map(|part| &*part.kind).collect();
        let leases: Vec<_> = parts.iter().map(|part| &*part.lease).collect();
        let fences: Vec<_> = parts.iter().map(|part| part.fence).collect();
        let previous: Vec<_> = parts.iter().map(|part| part.previous).collect();
        let numbers: Vec<_> = parts.iter().map(|part| part.sequence).collect();

        let (state_parts, state_keys, states) = flatten(&parts, |part| &part.states);
        let versions: Vec<_> = states.iter().map(|state| state.as_ref().map(|state| state.version)).collect();
        let states: Vec<_> =
            states.iter().map(|state| state.as_ref().map(|state| text(&state.json))).collect();

        let (alarm_parts, alarm_keys, alarms) = flatten(&parts, |part| &part.alarms);
        let slots: Vec<_> = alarms.iter().map(|alarm| alarm.map(|alarm| i64::from(alarm.slot))).collect();
        let delays: Vec<_> = alarms.iter().map(|alarm| alarm.map(|alarm| millis(alarm.delay))).collect();
        let failures: Vec<_> = alarms.iter().map(|alarm| alarm.map(|alarm| alarm.failures)).collect();

        let (receipt_parts, receipt_keys, receipts) = flatten(&parts, |part| &part.receipts);
        let ids: Vec<_> = receipts.iter().map(|receipt| &*receipt.id).collect();
        let replies: Vec<_> = receipts.iter().map(|receipt| text(&receipt.reply)).collect();
        let kept: Vec<_> = receipts.iter().map(|receipt| millis(receipt.keep)).collect();

        #[rustfmt::skip]
        let values: [&(dyn ToSql + Sync); 20] = [
            &*PROCESS, &kinds, &leases, &fences, &previous, &numbers,
            &state_parts, &state_keys, &versions, &states,
            &alarm_parts, &alarm_keys, &slots, &delays, &failures,
            &receipt_parts, &receipt_keys, &ids, &replies, &kept,
        ];
        let unwritten = |row: &Row| {
            let owner = |fence| Ok(OwnerRow { fence, process: get(row, 2)?, sequence: get(row, 3)? });
            Ok((index(row, parts.len())?, get::<Option<i64>>(row, 1)?.map(owner).transpose()?))
        };
        let (query, more) = match parts.iter().all(|part| part.mail.is_empty()) {
            true => (&self.commit, Vec::new()),
            false => (&self.commit_messages, messages::arguments(&parts)),
        };
        let values: Vec<_> = values.into_iter().chain(more.iter().map(|value| &**value as _)).collect();
        self.call(&self.commits, query, &values).await?.iter().map(unwritten).collect()
    }

    async fn read_rows(&self, reads: Vec<Read>) -> Result<Vec<Option<Record>>, Fault> {
        let (tables, ids): (Vec<_>, Vec<_>) = reads
            .iter()
            .map(|read| match &read.of {
                Table::State => ("s", ""),
                Table::Receipt(id) => ("r", &**id),
                Table::Alarm => ("a", ""),
                Table::Owner => ("o", ""),
                Table::Page(_) => ("p", ""),
            })
            .unzip();
        let (kinds, keys): (Vec<_>, Vec<_>) = reads.iter().map(|read| (&*read.kind, &*read.key)).unzip();
        let mut found: Vec<_> = reads.iter().map(|_| None).collect();
        let (mut positions, mut slots, mut tasks, mut running) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (position, read) in (1_i64..).zip(&reads) {
            if let Table::Page(page) = &read.of {
                positions.push(position);
                slots.push(i64::from(page.slot));
                tasks.push(i64::from(page.tasks));
                running.extend_from_slice(&page.running);
            }
        }
        let values: [&(dyn ToSql + Sync); 10] = [
            &tables,
            &kinds,
            &keys,
            &ids,
            &positions,
            &slots,
            &tasks,
            &running,
            &i64::from(PAGE_ROWS),
            &i64::from(PAGE_BYTES),
        ];
        let (query, values) = if positions.is_empty() {
            (&self.read, &values[..4])
        } else {
            (&self.read_messages, &values[..])
        };
        for row in self.call(&self.reads, query, values).await? {
            let (at, first, second) = (index(&row, reads.len())?, get(&row, 1)?, get::<i64>(&row, 3)?);
            let json = Bytes::copy_from_slice(get::<&str>(&row, 2)?.as_bytes());
            found[at] = Some(match reads[at].of {
                Table::State => Record::State(State { version: first, json }),
                Table::Receipt(_) => Record::Reply(json),
                Table::Alarm => {
                    Record::Alarm { failures: first, late: Duration::from_millis(second.unsigned_abs()) }
                }
                Table::Owner => Record::Owner { fence: first, sequence: second },
                Table::Page(_) => {
                    let mut page =
                        if let Some(Record::Page(page)) = found[at].take() { page } else { Vec::new() };
                    page.push(messages::message(&row, first, json, second)?);
                    Record::Page(page)
                }
            });
        }
        Ok(found)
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
            // Replicas of all releases compare this hash. A server in FIPS mode would refuse to compute it.
            Ok(Md5::digest(id).iter().map(|byte| format!("{byte:02x}")).collect())
        })
    }

    fn table(&self, name: &str) -> String {
        format!("{}.{name}", self.schema)
    }

    fn clock(&self) -> Arc<dyn WallClock> {
        self.clock.clone()
    }

    fn has_table<'a>(&'a self, name: &'a str) -> Answer<'a, bool> {
        Box::pin(async move {
            let found = self.query("SELECT '' WHERE to_regclass('@' || $1) IS NOT NULL", &[name]).await?;
            Ok(!found.is_empty())
        })
    }

    fn query(&self, sql: &'static str, values: &[&str]) -> Answer<'_, Vec<Vec<String>>> {
        // Neither changes in a failover or in a restore into the same database.
        let instance = match self.may_identify_server {
            true => "concat(current_database(), '/', (SELECT system_identifier FROM pg_control_system()))",
            false => "current_database()::text",
        };
        let sql = sql.replace("@instance", instance).replace("@now", "clock_timestamp()");
        let sql = sql.replace("@millis(", "1000 * extract(epoch FROM ");
        let query = Query::new(
            sql.replace('@', &format!("\"{}\".", self.schema)),
            &vec![Type::TEXT; values.len()],
            None,
        );
        let values: Vec<_> = values.iter().copied().map(str::to_owned).collect();
        Box::pin(async move {
            let values: Vec<_> = values.iter().map(|value| value as &(dyn ToSql + Sync)).collect();
            let rows = self.send(&self.background, &query, &values).await?;
            let column = |row: &Row, at| match row.try_get::<_, Option<i64>>(at) {
                Ok(number) => Ok(number.map(|number| number.to_string()).unwrap_or_default()),
                Err(_) => get::<Option<String>>(row, at).map(Option::unwrap_or_default),
            };
            rows.iter().map(|row| (0..row.len()).map(|at| column(row, at)).collect()).collect()
        })
    }

    fn assign<'a>(
        &'a self,
        kind: &'a str,
        to: &'a Layout,
        replacing: Option<&'a str>,
    ) -> Answer<'a, (String, i64)> {
        Box::pin(async move {
            let values: [&(dyn ToSql + Sync); 4] = [&kind, &to.name().as_str(), &leases(to), &replacing];
            let rows = self.call(&self.background, &self.assign, &values).await?;
            let row = rows.first().ok_or_else(|| schema_fault("no row"))?;
            Ok((get(row, 1)?, get(row, 2)?))
        })
    }

    fn commit(&self, parts: Arc<[Part]>) -> Answer<'_, Vec<(usize, Option<OwnerRow>)>> {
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
            let AlarmSearch { kind, count, shards, except, limit } = search;
            let values: [&(dyn ToSql + Sync); 5] =
                [&&*kind, &i64::from(count), &shards, &except, &i64::from(limit)];
            let rows = self.call(&self.background, &self.due, &values).await?;
            rows.iter().map(|row| Ok((get(row, 0)?, get::<i64>(row, 1)? as u32))).collect()
        })
    }

    fn search(&self, search: MessageSearch) -> Answer<'_, Found> {
        Box::pin(async move {
            let MessageSearch { kind, count, shards, after, except, tasks, limit } = search;
            let (running, full_keys) = tasks.unzip();
            #[rustfmt::skip]
            let values: [&(dyn ToSql + Sync); 9] = [
                &&*kind, &i64::from(count), &shards, &i64::from(after.0), &after.1, &except, &running, &full_keys, &i64::from(limit),
            ];
            messages::found(&self.call(&self.background, &self.due_messages, &values).await?)
        })
    }

    fn count(&self, kind: Arc<str>) -> Answer<'_, Backlog> {
        Box::pin(async move {
            let values: [&(dyn ToSql + Sync); 3] =
                [&&*kind, &i64::from(MAX_WAITING_OF_KEY), &i64::from(MAX_COUNTED)];
            let rows = self.call(&self.background, &self.count_messages, &values).await?;
            messages::backlog(rows.first().ok_or_else(|| schema_fault("no row"))?)
        })
    }

    fn sweep(&self, limit: u32) -> Answer<'_, u32> {
        Box::pin(async move {
            let rows = self.call(&self.background, &self.sweep, &[&i64::from(limit)]).await?;
            rows.first().map_or(Ok(0), |row| Ok(get::<i64>(row, 0)? as u32))
        })
    }
}

/// One list of all parts, as three columns: the position of the part, the key, and the value.
fn flatten<'a, T>(
    parts: &'a [Part],
    list: impl Fn(&'a Part) -> &'a [(Arc<str>, T)],
) -> (Vec<i64>, Vec<&'a str>, Vec<&'a T>) {
    let rows = |(position, part)| list(part).iter().map(move |(key, value)| (position, &**key, value));
    (1..).zip(parts).flat_map(rows).collect()
}

/// JSON is always UTF-8.
fn text(json: &Bytes) -> Cow<'_, str> {
    // The strict check is several times faster.
    str::from_utf8(json).map_or_else(|_| String::from_utf8_lossy(json), Cow::Borrowed)
}

fn get<'a, T: FromSql<'a>>(row: &'a Row, column: usize) -> Result<T, Fault> {
    row.try_get(column).map_err(schema_fault)
}

/// The first column counts from 1.
fn index(row: &Row, length: usize) -> Result<usize, Fault> {
    let index = usize::try_from(get::<i64>(row, 0)? - 1).ok().filter(|index| *index < length);
    index.ok_or_else(|| schema_fault("a position out of range"))
}

fn schema_fault(what: impl std::fmt::Display) -> Fault {
    Fault { kind: FaultKind::Unknown, why: format!("the schema of the entities was changed: {what}") }
}
