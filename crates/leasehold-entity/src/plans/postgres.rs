//! The test of query plans on PostgreSQL. With `auto_explain`, the server logs each statement, also within a
//! function, with the rows and the pages that each node of its plan has read.

use super::{
    Execution, Observer, Report, one_line,
    requests::{LOOKUP, Requests},
    sources,
    tables::{self, Analysis, Dialect, SMALL_TABLES},
};
use crate::database::{Database, Install, postgres::Postgres as Driver};
use leasehold_testkit::{
    needs,
    postgres::{Flavour, PgBouncer, PoolMode, Postgres, Session},
    process::{Lines, Process, is_role},
};
use std::{sync::Arc, time::Duration};

const DIALECT: Dialect = Dialect {
    prefix: "\"leasehold_entity\".",
    now: "now()",
    second: "interval '1 s'",
    epoch: "timestamptz 'epoch'",
};

/// The log line that marks the end of a request's statements.
const END: &str = "the request has ended";

/// Runs SQL in a session of its own, and collects the executed statements from the server's log.
struct LogObserver {
    session: Session,
    lines: Lines,
}

impl Observer for LogObserver {
    const IS_POSTGRES: bool = true;

    async fn run(&mut self, sql: &str) {
        self.session.sql(sql).await;
    }

    async fn take_executions(&mut self) -> Vec<Execution> {
        self.run(&format!("DO $$ BEGIN RAISE LOG '{END}'; END $$")).await;
        let mut entries: Vec<String> = Vec::new();
        loop {
            let line = self.lines.next_line().await.expect("the server runs");
            if line.ends_with(END) {
                return entries.iter().filter_map(|entry| parse_execution(entry)).collect();
            }
            // All lines of an entry but its first begin with a tab. The first has neither SQL nor plan, so it
            // is discarded.
            match (line.strip_prefix('\t'), entries.last_mut()) {
                (Some(line), Some(entry)) => entry.extend([line, "\n"]),
                _ => entries.push(String::new()),
            }
        }
    }
}

/// Parses an entry of the log. Returns `None` if it has no plan, or only wraps another statement.
///
/// A statement's reads are the most rows or pages that any one of its scans of a large table has read.
fn parse_execution(entry: &str) -> Option<Execution> {
    let text = entry.strip_prefix("Query Text: ")?;
    let start_of_plan = text[..text.find("  (cost=")?].rfind('\n')?;
    let (sql, plan) = text.split_at(start_of_plan);
    if sql.contains(".run_statement(") {
        // The statement within it has an entry of its own.
        return None;
    }
    let mut execution = Execution { sql: one_line(sql), reads: 0, plan: plan.to_owned(), is_whole: true };
    for node in plan.split("->  ") {
        let (head, details) = node.trim_start().split_once('\n').unwrap_or((node, ""));
        if !is_scan_of_large_table(head) {
            continue;
        }
        let Some((_, actual)) = head.split_once("(actual ") else {
            // A node without actual counts was never executed.
            execution.is_whole = false;
            continue;
        };
        let rows_per_loop = number_after("rows=", actual) + number_after("Removed by Filter: ", details);
        let rows = rows_per_loop * number_after("loops=", actual);
        let buffers = details.lines().find(|line| line.contains("Buffers: ")).unwrap_or_default();
        let pages = number_after("hit=", buffers) + number_after("read=", buffers);
        execution.reads = execution.reads.max(rows.max(pages) as u64);
    }
    Some(execution)
}

fn is_scan_of_large_table(node: &str) -> bool {
    let scans = ["Seq Scan", "Index Scan", "Index Only Scan", "Bitmap Heap Scan", "Tid Scan"];
    let Some((_, relation)) = node.split_once(" on ") else { return false };
    let is_exempt =
        relation.starts_with("pg_") || SMALL_TABLES.iter().any(|small| relation.starts_with(small));
    scans.iter().any(|scan| node.contains(scan)) && !is_exempt
}

/// The number after `label`, or zero if the text lacks the label.
fn number_after(label: &str, text: &str) -> f64 {
    let Some((_, rest)) = text.split_once(label) else { return 0.0 };
    rest.split(|c: char| !c.is_ascii_digit() && c != '.').next().unwrap().parse().unwrap()
}

/// Returns each use of a table in an installed function, from its name to the end of its statement or
/// subquery.
async fn statements_of_functions(session: &mut Session) -> Vec<Vec<String>> {
    let list = "SELECT prosrc FROM pg_proc WHERE pronamespace = 'leasehold_entity'::regnamespace";
    let bodies = one_line(&session.sql(list).await);
    let mut statements = Vec::new();
    for (start, _) in bodies.match_indices(DIALECT.prefix) {
        let (before, text) = bodies.split_at(start);
        let name =
            text[DIALECT.prefix.len()..].split(|c: char| !c.is_alphabetic() && c != '_').next().unwrap();
        let is_used =
            ["FROM ", "JOIN ", "USING ", "UPDATE ", "INTO ", ", "].iter().any(|word| before.ends_with(word));
        let is_locked = before.rsplit(';').next().unwrap().contains("LOCK ");
        if is_used && !is_locked && tables::is_known(name) {
            statements.push(vec![to_end_of_query(text).to_owned()]);
        }
    }
    assert!(!statements.is_empty());
    statements
}

