//! What an operator sees in the table of offsets, and changes there.

use super::stage::{STALLED, Stage};
use crate::postgres::support::{Adapter, server};
use leasehold_core::internal::sync::lock;
use leasehold_fence::postgres::{Identifier, grants_sql, marks_sql};
use leasehold_testkit::{run_cases, steps::eventually};

const SKIP: &str = "UPDATE leasehold.progress SET position = skip_to WHERE source = 'events:0'";
const ERROR: &str = "SELECT error FROM leasehold.progress WHERE source = 'events:0'";

on_each_client!(every_stall_has_a_remedy, every_mistake_in_the_setup_has_a_remedy);

async fn every_stall_has_a_remedy(adapter: Adapter) {
    let server = server().await;
    let stage = async || Stage::new(&server, adapter).await;
    run_cases!(
        a_bad_record_stalls_its_shard_until_it_is_skipped(stage().await),
        a_trim_beyond_the_offset_stalls_until_it_is_accepted(stage().await),
        a_start_is_chosen_and_a_rewind_applies_all_again(stage().await),
        an_open_transaction_holds_up_only_the_rows_that_it_has_locked(stage().await),
    );
}

async fn every_mistake_in_the_setup_has_a_remedy(adapter: Adapter) {
    let server = server().await;
    let stage = async || Stage::new(&server, adapter).await;
    run_cases!(
        a_missing_table_or_right_ends_the_consumer(stage().await),
        the_offsets_are_in_the_schema_of_the_marks(stage().await),
    );
}

