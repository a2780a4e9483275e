//! Whose offset a row is: that of one name, in one environment.

use super::{
    ledger::{TABLE, Worker},
    stage::{STALLED, Stage},
    streams::Streams,
};
use crate::postgres::support::{Adapter, server};
use leasehold::Node;
use leasehold_testkit::{
    postgres::{PgBouncer, PoolMode},
    run_cases,
};
use std::net::SocketAddr;

const ENTRIES: &str = "SELECT count(*) FROM public.entry";
const STAGED: &str = "SELECT count(*) FROM staging.entry";

on_each_client!(an_offset_has_one_name, an_offset_has_one_environment, system_schemas_name_no_environment);

async fn an_offset_has_one_name(adapter: Adapter) {
    let server = server().await;
    let stage = async || Stage::new(&server, adapter).await;
    run_cases!(
        a_name_that_is_rolled_back_stalls_until_its_offsets_are_back(stage().await),
        a_name_that_has_committed_nothing_may_come_back_too(stage().await),
        new_consumers_of_one_stream_start_together(stage().await),
    );
}

async fn an_offset_has_one_environment(adapter: Adapter) {
    let server = server().await;
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(&server).await.unwrap();
    let stage = async || Stage::new(&server, adapter).await;
    run_cases!(
        a_second_environment_stalls(stage().await, server.addr()),
        a_quiet_row_of_an_earlier_release_is_taken_over(stage().await),
        the_row_of_a_schema_that_was_dropped_is_taken_over(stage().await),
        a_second_environment_stalls(stage().await, pooler.addr()),
    );
}

fn starting_at_oldest(stage: &Stage<'_>, name: &'static str) -> Worker {
    let mut worker = stage.worker();
    worker.name = name;
    worker.starts_at_oldest = true;
    worker
}

/// The second stream is empty at the rollback.
async fn a_name_that_is_rolled_back_stalls_until_its_offsets_are_back(mut stage: Stage<'_>) {
    const MOVE_BACK: &str = "DELETE FROM leasehold.progress WHERE consumer = 'ledger';
        UPDATE leasehold.progress SET consumer = 'ledger'";
    let ledger = starting_at_oldest(&stage, "ledger");
    stage.streams.add(0..2, 3).await;
    let running = stage.start(&ledger, 2).await;
    stage.assert_copied().await;
    drop(running);

    stage.server.sql("UPDATE leasehold.progress SET consumer = 'billing'");
    let running = stage.start(&starting_at_oldest(&stage, "billing"), 2).await;
    stage.streams.add(0..1, 5).await;
    stage.assert_copied().await;
    drop(running);
    stage.streams.server.cli(&["XTRIM", "events:1", "MAXLEN", "0"]);

    stage.node = Node::builder(stage.node.store().clone()).start().await.unwrap();
    let _running = [stage.spawn_under("a", &ledger, 0).await, stage.spawn_under("b", &ledger, 1).await];
    let stalls = "SELECT count(*) FROM leasehold.progress WHERE error LIKE '%the consumer billing has one%'";
    stage.server.until(stalls, "2").await;
    assert_eq!(stage.server.sql(ENTRIES), "11", "I36");

    stage.server.sql(MOVE_BACK);
    stage.streams.add(0..2, 1).await;
    stage.assert_copied().await;
}

/// If the new name started, a rollback would go on from the former one's offset, and apply the record again.
async fn a_name_that_has_committed_nothing_may_come_back_too(mut stage: Stage<'_>) {
    drop(stage.start(&stage.worker(), 1).await);
    stage.streams.add(0..1, 1).await;

    stage.node = Node::builder(stage.node.store().clone()).start().await.unwrap();
    let _renamed = stage.spawn_under("a", &starting_at_oldest(&stage, "billing"), 0).await;
    stage.server.until(&format!("SELECT ({STALLED}) + ({ENTRIES})"), "1").await;
    assert_eq!(stage.server.sql(ENTRIES), "0", "I36");
}

/// The first has applied all records before the second gets its lease.
async fn new_consumers_of_one_stream_start_together(stage: Stage<'_>) {
    stage.streams.add(0..1, 3).await;
    let _first = stage.spawn_under("a", &starting_at_oldest(&stage, "ledger"), 0).await;
    stage.server.until(ENTRIES, "3").await;
    let _second = stage.spawn_under("b", &starting_at_oldest(&stage, "audit"), 0).await;
    stage.server.until(ENTRIES, "6").await;
}

