//! The test of query plans on SQLite. It estimates the rows that a statement reads from the steps of SQLite's
//! virtual machine.

use super::{
    Execution, Observer, Report, one_line,
    requests::Requests,
    sources,
    tables::{self, Analysis, Dialect},
};
use crate::{
    database::sqlite::{PREPARED, Sqlite},
    lock,
};
use rusqlite::StatementStatus;
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

/// A statement that returns all columns of a row takes about this many steps for it. One that passes over a
/// row takes at least three.
const STEPS_PER_ROW: u64 = 30;

/// The initial Unix time of the database's clock. `DIALECT.now` is the same time in milliseconds.
const START: Duration = Duration::from_secs(1_000_000);
const DIALECT: Dialect =
    Dialect { prefix: "leasehold_entity_", now: "1000000000", second: "1000", epoch: "0" };

struct Counters(Arc<Sqlite>);

impl Observer for Counters {
    const IS_POSTGRES: bool = false;

    async fn run(&mut self, sql: &str) {
        lock(self.0.connection()).execute_batch(sql).unwrap();
    }

    async fn take_executions(&mut self) -> Vec<Execution> {
        let db = lock(self.0.connection());
        let mut executions = Vec::new();
        for sql in PREPARED.take() {
            let steps = db.prepare_cached(&sql).unwrap().reset_status(StatementStatus::VmStep);
            assert!(steps > 0, "the counter was lost: {sql}");
            let reads = steps as u64 / STEPS_PER_ROW;
            executions.push(Execution {
                sql: one_line(&sql).replace('?', "$"),
                reads,
                plan: String::new(),
                is_whole: true,
            });
        }
        executions
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn no_statement_reads_more_than_it_needs() {
    let mut report = Report::default();
    for analysis in Analysis::all() {
        let database = Arc::new(Sqlite::in_memory(SystemTime::UNIX_EPOCH + START).await.unwrap());
        // A statement keeps its counters only while it is cached.
        lock(database.connection()).set_prepared_statement_cache_capacity(1000);
        PREPARED.take();
        let mut counters = Counters(database.clone());
        analysis.analyse(&mut counters, &DIALECT).await;
        analysis.fill(&mut counters, &DIALECT).await;
        assert_tables_are_known(&database);
        let mut requests = Requests::new(database, &mut counters, &mut report, analysis.to_string()).await;
        requests.run_all().await;
        requests.renaming().await;
    }
    let mut expected = sources::statements(&["database/postgres"], DIALECT.prefix);
    // Normalize the parameter markers, as `take_executions` does.
    for piece in expected.iter_mut().flatten() {
        *piece = piece.replace('?', "$");
    }
    report.assert_passed(&expected);
}

fn assert_tables_are_known(database: &Sqlite) {
    let db = lock(database.connection());
    let mut list = db.prepare("SELECT name FROM sqlite_schema WHERE type = 'table'").unwrap();
    for name in list.query_map((), |row| row.get::<_, String>(0)).unwrap() {
        if let Some(table) = name.unwrap().strip_prefix(DIALECT.prefix) {
            assert!(tables::is_known(table), "`plans/tables.rs` has no rows for {table}");
        }
    }
}
