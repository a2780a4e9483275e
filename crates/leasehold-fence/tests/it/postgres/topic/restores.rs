//! What a restore, a move or an upgrade leaves of the rights, the sequence and the settings of topics.

use super::{
    installation::install,
    stage::{Stage, url},
};
use crate::postgres::support::{Adapter, client, server};
use leasehold::topic::Topics;
use leasehold_fence::postgres::{Identifier, marks_sql};
use leasehold_testkit::run_cases;
use std::process::Command;

const IS_BEHIND: &str = "topic_is_sequence_behind()";
/// Leaves the sequence as a copy of the schema has it.
const FORGET_SEQUENCE: &str = "ALTER SEQUENCE leasehold.topic_pending_arrival_seq RESTART";
const OPEN_FUNCTIONS: &str =
    "SELECT string_agg(oid::regprocedure::text, ' ' ORDER BY oid::regprocedure::text) FROM pg_proc
    WHERE pronamespace = 'leasehold'::regnamespace AND has_function_privilege('public', oid, 'EXECUTE')";

on_each_client!(a_restore_or_a_move_opens_nothing_and_reorders_nothing);

async fn a_restore_or_a_move_opens_nothing_and_reorders_nothing(adapter: Adapter) {
    let server = server().await;
    let stage = async || Stage::new(&server, adapter).await;
    run_cases!(
        the_next_start_closes_the_functions_of_a_restore_without_privileges(stage().await),
        an_installation_sets_a_sequence_that_is_behind(stage().await),
        a_look_puts_records_in_order_that_were_appended_before_the_sequence_was_set(stage().await),
        a_first_look_learns_from_another_topic_that_the_sequence_is_behind(stage().await),
        a_repair_of_the_sequence_is_whole_or_not_at_all(stage().await),
        vacuum_shortens_no_table_of_large_values(stage().await),
        outdated_functions_remove_no_name(stage().await),
    );
}

async fn the_next_start_closes_the_functions_of_a_restore_without_privileges(stage: Stage<'_>) {
    let server = stage.server;
    let harmless = server.sql(OPEN_FUNCTIONS);
    let dump = Command::new(server.flavour().bin().unwrap().join("pg_dump"))
        .args(["--schema=leasehold", "--no-acl", "--no-owner", "--inserts", &server.url()])
        .output()
        .unwrap();
    let dump = String::from_utf8(dump.stdout).unwrap();
    let statements = Vec::from_iter(dump.lines().filter(|line| !line.starts_with('\\'))).join("\n");
    let restore = || {
        server.sql(&format!("DROP SCHEMA leasehold CASCADE; {statements}"));
        assert!(server.sql(OPEN_FUNCTIONS).contains("topic_read"));
    };

    restore();
    install(&stage, "postgres").await;
    assert_eq!(server.sql(OPEN_FUNCTIONS), harmless);
    restore();
    server.sql(&marks_sql(&Identifier::new("leasehold").unwrap()));
    assert_eq!(server.sql(OPEN_FUNCTIONS), harmless);
}

/// Leaves one pending record for each of eight keys, and a sequence that has given none of their arrivals.
fn move_database(stage: &Stage<'_>) {
    stage.call("subscribe('orders', 'copy', 1, 0)");
    stage.server.sql("SELECT setval('leasehold.topic_pending_arrival_seq', 100)");
    stage.produce(8);
    assert_eq!(stage.call(IS_BEHIND), "f");
    stage.server.sql(FORGET_SEQUENCE);
    assert_eq!(stage.call(IS_BEHIND), "t");
}

async fn an_installation_sets_a_sequence_that_is_behind(stage: Stage<'_>) {
    move_database(&stage);
    install(&stage, "keeper").await;
    assert_eq!(stage.call(IS_BEHIND), "f");
    stage.produce(120);
    let _running = stage.replica().start("copy").await;
    stage.assert_applied("copy").await;
}

async fn a_look_puts_records_in_order_that_were_appended_before_the_sequence_was_set(stage: Stage<'_>) {
    move_database(&stage);
    stage.produce(16);
    let _running = stage.replica().start("copy").await;
    stage.assert_applied("copy").await;
    stage.operate("SELECT count(produce('k' || n % 8)) FROM generate_series(1, 120) n").await;
    stage.assert_applied("copy").await;
}

async fn a_first_look_learns_from_another_topic_that_the_sequence_is_behind(stage: Stage<'_>) {
    move_database(&stage);
    stage.server.sql(&format!(
        "SELECT setval('leasehold.topic_pending_arrival_seq', 1000), leasehold.append('other', '', '1'); {FORGET_SEQUENCE}"
    ));
    stage.produce(8);
    stage.server.sql("SELECT setval('leasehold.topic_pending_arrival_seq', 500)");
    let _running = stage.replica().start("copy").await;
    stage.assert_applied("copy").await;
}

async fn a_repair_of_the_sequence_is_whole_or_not_at_all(stage: Stage<'_>) {
    move_database(&stage);
    stage.produce(8);
    stage.server.sql("BEGIN; SELECT leasehold.topic_advance_sequence(); ROLLBACK");
    assert_eq!(stage.call(IS_BEHIND), "t");

    // An open producer keeps the repair out. That fails a migration, but no start.
    let job = client(&url("app", stage.server.addr())).await;
    job.batch_execute("BEGIN; SELECT leasehold.append('other', '', '1')").await.unwrap();
    let error = stage.server.try_sql(&marks_sql(&Identifier::new("leasehold").unwrap())).unwrap_err();
    assert!(error.contains("commit that transaction"), "{error}");
    job.batch_execute("ROLLBACK").await.unwrap();

    let subscribe =
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT leasehold.subscribe('orders', 'late', 1, NULL)";
    let error = job.batch_execute(subscribe).await.unwrap_err();
    assert!(error.as_db_error().unwrap().message().contains("doctor --migrate"), "{error:?}");
    let _running = stage.replica().start("copy").await;
    stage.assert_applied("copy").await;
}

async fn outdated_functions_remove_no_name(stage: Stage<'_>) {
    stage.call("subscribe('orders', 'copy', 1, 0)");
    stage.server.sql("DROP FUNCTION leasehold.topic_lock_history");
    with_client!(&stage.replica().db, db => {
        let orders = db.topic::<u32>("orders");
        for error in [orders.rename("copy", "new").await.unwrap_err(), orders.unsubscribe("copy").await.unwrap_err()] {
            assert!(error.to_string().contains("doctor --migrate"), "I36: {error}");
        }
    });
}

async fn vacuum_shortens_no_table_of_large_values(stage: Stage<'_>) {
    const PAGES: &str = "SELECT pg_relation_size(reltoastrelid) FROM pg_class WHERE oid = 'leasehold.topic_pending'::regclass";
    let server = stage.server;
    server.sql("SELECT produce('k1', string_agg(md5(n::text), '')) FROM generate_series(1, 20000) n");
    stage.call("subscribe('orders', 'copy', 1, NULL)");
    let size = server.sql(PAGES);
    server.sql("VACUUM leasehold.topic_pending");
    assert_eq!(server.sql(PAGES), size);
    assert_ne!(size, "0");
}
