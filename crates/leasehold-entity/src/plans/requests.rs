//! The requests of the test of query plans. They cover all that a driver does, each with a bound on the rows
//! that its statements may read.
//!
//! A *sort* is a category of fixture rows, such as due timers or dead letters. Each has [`ROWS`] rows. The
//! *kind* (entity type) `k` has much due work, and the kind `idle` has none. Fixture keys begin with their
//! row number, so a key that begins with `5` lies amid the others, and a scan from either end is long.

use super::{
    Observer, Report, sources,
    tables::{HOT, ROWS},
};
use crate::{
    database::{
        self, Alarm, AlarmSearch, CHECKPOINT, Database, Fault, Mark, Part, Read, Receipt, Record, State,
        Swept, Table,
        admin::{
            Tables,
            rows::Operation,
            work::{KeyRange, Search, Source},
        },
        history::{Cursor, Head, NewEntry},
        messages::{
            Due, KnownTasks, Mail, MessageSearch, NewMessage, PAGE_ROWS, PageRead, Position, TaskSearch,
            Update,
        },
        newest::{self, NewestSearch},
        retention::{self, Direction, ExpiryStep},
        slot_of,
        states::{self, samples},
        waits,
    },
    extension::admin::{Action, Admin, Options, Order, Scope, Selection},
};
use bytes::Bytes;
use leasehold_runtime::shards::Layout;
use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

/// The limit of each search, sweep and page that has one.
const LIMIT: u32 = 4;
/// The bound for a statement that looks up at most [`LIMIT`] keys. It allows a few descents of an index.
pub(super) const LOOKUP: u64 = 30;
/// The bound for reading a full page of a key's due rows. Each row can be in a different disk block, and
/// SQLite reads two sorts with one statement.
const PAGE: u64 = 2 * PAGE_ROWS as u64;
/// The bound for a statement that must read all rows of one sort by its nature. Each use says why.
const ONE_SORT: u64 = ROWS + ROWS / 4;
/// The bound for counting the rows of `k`, which has too few to reach the limits of those statements. For
/// `idle`, the same statements must stay within [`LOOKUP`].
const WHOLE_KIND: u64 = 10 * ROWS;

const HOUR: Duration = Duration::from_hours(1);

/// Returns ascending numbers, above those of the rows that fill the tables.
fn new_number() -> i64 {
    static NEXT: AtomicI64 = AtomicI64::new(1_000_000);
    NEXT.fetch_add(1, Relaxed)
}

#[track_caller]
fn ok<T>(answer: Result<T, Fault>) -> T {
    answer.map_err(|fault| fault.why).unwrap()
}

fn history_entry(sequence: i64) -> Arc<NewEntry> {
    Arc::new(NewEntry {
        head: Head { sequence },
        trigger: "call",
        variant: None,
        sender: None,
        trace_id: None,
        recorded: None,
        keep: HOUR,
    })
}

/// Sends requests to a database, and reports how much each of their statements has read.
pub(super) struct Requests<'a, O> {
    database: Arc<dyn Database>,
    admin: Admin,
    pub(super) observer: &'a mut O,
    report: &'a mut Report,
    /// Describes this run in the report, such as the statistics that the planner had.
    circumstances: String,
    /// The one shard of the kind `k`.
    layout: Layout,
    /// The sequence number of that shard's last commit.
    sequence: i64,
    /// A new key in the middle of the others, which gets a row of each sort.
    cold: Arc<str>,
}

impl<'a, O: Observer> Requests<'a, O> {
    pub(super) async fn new(
        database: Arc<dyn Database>,
        observer: &'a mut O,
        report: &'a mut Report,
        circumstances: String,
    ) -> Self {
        let admin = Admin::new(database.clone()).await.unwrap();
        observer.take_executions().await;
        let layout = Layout::new("group", 1).unwrap();
        let cold = format!("5 cold {}", new_number()).into();
        Self { database, admin, observer, report, circumstances, layout, sequence: 0, cold }
    }