/// Returns a worker with its own Redis, whose role finds its tables in the schema `staging`. The pooler
/// logs in as `postgres`.
async fn staging(stage: &Stage<'_>, addr: SocketAddr) -> (Worker, Streams) {
    stage.server.sql(&format!(
        "CREATE SCHEMA staging AUTHORIZATION other; ALTER ROLE other SET search_path = staging;
         ALTER ROLE postgres SET search_path = staging; SET search_path = staging; {TABLE}"
    ));
    let streams = Streams::start().await;
    (Worker::of_role("other", stage.adapter, addr, &streams.server.url()), streams)
}

async fn until_refused(stage: &Stage<'_>) {
    let stall =
        "SELECT cause, error LIKE '%the schema public%the schema staging%in_schema%' FROM leasehold.progress";
    stage.server.until(stall, "shared|t").await;
}

/// Both streams have the same ids, as files and partitions of Kafka do.
fn add_numbered(streams: &Streams, count: u32) {
    for n in (1..=count).map(|n| n.to_string()) {
        streams.server.cli(&["XADD", "events:0", &format!("{n}-0"), "n", &n]);
    }
}

async fn a_second_environment_stalls(stage: Stage<'_>, addr: SocketAddr) {
    let (other, streams) = staging(&stage, addr).await;
    let production = stage.start(&stage.worker(), 1).await;
    add_numbered(&stage.streams, 5);
    stage.server.until(ENTRIES, "5").await;

    add_numbered(&streams, 8);
    let _staging = stage.spawn_under("staging", &other, 0).await;
    until_refused(&stage).await;
    assert_eq!(stage.server.sql(STAGED), "0", "I36");
    stage.streams.server.cli(&["XADD", "events:0", "6-0", "n", "6"]);
    stage.server.until(ENTRIES, "6").await;

    // Now the tables have moved, as far as the row can tell.
    drop(production);
    until_refused(&stage).await;
    stage.server.sql("UPDATE leasehold.progress SET batch_id = NULL");
    stage.server.until(STAGED, "2").await;
    stage.server.until(STALLED, "0").await;
}

async fn a_quiet_row_of_an_earlier_release_is_taken_over(stage: Stage<'_>) {
    const OLD_BATCH: &str = "0af7651916cd43dd8448eb211c80319c-1";
    let (other, streams) = staging(&stage, stage.server.addr()).await;
    add_numbered(&stage.streams, 5);
    stage.server.sql(&format!(
        "INSERT INTO leasehold.progress (consumer, source, position, batch_id)
         VALUES ('ledger', 'events:0', '5-0#5', '{OLD_BATCH}')"
    ));
    let production = stage.spawn(&stage.worker(), 0).await;
    stage
        .server
        .until(
            "SELECT batch_id FROM leasehold.progress",
            &format!("{OLD_BATCH} beginning=0-0#0 timed schema=public"),
        )
        .await;
    drop(production);

    add_numbered(&streams, 8);
    let _staging = stage.spawn_under("staging", &other, 0).await;
    until_refused(&stage).await;
    assert_eq!(stage.server.sql(STAGED), "0", "I36");
}

/// Tools such as pgroll give each release a schema with views of the same tables, and drop that of the last one.
async fn the_row_of_a_schema_that_was_dropped_is_taken_over(stage: Stage<'_>) {
    add_numbered(&stage.streams, 5);
    stage.server.sql(
        "CREATE SCHEMA \"Release 1\"; INSERT INTO leasehold.progress (consumer, source, position, batch_id)
         VALUES ('ledger', 'events:0', '3-0#3', ' schema=Release 1')",
    );
    let _running = stage.spawn(&stage.worker(), 0).await;
    stage.server.until("SELECT cause FROM leasehold.progress", "shared").await;
    assert_eq!(stage.server.sql(ENTRIES), "0", "I36");

    stage.server.sql("DROP SCHEMA \"Release 1\"");
    stage.server.until(ENTRIES, "2").await;
    stage.server.until("SELECT cause, batch_id LIKE '% schema=public' FROM leasehold.progress", "|t").await;
}

/// Both paths begin with `pg_catalog`. The name of the temporary schema differs in each session.
async fn system_schemas_name_no_environment(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, adapter).await;
    let (other, streams) = staging(&stage, server.addr()).await;
    server.sql(
        "ALTER ROLE app SET search_path = pg_catalog, pg_temp, public;
         ALTER ROLE other SET search_path = pg_catalog, staging",
    );
    let production = stage.start(&stage.worker(), 1).await;
    add_numbered(&stage.streams, 5);
    server.until(ENTRIES, "5").await;
    drop(production);

    add_numbered(&streams, 8);
    let _staging = stage.spawn_under("staging", &other, 0).await;
    server.until(&format!("SELECT ({STALLED}) + ({STAGED}) > 0"), "t").await;
    assert_eq!(server.sql(STAGED), "0", "I36");
    until_refused(&stage).await;
}
