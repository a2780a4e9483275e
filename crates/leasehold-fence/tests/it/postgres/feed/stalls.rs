//! Each stall reaches its row with its true cause, and one skip ends it.

use super::{
    ledger::{Action, Worker},
    stage::{STARTED, Stage},
};
use crate::postgres::support::{Adapter, deadpool, server};
use deadpool_postgres::Object;
use futures_util::future::join_all;
use leasehold::Node;
use leasehold_core::internal::feed::destination::Destination;
use leasehold_fence::postgres::{Database, Identifier, marks_sql};
use leasehold_testkit::{
    Proxy,
    postgres::{PgBouncer, PoolMode},
    steps::{TTL, eventually, within},
};
use std::{
    net::SocketAddr,
    sync::{Arc, Once},
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(3);
/// The client or the server may be the first to notice.
const TIMED_OUT: &str = "within 3s|statement timeout";
const SKIP: &str = "UPDATE leasehold.progress SET position = skip_to WHERE skip_to IS NOT NULL";
const SLEEP: &str = "SELECT 1 FROM pg_sleep(1000)";
/// The commit runs each statement that is inserted into `deferred`.
const DEFERRED: &str = "CREATE TABLE deferred (statement text); GRANT ALL ON deferred TO PUBLIC;
    CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE NEW.statement; RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER run AFTER INSERT ON deferred INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run()";
/// Keeps each stall that a row has ever shown.
const HISTORY: &str = "CREATE TABLE history (LIKE leasehold.progress); GRANT ALL ON history TO PUBLIC;
    CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO history SELECT NEW.*; RETURN NULL; END';
    CREATE TRIGGER keep AFTER UPDATE ON leasehold.progress FOR EACH ROW WHEN (NEW.cause IS NOT NULL) EXECUTE FUNCTION keep()";

on_each_client!(
    work_that_outlasts_the_timeout_is_ended_and_can_be_skipped,
    work_that_outlasts_the_timeout_is_ended_behind_pgbouncer,
    a_slow_statement_ends_without_the_right_to_end_sessions,
    lost_connections_are_not_blamed_on_a_record,
    a_silent_connection_is_not_blamed_on_a_record,
    a_record_that_always_ends_its_session_is_not_blamed_but_can_be_passed,
    a_migration_that_outdates_prepared_statements_stalls_nothing,
    an_error_that_the_database_cannot_encode_is_escaped,
);

fn sql(statement: &str) -> Action {
    Action::Sql(statement.to_owned())
}

fn at_commit(statement: &str) -> Action {
    Action::Sql(format!("INSERT INTO deferred VALUES ($${statement}$$)"))
}

/// Runs a consumer for each list of actions, and gives each the records 1 to 3.
async fn feed(stage: &Stage<'_>, worker: &Worker, in_write: &[&[Action]]) -> impl Sized + use<> {
    let shards = u32::try_from(in_write.len()).unwrap();
    let running = join_all((0..shards).zip(in_write).map(async |(shard, actions)| {
        let mut worker = worker.clone();
        worker.ledger.in_write = actions.to_vec();
        stage.spawn(&worker, shard).await
    }))
    .await;
    stage.server.until(STARTED, &shards.to_string()).await;
    stage.streams.add(0..shards, 3).await;
    running
}

/// Waits until all these shards stall at their second record with an error that matches this pattern, and skips it.
async fn skip_second_records(stage: &Stage<'_>, shards: usize, error: &str) {
    let stalls = format!(
        "SELECT count(*) FROM leasehold.progress
         WHERE cause = 'record' AND skip_to LIKE '%#2' AND failed_on IS NOT NULL AND error ~ '{error}'"
    );
    stage.server.until(&stalls, &shards.to_string()).await;
    // An attempt locks its row, so the operator takes one at a time.
    let mut operator = stage.server.session();
    for shard in 0..shards {
        within(operator.sql(&format!("{SKIP} AND source = 'events:{shard}'"))).await;
    }
    let copied = "SELECT string_agg(n::text, '' ORDER BY shard, id) FROM entry";
    stage.server.until(copied, &"13".repeat(shards)).await;
}

async fn work_that_outlasts_the_timeout_is_ended_and_can_be_skipped(adapter: Adapter) {
    let server = server().await;
    outlast_the_timeout(Stage::new(&server, adapter).await, server.addr()).await;
}

async fn work_that_outlasts_the_timeout_is_ended_behind_pgbouncer(adapter: Adapter) {
    let server = server().await;
    let pooler = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "8");
    let pooler = pooler.in_front_of(&server).await.unwrap();
    outlast_the_timeout(Stage::new(&server, adapter).await, pooler.addr()).await;
}