/// Truncates `text` at the first semicolon or unmatched closing parenthesis.
fn to_end_of_query(text: &str) -> &str {
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        match c {
            '(' => depth += 1,
            ')' if depth > 0 => depth -= 1,
            ')' | ';' => return &text[..at],
            _ => {}
        }
    }
    text
}

async fn connect(url: &str) -> Arc<dyn Database> {
    Arc::new(Box::pin(Driver::connect(url, Install::Always)).await.unwrap())
}

/// Runs the statements that the common requests do not reach.
async fn run_rare_statements(requests: &mut Requests<'_, LogObserver>) {
    requests.query("send from SQL", LOOKUP, "SELECT CAST(@send('k', 'a', '0') AS text)", &[]).await;

    let part = sources::constant("database/postgres/counts.rs", "PART");
    requests.query("count a part of a large backlog", LOOKUP, part, &["k", "10", "100", "1", "4"]).await;

    // After a lock wait, a commit checks whether one of its own rows is locked. Lock a receipt to trigger
    // that query.
    requests
        .observer
        .run("BEGIN; INSERT INTO leasehold_entity.receipt VALUES ('held', 'k', 'a', '', now())")
        .await;
    requests.commit_with_held_receipt("a", "held").await;
    requests.observer.run("ROLLBACK").await;
}

/// Runs the requests after each [`Analysis`], both directly and through PgBouncer. Panics if a statement
/// reads too much, or was never run.
async fn check_plans(flavour: Flavour) {
    let mut server = Postgres::new()
        .flavour(flavour)
        .config("autovacuum", "off")
        .config("wal_level", "minimal")
        .config("max_wal_senders", "0")
        .config("shared_buffers", "64MB")
        .config("shared_preload_libraries", "auto_explain")
        .config("auto_explain.log_min_duration", "0")
        .config("auto_explain.log_nested_statements", "on")
        .config("auto_explain.log_analyze", "on")
        .config("auto_explain.log_buffers", "on")
        .config("auto_explain.log_timing", "off")
        .start()
        .await
        .unwrap();
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(&server).await.unwrap();
    let mut log = LogObserver { session: server.session(), lines: server.process().stderr() };
    // Keep the test's own statements out of the log.
    log.run("SET auto_explain.log_min_duration = -1").await;

    let mut report = Report::default();
    for analysis in Analysis::all() {
        log.run("DROP SCHEMA IF EXISTS leasehold_entity CASCADE").await;
        let direct = connect(&server.url()).await;
        analysis.analyse(&mut log, &DIALECT).await;
        // A session caches the plans of its functions. Run them before the tables are filled, so that the
        // measured run reuses plans that were made for the earlier contents.
        let mut unmeasured = Report::default();
        let mut requests = Requests::new(direct.clone(), &mut log, &mut unmeasured, String::new()).await;
        requests.run_replica_requests().await;
        run_rare_statements(&mut requests).await;
        analysis.fill(&mut log, &DIALECT).await;

        let circumstances = format!("{analysis}, with kept plans");
        let mut requests = Requests::new(direct, &mut log, &mut report, circumstances).await;
        requests.run_replica_requests().await;
        run_rare_statements(&mut requests).await;

        // The sessions of a pooler make new plans, and lack the settings of the driver's own sessions.
        let pooled = connect(&pooler.url()).await;
        let circumstances = format!("{analysis}, behind a pooler");
        let mut requests = Requests::new(pooled, &mut log, &mut report, circumstances).await;
        requests.run_all().await;
        requests.renaming().await;
        run_rare_statements(&mut requests).await;
    }

    let list = "SELECT tablename FROM pg_tables WHERE schemaname = 'leasehold_entity'";
    for table in log.session.sql(list).await.lines() {
        assert!(tables::is_known(table), "`plans/tables.rs` has no rows for {table}");
    }
    // `functions.rs` only calls the installed functions, so their bodies are checked in its place.
    let mut expected =
        sources::statements(&["database/sqlite", "database/postgres/functions"], DIALECT.prefix);
    expected.extend(statements_of_functions(&mut log.session).await);
    report.assert_passed(&expected);
}

#[tokio::test]
#[ignore = "takes long"]
async fn no_statement_reads_more_than_it_needs() {
    Box::pin(check_plans(Flavour::System)).await;
}

#[tokio::test]
#[ignore = "takes long"]
async fn extended_no_statement_reads_more_than_it_needs_on_version_18() {
    Box::pin(check_plans(Flavour::Postgres18)).await;
}

/// The name of the test that the child process runs.
const ROLE: &str = "plans::postgres::role_of_a_check_of_another_server";

/// Runs the check in a child process, because an environment variable chooses the server.
#[tokio::test]
#[ignore = "takes long"]
async fn extended_no_statement_reads_more_than_it_needs_on_version_13() {
    let server = needs::program("postgres-13", "postgres");
    let mut check = Process::spawn(Process::role(ROLE).env("LEASEHOLD_POSTGRES", server)).unwrap();
    assert!(check.exit(Duration::from_mins(10)).await.success(), "{}", check.report());
}

#[tokio::test]
#[ignore = "a process that another test starts"]
async fn role_of_a_check_of_another_server() {
    if is_role(ROLE) {
        Box::pin(check_plans(Flavour::System)).await;
    }
}