    /// Checks each statement that has run since the last check against `max_reads`.
    async fn check(&mut self, request: &str, max_reads: u64) {
        let executions = self.observer.take_executions().await;
        assert!(!executions.is_empty(), "no statement of `{request}` was seen");
        for execution in executions {
            self.report.add(&self.circumstances, request, max_reads, execution);
        }
    }

    /// Like [`check`](Self::check), for listings and repairs, whose bounds depend on the statement. `key` is
    /// `None` if the request covered all keys.
    async fn check_pages(&mut self, request: &str, key: Option<&str>) {
        for execution in self.observer.take_executions().await {
            let has = |text| execution.sql.contains(text);
            let max_reads = if O::IS_POSTGRES && key == Some(HOT) && has("due_at IS NULL AND (key, id) >") {
                // The index of dead letters on PostgreSQL has no ids, so a page of them reads all of its key.
                ONE_SORT
            } else if O::IS_POSTGRES && has("failures > 0 AND key >=") {
                // No `ORDER BY` favours the index of failing alarms, and an `UPDATE` cannot have one. So this
                // may read all alarms of the kind.
                2 * ONE_SORT
            } else if has("CASE WHEN failures = 0 AND key >=") {
                // Postponed tasks share their index with all other paused tasks.
                2 * ONE_SORT
            } else {
                LOOKUP
            };
            self.report.add(&self.circumstances, request, max_reads, execution);
        }
    }

    pub(super) async fn query(&mut self, request: &str, max_reads: u64, sql: &'static str, values: &[&str]) {
        ok(self.database.query(sql, values).await);
        self.check(request, max_reads).await;
    }

    /// Runs the requests of replicas and of operators, except for the renaming of a kind.
    pub(super) async fn run_all(&mut self) {
        self.run_replica_requests().await;
        self.run_constants().await;
        self.run_inspections().await;
        self.run_samples().await;
        self.run_counts().await;
        self.run_repairs().await;
        self.run_work_on_all_keys().await;
    }

    /// Runs the requests that replicas send. On PostgreSQL, they call the installed functions.
    pub(super) async fn run_replica_requests(&mut self) {
        self.run_claims().await;
        self.run_commits().await;
        self.run_reads().await;
        self.run_changes_of_messages().await;
        self.run_searches().await;
        self.run_upkeep().await;
        self.run_erasure().await;
        self.run_claims().await;
    }

    /// Returns an empty [`Part`] (one shard's share of a commit) that follows the shard's last commit.
    fn next_part(&self) -> Part {
        Part {
            kind: "k".into(),
            lease: self.layout.lease(0).as_str().into(),
            fence: 1,
            previous: Some(self.sequence),
            sequence: self.sequence + 1,
            ..Part::default()
        }
    }

    async fn commit(&mut self, request: &str, part: Part) {
        self.sequence = part.sequence;
        assert!(ok(self.database.commit([part].into()).await).is_empty(), "{request}");
        self.check(request, LOOKUP).await;
    }

    async fn commit_mail(&mut self, request: &str, key: &str, mail: Mail) {
        self.commit(request, Part { mail: vec![(key.into(), Arc::new(mail))], ..self.next_part() }).await;
    }

    async fn run_claims(&mut self) {
        ok(self.database.assign("k", &self.layout, Some("group")).await);
        ok(database::group_of(&*self.database, "k").await);
        self.check("assign", LOOKUP).await;

        ok(self.database.commit([Part::probe()].into()).await);
        self.check("probe", LOOKUP).await;

        let checkpoint = || Part {
            kind: CHECKPOINT.into(),
            lease: "5 checkpoint".into(),
            fence: new_number(),
            sequence: 1,
            ..Part::default()
        };
        self.commit("claim a checkpoint", checkpoint()).await;
        self.commit("claim a shard", Part { previous: None, ..self.next_part() }).await;

        let repeated =
            Part { previous: Some(self.sequence - 1), sequence: self.sequence, ..self.next_part() };
        assert_eq!(ok(self.database.commit([repeated].into()).await).len(), 1);
        self.check("repeat a commit", LOOKUP).await;
    }