async fn outlast_the_timeout(stage: Stage<'_>, addr: SocketAddr) {
    stage.server.sql(DEFERRED);
    let mut worker = stage.worker_at(addr);
    worker.timeout = TIMEOUT;
    let cases: [&[Action]; 4] = [
        &[sql(SLEEP)],
        &[sql(&"SELECT 1 FROM pg_sleep(1);".repeat(1000))],
        &[at_commit(SLEEP)],
        // The server ends this session before the timeout.
        &[sql("SET LOCAL idle_in_transaction_session_timeout = 100"), Action::Hang],
    ];
    let _running = feed(&stage, &worker, &cases).await;
    worker.ledger.in_resume = vec![sql(SLEEP)];
    let resuming = stage.spawn(&worker, 9).await;

    let stall =
        format!("SELECT cause, error ~ '{TIMED_OUT}' FROM leasehold.progress WHERE source = 'events:9'");
    stage.server.until(&stall, "resume|t").await;
    drop(resuming);
    skip_second_records(&stage, cases.len(), TIMED_OUT).await;
    stage.server.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "0").await;
}

async fn a_slow_statement_ends_without_the_right_to_end_sessions(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    server.sql("REVOKE EXECUTE ON FUNCTION pg_terminate_backend FROM PUBLIC");
    server.sql("ALTER ROLE app SET statement_timeout = '9min'");
    server.sql("ALTER TABLE entry ADD time_limit text DEFAULT current_setting('statement_timeout')");
    let mut worker = stage.worker();
    worker.timeout = TIMEOUT;
    let running =
        feed(&stage, &worker, &[&[sql(SLEEP)], &[sql("SELECT 1 FROM pg_sleep(2.7)"), sql(SLEEP)]]).await;
    skip_second_records(&stage, 2, TIMED_OUT).await;
    drop(running);

    worker.timeout = Duration::MAX;
    let _running = stage.spawn(&worker, 0).await;
    stage.streams.add(0..1, 1).await;
    server
        .until("SELECT string_agg(time_limit, ' ' ORDER BY id) FROM entry WHERE shard = 0", "3s 3s 9min")
        .await;
}

async fn lost_connections_are_not_blamed_on_a_record(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    server.sql(&format!(
        "{DEFERRED}; {HISTORY}; CREATE SEQUENCE a; CREATE SEQUENCE b; GRANT ALL ON a, b TO app"
    ));
    let cut =
        |counter| format!("SELECT pg_terminate_backend(pg_backend_pid()) WHERE nextval('{counter}') <= 5");
    let _running = feed(&stage, &stage.worker(), &[&[sql(&cut("a"))], &[at_commit(&cut("b"))]]).await;
    stage.assert_copied().await;
    let stalls = "SELECT DISTINCT source, cause, skip_to, error LIKE '%skip_to%' FROM history ORDER BY 1";
    assert_eq!(server.sql(stalls), "events:0|database||f\nevents:1|database||f");
}

/// The server still has the session, which locks the row. One failure of the handler would confirm the stored stall.
async fn a_silent_connection_is_not_blamed_on_a_record(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    let first_term = stage.start(&stage.worker(), 1).await;
    stage.streams.add(0..1, 1).await;
    stage.assert_copied().await;
    drop(first_term);
    let stall = "UPDATE leasehold.progress SET cause = 'record', failed_on = 'another'";
    server.session().sql(&format!("{stall}; {HISTORY}")).await;

    let proxy = Arc::new(Proxy::start(server.addr()).await.unwrap());
    let mut worker = stage.worker_at(proxy.addr());
    worker.timeout = TIMEOUT;
    let link = proxy.clone();
    let once = Once::new();
    let forget = Action::Call(Arc::new(move || once.call_once(|| link.forget())));
    worker.ledger.in_write = vec![forget, sql("SELECT 1")];
    stage.streams.add(0..1, 1).await;
    let _running = stage.spawn(&worker, 0).await;
    stage.assert_copied().await;
    assert_eq!(server.sql("SELECT DISTINCT failed_on FROM history"), "another");
}