async fn a_bad_record_stalls_its_shard_until_it_is_skipped(stage: Stage<'_>) {
    let worker = stage.worker();
    assert_eq!(worker.peek(0).await, None);
    drop(stage.start(&worker, 1).await);
    stage.streams.add(0..1, 11).await;
    let id = stage.streams.add_bad_record(0);
    stage.streams.add(0..1, 8).await;
    let _running = stage.start(&worker, 2).await;
    stage.server.until(STALLED, "1").await;
    assert_eq!(worker.prepared()[0], 20, "the record was in the middle of a batch");
    stage.streams.add(1..2, 3).await;
    stage.server.until("SELECT count(*) FROM entry", "14").await;

    let columns = "SELECT split_part(position, '#', 2), skip_to, failed_on, cause = 'record',
        written_at > (SELECT pg_postmaster_start_time()) FROM leasehold.progress WHERE source = 'events:0'";
    assert_eq!(stage.server.sql(columns), format!("11|{id}#12|{}|t|t", stage.node.replica()));
    let error = stage.server.sql(ERROR);
    assert!(error.contains(r#"integer: "bad\""#) && error.contains("`leasehold feed skip`"), "{error}");
    let row = worker.peek(0).await.unwrap();
    assert_eq!(row.error, Some(error));
    assert_eq!(row.skip_to, Some(format!("{id}#12")));
    assert_eq!(row.failed_on, Some(stage.node.replica().to_string()));

    stage.server.sql(SKIP);
    stage.assert_copied().await;
    assert!(!worker.committed().concat().contains("bad"));
    assert_eq!(stage.server.sql(STALLED), "0");
    let refusal = stage.server.try_sql(SKIP).unwrap_err();
    assert!(refusal.contains("not-null constraint"), "{refusal}");
}

async fn a_trim_beyond_the_offset_stalls_until_it_is_accepted(stage: Stage<'_>) {
    let worker = stage.worker();
    drop(stage.start(&worker, 1).await);
    stage.streams.add(0..1, 5).await;
    stage.streams.server.cli(&["XTRIM", "events:0", "MAXLEN", "2"]);
    let _running = stage.spawn(&worker, 0).await;
    stage.server.until(STALLED, "1").await;
    let error = stage.server.sql(ERROR);
    assert!(error.contains("was trimmed") && error.contains("accept the loss"), "{error}");
    assert!(worker.prepared().is_empty());

    stage.server.sql(SKIP);
    stage.server.until("SELECT string_agg(n::text, ' ' ORDER BY id) FROM entry", "4 5").await;
    assert_eq!(stage.server.sql(STALLED), "0");

    // A skip that no entry follows does not accept the next loss too.
    let lose = "redis.call('XADD', KEYS[1], '*', 'n', 0) redis.call('XTRIM', KEYS[1], 'MAXLEN', 0)";
    for added in ["6", "7"] {
        stage.streams.server.cli(&["EVAL", lose, "1", "events:0"]);
        stage.server.until(STALLED, "1").await;
        stage.server.sql(SKIP);
        stage.server.until("SELECT split_part(position, '#', 2) FROM leasehold.progress", added).await;
    }
}

async fn a_start_is_chosen_and_a_rewind_applies_all_again(stage: Stage<'_>) {
    const REWIND: &str = "UPDATE leasehold.progress SET position = ''; DELETE FROM entry";
    let worker = stage.worker();
    stage.streams.add(0..1, 5).await;
    let _running = stage.spawn(&worker, 0).await;
    stage.server.until(STALLED, "1").await;
    let error = stage.server.sql(ERROR);
    assert!(error.contains("has no offset") && error.ends_with("rewind --to oldest`"), "{error}");
    stage.server.try_sql(SKIP).unwrap_err();
    assert!(worker.prepared().is_empty());

    for _ in 0..2 {
        stage.server.sql(REWIND);
        stage.streams.add(0..1, 1).await;
        stage.assert_copied().await;
    }
    assert_eq!(*lock(&worker.ledger.shared.resumed_at), [None, None]);
}

async fn a_missing_table_or_right_ends_the_consumer(stage: Stage<'_>) {
    const GRANT: &str = r#"GRANT SELECT, INSERT, UPDATE ON "leasehold".progress TO"#;
    let faults = [
        ("REVOKE SELECT ON leasehold.progress FROM app", GRANT),
        ("REVOKE INSERT ON leasehold.progress FROM app", GRANT),
        ("REVOKE UPDATE ON leasehold.progress FROM app", GRANT),
        ("ALTER TABLE leasehold.progress DROP skip_to", "is not leasehold's table: rename it"),
        ("DROP TABLE leasehold.progress", "run `leasehold doctor --migrate --store URL` or call `install`"),
    ];
    for (fault, remedy) in faults {
        stage.server.sql(&format!("{GRANT} app; {fault}"));
        let error = stage.spawn(&stage.worker(), 0).await.error().await;
        assert!(error.contains(remedy) && error.contains("ledger of events:0"), "{fault}: {error}");
    }
}

async fn the_offsets_are_in_the_schema_of_the_marks(stage: Stage<'_>) {
    let schema = Identifier::new("Staging").unwrap();
    let objects = marks_sql(&schema) + &grants_sql(&schema, "app");
    stage.server.sql(&format!("DROP SCHEMA leasehold CASCADE; CREATE SCHEMA {schema}; {objects}"));
    let worker = stage.worker().in_schema(&schema);
    let _running = stage.spawn(&worker, 0).await;
    stage.server.until(&format!("SELECT position FROM {schema}.progress"), "0-0#0").await;
    stage.streams.add(0..1, 3).await;
    stage.assert_copied().await;
    assert!(worker.peek(0).await.unwrap().position.ends_with("#3"));
}

/// More rows are locked than the pool has connections. The handler keeps its session's own lock timeout.
async fn an_open_transaction_holds_up_only_the_rows_that_it_has_locked(stage: Stage<'_>) {
    stage.server.sql("ALTER ROLE app SET lock_timeout = '9min'");
    stage.server.sql("ALTER TABLE entry ADD lock_timeout text DEFAULT current_setting('lock_timeout')");
    let worker = stage.worker();
    let _running = stage.start(&worker, 12).await;
    let mut operator = stage.server.session();
    operator.sql("BEGIN; SELECT FROM leasehold.progress WHERE source <> 'events:0' FOR UPDATE").await;
    stage.streams.add(1..12, 1).await;
    eventually("the locked shards give up, and try again", async || worker.prepared().len() > 2 * 11).await;
    stage.streams.add(0..1, 3).await;
    stage.server.until("SELECT count(*) FROM entry", "3").await;

    operator.sql("ROLLBACK").await;
    stage.assert_copied().await;
    assert_eq!(stage.server.sql("SELECT DISTINCT lock_timeout FROM entry"), "9min");
}