    /// Builds the writes of a call to `key`: a state, a receipt (the stored reply) and a history entry.
    fn part_of_call(&self, key: &Arc<str>, id: &str) -> Part {
        Part {
            states: vec![(key.clone(), Some(State { version: 1, json: "0".into() }))],
            receipts: vec![(key.clone(), Receipt { id: id.into(), reply: "0".into(), keep: HOUR })],
            entries: vec![(key.clone(), history_entry(new_number()))],
            ..self.next_part()
        }
    }

    async fn run_commits(&mut self) {
        for key in [self.cold.clone(), HOT.into()] {
            self.commit("commit a lone call", self.part_of_call(&key, &new_number().to_string())).await;
        }
        self.write_busy_key().await;
        self.write_cold_key().await;
    }

    /// Commits many history entries of one key. No entry may scan those that the same batch has added.
    async fn write_busy_key(&mut self) {
        const ENTRIES: u32 = 500;
        /// One descent of the index, and one page of the table.
        const READS_PER_ENTRY: u64 = 4;
        let key: Arc<str> = format!("5 busy {}", new_number()).into();
        let entries = (1..=ENTRIES).map(|sequence| (key.clone(), history_entry(sequence.into()))).collect();
        let part = Part { entries, ..self.next_part() };
        self.sequence = part.sequence;
        assert!(ok(self.database.commit([part].into()).await).is_empty());
        self.check("commit many entries of one key", u64::from(ENTRIES) * READS_PER_ENTRY).await;
    }

    /// Gives the cold key a state, an alarm that has failed, two messages, a dead letter, a timer and a task.
    async fn write_cold_key(&mut self) {
        let key = self.cold.clone();
        let row = |name: Option<&str>, task, due| NewMessage {
            kind: "k",
            key: key.clone(),
            slot: slot_of(&key),
            name: name.map(Arc::from),
            task,
            version: 1,
            body: Bytes::new(),
            due,
        };
        let now = Due::After(Duration::ZERO);
        let sent = vec![
            row(None, None, now),
            row(None, None, now),
            row(None, None, Due::Never),
            row(Some("timer"), None, now),
            row(Some("task"), Some(("job", "id".into())), now),
        ];
        let mail = Mail { sent, cancelled: vec!["timer".into(), "task".into()], ..Mail::default() };
        let alarm = Alarm { slot: slot_of(&key), delay: Duration::ZERO, failures: 1 };
        let mut part = self.part_of_call(&key, &new_number().to_string());
        part.states.push((format!("{key} new").into(), Some(State { version: 1, json: "0".into() })));
        part.alarms.push((key.clone(), Some(alarm)));
        part.mail.push((key, Arc::new(mail)));
        self.commit("commit a batch", part).await;
    }

    /// Commits a receipt that an open transaction has already inserted, and expects the lock wait to fail.
    #[cfg(feature = "_all-tests")]
    pub(super) async fn commit_with_held_receipt(&mut self, key: &str, id: &str) {
        let mut part = self.part_of_call(&key.into(), id);
        part.alarms.push((key.into(), None));
        assert!(self.database.commit([part].into()).await.is_err());
        self.check("commit beside a lock", LOOKUP).await;
    }

    async fn read(&mut self, request: &str, max_reads: u64, key: &str, table: Table) -> Option<Record> {
        let mut records = ok(self.database.read(vec![Read::whole("k".into(), key.into(), table)]).await);
        self.check(request, max_reads).await;
        records.remove(0)
    }

    async fn run_reads(&mut self) {
        for key in [&*self.cold.clone(), HOT, "5 absent"] {
            self.read("read a state", LOOKUP, key, Table::State).await;
            self.read("read an alarm", LOOKUP, key, Table::Alarm).await;
            self.read("read the head of a history", LOOKUP, key, Table::History).await;
            self.read("read a receipt", LOOKUP, key, Table::Receipt("welcome".into())).await;
        }
        self.read("read an owner row", LOOKUP, self.layout.lease(0).as_str(), Table::Owner).await;
        self.read("read a full page", PAGE, HOT, page_of(HOT)).await;
    }