async fn a_record_that_always_ends_its_session_is_not_blamed_but_can_be_passed(adapter: Adapter) {
    const END: &str = "SELECT pg_terminate_backend(pg_backend_pid())";
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    server.sql(DEFERRED);
    let _running = feed(&stage, &stage.worker(), &[&[sql(END)], &[at_commit(END)]]).await;
    let stalls = "SELECT count(*) FROM leasehold.progress
        WHERE cause = 'database' AND skip_to IS NULL AND error ~ '--after [^`]*#2`'";
    server.until(stalls, "2").await;
    let mut operator = server.session();
    for shard in 0..2 {
        let pass = format!(
            "UPDATE leasehold.progress SET position = substring(error FROM '--after ([^`]*)') WHERE source = 'events:{shard}'"
        );
        within(operator.sql(&pass)).await;
    }
    server.until("SELECT string_agg(n::text, '' ORDER BY shard, id) FROM entry", "1313").await;
}

async fn a_migration_that_outdates_prepared_statements_stalls_nothing(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    server.sql(&format!("{HISTORY}; CREATE TABLE city (name varchar(20)); GRANT ALL ON city TO app"));
    // All connections of the pool prepare the statement, because each shard keeps one until all have.
    let mut gate = server.session();
    gate.sql("SELECT pg_advisory_lock(1)").await;
    let actions =
        [Action::Cached("SELECT name FROM city"), sql("SELECT 1 FROM pg_advisory_xact_lock_shared(1)")];
    let _running = feed(&stage, &stage.worker(), &[&actions[..]; 8]).await;
    server.until("SELECT count(*) FROM pg_locks WHERE objid = 1 AND NOT granted", "8").await;
    gate.close().await;
    stage.assert_copied().await;

    server.session().sql("ALTER TABLE city ALTER name TYPE varchar(200)").await;
    stage.streams.add(0..1, 1).await;
    stage.assert_copied().await;
    assert_eq!(server.sql("SELECT error FROM history"), "");
}

async fn an_error_that_the_database_cannot_encode_is_escaped(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    server.sql("UPDATE pg_database SET encoding = pg_char_to_encoding('WIN1252') WHERE datname = 'postgres'");
    assert_eq!(server.sql("SHOW server_encoding"), "WIN1252");
    let _running = feed(&stage, &stage.worker(), &[&[Action::Fail("no such city: Łódź")]]).await;
    skip_second_records(&stage, 1, "no such city: .u.141..u.f3.d.u.17a.").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn one_skip_passes_the_gap_of_a_capped_stream() {
    let server = server().await;
    let stage = Stage::new(&server, Adapter::Tokio).await;
    let add_with_cap = async |count| {
        stage.streams.add(0..1, count).await;
        stage.streams.server.cli(&["XTRIM", "events:0", "MAXLEN", "200"]);
    };
    let worker = stage.worker();
    let _running = stage.start(&worker, 1).await;
    stage.streams.add_bad_record(0);
    server.until("SELECT cause FROM leasehold.progress", "record").await;
    add_with_cap(200).await;
    server.until("SELECT cause FROM leasehold.progress", "gap").await;

    let gate = worker.ledger.shared.gate.write().await;
    let batches = worker.prepared().len();
    server.session().sql(SKIP).await;
    eventually("a batch", async || worker.prepared().len() > batches).await;
    add_with_cap(50).await;
    drop(gate);
    stage.assert_copied().await;
}

/// Each environment has a store of its own, so their leases have the same names and tokens.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn ending_a_transaction_spares_that_of_another_environment() {
    let server = server().await;
    server.reset();
    let open = async |schema| {
        let schema = Identifier::new(schema).unwrap();
        server.sql(&format!("CREATE SCHEMA {schema}; {}", marks_sql(&schema)));
        let node = Node::connect("memory:").await.unwrap();
        let guard = node.lease("ledger").ttl(TTL).acquire().await.unwrap();
        let database = deadpool(&server.url(), 2).in_schema(&schema);
        (guard.term().open("ledger", database).await.unwrap(), guard, node)
    };
    let (staging, production) = (open("staging").await, open("production").await);

    let lost = staging.0.begin().await.unwrap();
    let terminate = <Database<Object> as Destination>::terminate(&staging.0, &lost);
    lost.rollback().await.unwrap();
    let running = production.0.begin().await.unwrap();
    within(terminate).await;
    running.simple_query("SELECT 1").await.unwrap();
    running.commit().await.unwrap();
}
