//! Entities in PostgreSQL. Each request is one call of a function in `postgres.sql`. So a paused process holds no lock, and a
//! pooler can lend any session.

use super::{
    AlarmSearch, Answer, Database, Fault, FaultKind, OwnerRow, PROCESS, Part, Read, Record, State, Table,
    check_layout, leases, millis,
};
use crate::StorageError;
use bytes::Bytes;
use futures_util::FutureExt;
use leasehold::{shards::Layout, store::StoreErrorKind};
use leasehold_postgres::{
    Config, Schema,
    extension::{Failure, Query, Session},
};
use std::{borrow::Cow, sync::Arc, time::Duration};
use tokio_postgres::{
    Row,
    error::SqlState,
    types::{FromSql, ToSql, Type},
};

/// Plans are kept, so none may depend on a table that is still small.
const SETTINGS: &str = "SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off \
    SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off";
/// What `commit_batch` raises if the row of a key is locked.
const ROW_LOCKED: &str = "LH001";

pub(crate) struct Postgres {
    address: Arc<str>,
    commits: Session,
    reads: Session,
    /// For all that no call waits for.
    background: Session,
    id: Query,
    assign: Query,
    commit: Query,
    read: Query,
    due: Query,
    sweep: Query,
}

/// The tables have a schema of their own, because a store of leases refuses one that has other tables.
fn schema_of(leases: &Schema) -> String {
    format!("{leases}_entity")
}

pub(crate) fn install_sql(leases: &str) -> Result<String, StorageError> {
    let name = schema_of(&Schema::new(leases).map_err(invalid)?);
    let sql = include_str!("postgres.sql").replace("@settings@", SETTINGS);
    Ok(sql.replace("@schema@", &format!("\"{name}\"")).replace("@name@", &name))
}

fn invalid(error: impl ToString) -> StorageError {
    StorageError::Config(error.to_string())
}

impl Postgres {
    pub(crate) async fn connect(url: &str, installs: bool) -> Result<Self, StorageError> {
        let config = Config::parse(url).map_err(invalid)?;
        let (schema, session) = (schema_of(config.schema()), || Session::new(&config).map_err(invalid));
        let function = |name: &str, place, types: &[&[Type]]| {
            let types = types.concat();
            let parameters: Vec<_> = (1..=types.len()).map(|number| format!("${number}")).collect();
            Query::new(format!("SELECT * FROM \"{schema}\".{name}({})", parameters.join(", ")), &types, place)
        };
        const TEXTS: Type = Type::TEXT_ARRAY;
        const NUMBERS: Type = Type::INT8_ARRAY;
        let commit: [&[Type]; 4] = [
            &[Type::TEXT, TEXTS, TEXTS, NUMBERS, NUMBERS, NUMBERS],
            &[NUMBERS, TEXTS, NUMBERS, TEXTS],
            &[NUMBERS, TEXTS, NUMBERS, NUMBERS, NUMBERS],
            &[NUMBERS, TEXTS, TEXTS, TEXTS, NUMBERS],
        ];
        let background = session()?;
        let database = Self {
            address: background.address(),
            commits: session()?,
            reads: session()?,
            background,
            id: Query::new(
                format!(
                    "SELECT pg_catalog.md5(pg_catalog.concat(id, pg_catalog.current_database())) FROM \"{schema}\".layout"
                ),
                &[],
                None,
            ),
            assign: function("assign", None, &[&[Type::TEXT, Type::TEXT, TEXTS, Type::TEXT]]),
            commit: function("commit_batch", Some(0), &commit),
            read: function("read_batch", Some(0), &[&[TEXTS; 4]]),
            due: function("due_alarms", Some(0), &[&[Type::TEXT, Type::INT8, NUMBERS, TEXTS, Type::INT8]]),
            sweep: function("sweep_receipts", Some(1), &[&[Type::INT8]]),
        };
        if installs || database.background.migrates() {
            let install = Query::new(install_sql(config.schema().as_str())?, &[], None);
            database.query(&database.background, &install, &[]).await?;
        }
        database.check(&schema).await.map(|()| database)
    }

    async fn check(&self, schema: &str) -> Result<(), StorageError> {
        let version = Query::new(format!("SELECT version FROM \"{schema}\".layout"), &[], None);
        match self.background.query(&version, &[]).await {
            Ok(rows) => check_layout(&self.address, rows.first().map_or(Ok(0), |row| get(row, 0))?),
            Err(Failure { refusal: Some(refusal), .. }) if *refusal.code() == SqlState::UNDEFINED_TABLE => {
                Err(StorageError::Config(format!(
                    "{} has no tables for entities in the schema {schema}: call `Storage::install`, add `migrate=true` to the \
                     address, or have the text of `Storage::postgres_sql` run",
                    self.address
                )))
            }
            Err(failure) if matches!(failure.error.kind(), StoreErrorKind::Config(_)) => {
                Err(invalid(failure.error))
            }
            Err(failure) => Err(self.fault(failure).into()),
        }
    }

    async fn query(
        &self,
        on: &Session,
        query: &Query,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Fault> {
        on.query(query, values).await.map_err(|failure| self.fault(failure))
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
        let leases: Vec<_> = parts.iter().map(|part| part.lease.as_str()).collect();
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
        self.query(&self.commits, &self.commit, &values).await?.iter().map(unwritten).collect()
    }

    async fn read_rows(&self, reads: Vec<Read>) -> Result<Vec<Option<Record>>, Fault> {
        let (tables, ids): (Vec<_>, Vec<_>) = reads
            .iter()
            .map(|read| match &read.of {
                Table::State => ("s", ""),
                Table::Receipt(id) => ("r", &**id),
                Table::Alarm => ("a", ""),
                Table::Owner => ("o", ""),
            })
            .unzip();
        let (kinds, keys): (Vec<_>, Vec<_>) = reads.iter().map(|read| (&*read.kind, &*read.key)).unzip();
        let mut found: Vec<_> = reads.iter().map(|_| None).collect();
        for row in self.query(&self.reads, &self.read, &[&tables, &kinds, &keys, &ids]).await? {
            let (at, first, second) = (index(&row, reads.len())?, get(&row, 1)?, get::<i64>(&row, 3)?);
            let json = Bytes::copy_from_slice(get::<&str>(&row, 2)?.as_bytes());
            found[at] = Some(match reads[at].of {
                Table::State => Record::State(State { version: first, json }),
                Table::Receipt(_) => Record::Reply(json),
                Table::Alarm => {
                    Record::Alarm { failures: first, late: Duration::from_millis(second.unsigned_abs()) }
                }
                Table::Owner => Record::Owner { fence: first, sequence: second },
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
            let rows = self.query(&self.background, &self.id, &[]).await?;
            get(rows.first().ok_or_else(|| schema_fault("no row"))?, 0)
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
            let rows = self.query(&self.background, &self.assign, &values).await?;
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
            let rows = self.query(&self.background, &self.due, &values).await?;
            rows.iter().map(|row| Ok((get(row, 0)?, get::<i64>(row, 1)? as u32))).collect()
        })
    }

    fn sweep(&self, limit: u32) -> Answer<'_, u32> {
        Box::pin(async move {
            let rows = self.query(&self.background, &self.sweep, &[&i64::from(limit)]).await?;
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
    String::from_utf8_lossy(json)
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