    async fn run_changes_of_messages(&mut self) {
        let key = self.cold.clone();
        let Some(Record::Page(page)) = self.read("read a short page", LOOKUP, &key, page_of(&key)).await
        else {
            panic!("the cold key has no page");
        };
        let id_of = |trigger| page.rows.iter().find(|row| row.trigger() == trigger).unwrap().id;
        let failure = Update::failure(id_of("timer"), 1, "", Some(HOUR));
        self.commit_mail("fail a timer", &key, Mail { update: Some(failure), ..Mail::default() }).await;
        let result = Update::Result { id: id_of("task"), version: 1, body: Bytes::new() };
        self.commit_mail("end a task", &key, Mail { update: Some(result), ..Mail::default() }).await;
        let handled = Some(id_of("message"));
        self.commit_mail("handle a message", &key, Mail { handled, ..Mail::default() }).await;
        let cancelled = vec!["t".into()];
        self.commit_mail("cancel one of many timers", HOT, Mail { cancelled, ..Mail::default() }).await;
    }

    async fn run_searches(&mut self) {
        for kind in ["k", "idle"] {
            let kind = Arc::<str>::from(kind);
            let alarms = AlarmSearch {
                kind: kind.clone(),
                shard_count: 1,
                shards: vec![0],
                except: vec!["a".into()],
                limit: LIMIT,
            };
            ok(self.database.due(alarms).await);
            self.check("search for alarms", LOOKUP).await;

            // The search must step over the mailbox of the hot key.
            let after = Position { slot: slot_of(HOT), key: String::new() };
            let except = vec!["a".into()];
            let messages = MessageSearch {
                kind: kind.clone(),
                shard_count: 1,
                shards: vec![0],
                after,
                except,
                limit: LIMIT,
            };
            ok(self.database.search(messages).await);
            self.check("search for messages and timers", LOOKUP).await;

            let except = KnownTasks {
                running: vec![0],
                types: vec!["a".into()],
                of_keys: vec![("job".into(), "a".into())],
            };
            ok(self
                .database
                .due_tasks(TaskSearch { kind, shard_count: 1, shards: vec![0], except, limit: LIMIT })
                .await);
            self.check("search for tasks", LOOKUP).await;
        }
    }

    async fn run_upkeep(&mut self) {
        for interruptions in [1, 0] {
            let mark = Mark { kind: "k".into(), work: "5".into(), crashes: 0, interruptions };
            ok(self.database.mark(vec![mark]).await);
            self.check("mark a suspect", LOOKUP).await;
        }
        ok(self.database.sweep(Swept::Receipts, LIMIT).await);
        self.check("sweep receipts", LOOKUP).await;
        ok(self.database.sweep(Swept::Histories, LIMIT).await);
        self.check("sweep histories", LOOKUP).await;
        for (kind, max_reads) in [("idle", LOOKUP), ("k", WHOLE_KIND)] {
            ok(self.database.count(kind.into()).await);
            self.check(&format!("count the messages of {kind}"), max_reads).await;
        }
    }

    async fn run_erasure(&mut self) {
        self.admin.erase("k", &self.layout.lease(0), &[self.cold.to_string()]).await.unwrap();
        self.check("erase a key", LOOKUP).await;
    }

    /// Runs the statements that a replica sends only now and then. They are taken from the source, so that no
    /// replica has to run.
    async fn run_constants(&mut self) {
        const STORES: &str = "database/lease_stores.rs";
        const RUNS: &str = "database/task_runs.rs";
        const SUSPECTS: &str = "database/suspects.rs";
        const CHECKPOINTS: &str = "database/checkpoints.rs";
        // The file, the name of the constant, the bound on reads, and the parameters.
        let statements: [(&str, &str, u64, &[&str]); 17] = [
            (STORES, "PUT", LOOKUP, &[CHECKPOINT, "5", "id", "", ""]),
            (STORES, "FIND", LOOKUP, &[CHECKPOINT, "5"]),
            (STORES, "SET_CONTESTED", LOOKUP, &[CHECKPOINT, "5"]),
            (STORES, "CONTESTED", LOOKUP, &[]),
            (STORES, "OBJECT", LOOKUP, &["id"]),
            // When a lease store changes its address, nearly all rows may need the new one.
            (STORES, "SET_ADDRESS", ONE_SORT, &["other", ""]),
            (RUNS, "REMOVED", LOOKUP, &["[700, 7000]"]),
            (RUNS, "WAITING", LOOKUP, &["idle", "1", "[0]", "[0]"]),
            (RUNS, "WAITING", WHOLE_KIND, &["k", "1", "[0]", "[0]"]),
            (RUNS, "PUT", LOOKUP, &["k", "replica", "[]"]),
            (RUNS, "REMOVE", LOOKUP, &["k", "replica"]),
            (SUSPECTS, "LIST", LOOKUP, &["idle"]),
            (SUSPECTS, "FORGET", LOOKUP, &["idle"]),
            // `LIST` reads all checkpoints, and not the owner rows of shards.
            (CHECKPOINTS, "LIST", ONE_SORT, &["5"]),
            (CHECKPOINTS, "DELETE_OWNER", LOOKUP, &["5", "1", ""]),
            (CHECKPOINTS, "DELETE_BINDING", LOOKUP, &["5", "5\n"]),
            (CHECKPOINTS, "DELETE_BINDING", LOOKUP, &["5 absent", "5 absent\n"]),
        ];
        for (file, name, max_reads, values) in statements {
            self.query(&format!("{name} in {file}"), max_reads, sources::constant(file, name), values).await;
        }
    }

    async fn run_inspections(&mut self) {
        let limit = LIMIT as usize;
        self.write_cold_key().await;
        self.admin.keys("k", "", "5", limit).await.unwrap();
        self.check("list keys", LOOKUP).await;
        self.admin.entity("k", &self.cold, limit).await.unwrap();
        self.check("show a key with few rows", LOOKUP).await;
        self.admin.entity("k", HOT, limit).await.unwrap();
        self.check_pages("show a key with many rows", Some(HOT)).await;
        for key in [&*self.cold.clone(), HOT, "5 erased"] {
            for cursor in [Cursor::After(ROWS as i64 / 2), Cursor::Before(ROWS as i64 / 2)] {
                self.admin.history("k", key, cursor, limit).await.unwrap();
                self.check("read a history", LOOKUP).await;
            }
        }
        ok(waits::of_all_kinds(&*self.database).await);
        self.check("find the longest waits", LOOKUP).await;
    }

    async fn run_samples(&mut self) {
        let limit = LIMIT as usize;
        for kind in ["k", "idle"] {
            ok(samples::list_last_states(&*self.database, kind, limit).await);
            let rows = ok(samples::list_first_rows(&*self.database, kind, limit).await);
            ok(samples::read_rows(&*self.database, kind, &rows[..limit]).await);
            self.check("sample the rows of a kind", LOOKUP).await;
        }
        // SQLite ignores a range of ids in a table that had one row at its last analysis. A replica does not
        // send this statement at startup.
        let max_reads = if O::IS_POSTGRES { LOOKUP } else { ROWS };
        ok(samples::list_rows(&*self.database, "k", 700, limit).await);
        self.check("list all rows for a check", max_reads).await;
    }

    async fn run_counts(&mut self) {
        for (kind, max_reads) in [("idle", LOOKUP), ("k", WHOLE_KIND)] {
            self.admin.backlog(kind).await.unwrap();
            self.check(&format!("count the backlog of {kind}"), max_reads).await;
        }
        for order in [Order::Failures, Order::Oldest, Order::Most] {
            self.admin.stuck("idle", order, 1).await.unwrap();
            self.check("find no stuck keys", LOOKUP).await;
        }
        let tables = Tables { database: &*self.database };
        ok(tables.worst_keys("k", "", Order::Oldest, 1).await);
        self.check("find the oldest keys", WHOLE_KIND).await;
        ok(Tables { database: &*self.database }.stuck("k", &self.cold).await);
        self.check("describe a stuck key", LOOKUP).await;
    }

    async fn run_work_on_all_keys(&mut self) {
        let limit = LIMIT as usize;
        ok(states::versions(&*self.database, "k", "5", limit).await);
        self.check("list versions", LOOKUP).await;

        // No index has the sender, so a long mailbox is read as a whole.
        for (key, max_reads) in [("5", LOOKUP), (HOT, 2 * ONE_SORT)] {
            ok(database::bulk::has_waiting(&*self.database, "k", "job", &[slot_of(key)].into(), limit).await);
            self.check(&format!("count the messages of a bulk send to {key}"), max_reads).await;
        }

        let highest = ok(newest::highest_id(&*self.database).await);
        for kind in ["k", "idle"] {
            let above = highest - i64::from(LIMIT);
            let search =
                NewestSearch { kind, shard_count: 1, shards: &[0], above, max_per_transaction: 1, limit };
            ok(newest::keys(&*self.database, search).await);
            self.check("search for the newest messages", LOOKUP).await;
        }

        ok(retention::lifetimes(&*self.database, "k", &(HOT.to_owned(), ROWS as i64 / 2), LIMIT).await);
        self.check("list expiries", LOOKUP).await;
        for (direction, keep) in [(Direction::Extend, 1000 * HOUR), (Direction::Shorten, 100 * HOUR)] {
            let from = (HOT.to_owned(), ROWS as i64 / 2);
            let step = ExpiryStep { kind: "k".into(), keep, direction, from, limit: LIMIT };
            ok(self.database.correct_expiries(step).await);
            self.check("correct expiries", LOOKUP).await;
        }
    }

    async fn run_repairs(&mut self) {
        let limit = LIMIT as usize;
        let id = self.admin.send("k", &self.cold, "0").await.unwrap();
        self.check("send a message", LOOKUP).await;
        // Only a failing message is compared with the dead letters of its key.
        let update = Some(Update::failure(id, 1, "", Some(HOUR)));
        self.commit_mail("fail a message", &self.cold.clone(), Mail { update, ..Mail::default() }).await;
        self.admin.act(&Selection { kind: "k", key: None, id: Some(id) }, Action::Drop, limit).await.unwrap();
        self.check("drop a row by its id", LOOKUP).await;

        let cold = self.cold.clone();
        for (subject, key) in
            [("a kind", None), ("a key with few", Some(&*cold)), ("a key with many", Some(HOT))]
        {
            let selection = Selection { kind: "k", key, id: None };
            let steps = [
                (Action::List, Scope::Mailbox),
                (Action::Retry, Scope::Mailbox),
                (Action::SetAside, Scope::Mailbox),
                (Action::SetAside, Scope::Waiting),
                (Action::Revive, Scope::Mailbox),
                (Action::Drop, Scope::Mailbox),
            ];
            for (action, scope) in steps {
                let options = Options { scope, ..Options::default() };
                self.admin.pages_with(&selection, action, options, limit).next().await.unwrap();
                self.check_pages(&format!("{action:?} rows of {subject}"), key).await;
            }
        }
        self.run_searches_for_work().await;
    }

    /// Searches some sources directly, because a repair reaches them only after it has gone through the
    /// others.
    async fn run_searches_for_work(&mut self) {
        let database = self.database.clone();
        let tables = Tables { database: &*database };
        let cold = self.cold.clone();
        for (kind, key) in [("k", None), ("k", Some(&*cold)), ("k", Some(HOT)), ("idle", None)] {
            for source in [Source::Named, Source::PutOffTasks, Source::FailingAlarms] {
                let mut search = Search::new(tables, kind, KeyRange::new(key, None), source);
                ok(search.next(LIMIT as usize).await);
                self.check_pages("search for work", key).await;
            }
            ok(tables.retry_alarms(kind, &cold, &cold).await);
            self.check_pages("retry alarms", key).await;
        }
        ok(tables.apply(Operation::SetAsideTasks, "idle", &[700, 7000]).await);
        self.check("set tasks aside", LOOKUP).await;
    }
}

fn page_of(key: &str) -> Table {
    Table::Page(PageRead { slot: slot_of(key), tasks: vec![("job".into(), LIMIT)], running: vec![0] })
}
