//! A backup is restored under running replicas.

use crate::{
    cart::Msg,
    checkpoints::lead,
    cluster::{Cluster, MINUTE, SECOND, SHARDS, add, items, network, on_both},
};
use leasehold::Node;
use leasehold_entity::{Entities, StorageError};
use leasehold_service::call;
use leasehold_testkit::steps::{eventually, poll, within};
use std::process::Command;
#[cfg(feature = "_all-tests")]
use tokio_postgres::NoTls;

on_both!(
    shards_whose_owner_rows_were_missing_for_a_while_serve_again,
    a_missing_row_is_not_remembered,
    a_subscriber_learns_of_lost_commits_without_a_call_and_in_a_handoff,
);

/// Runs `pg_dump` or `pg_restore` on the cluster's database.
fn run(cluster: &Cluster, program: &str, arguments: &[&str]) -> String {
    let mut command = Command::new(cluster.server().flavour().bin().unwrap().join(program));
    let output = command.args(["--dbname", &cluster.url()]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn calls_wait_for_the_end_of_a_restore_and_subscribers_get_a_gap() {
    let (cluster, dir) = (Cluster::postgres().await, tempfile::tempdir().unwrap());
    let [dump, early, late] =
        ["dump", "early", "late"].map(|name| dir.path().join(name).display().to_string());
    let a = cluster.serve(cluster.node("a").await, &cluster.storage().await, |host| host.max_cached(0)).await;
    let ada = a.carts.key("ada").timeout(2 * MINUTE);
    add(&ada, "tea").await.unwrap();
    run(&cluster, "pg_dump", &["--format=custom", "--schema=leasehold_entity", "--file", &dump]);
    add(&ada, "lost").await.unwrap();
    let mut events = ada.subscribe().await.unwrap();

    // The restore pauses before the states, which are its last and largest rows.
    let steps = run(&cluster, "pg_restore", &["--list", &dump]);
    let (before, after) = steps
        .split_at(steps[..steps.find("TABLE DATA leasehold_entity state").unwrap()].rfind('\n').unwrap());
    std::fs::write(&early, before).unwrap();
    std::fs::write(&late, after).unwrap();
    run(&cluster, "pg_restore", &["--clean", "--use-list", &early, &dump]);
    eventually("a call names the cause", async || {
        let error = call!(ada.timeout(SECOND), Msg::Items).unwrap_err();
        error.to_string().contains("restore")
    })
    .await;
    run(&cluster, "pg_restore", &["--use-list", &late, &dump]);

    assert_eq!(add(&ada, "milk").await, Ok(2));
    assert_eq!(cluster.stored("ada"), ["tea", "milk"]);
    within(events.recv()).await.unwrap_err();
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn an_installation_adds_no_row_to_tables_that_are_being_restored() {
    let (cluster, dir) = (Cluster::postgres().await, tempfile::tempdir().unwrap());
    let dump = dir.path().join("dump").display().to_string();
    drop(cluster.storage().await);
    run(&cluster, "pg_dump", &["--format=custom", "--schema=leasehold_entity", "--file", &dump]);
    cluster.sql("DROP SCHEMA leasehold_entity CASCADE");
    run(&cluster, "pg_restore", &["--section=pre-data", &dump]);
    leasehold_entity::Storage::install(&cluster.url()).await.unwrap_err();
    assert_eq!(cluster.sql("SELECT count(*) FROM @layout"), "0");
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_restored_database_still_belongs_to_its_store() {
    let (cluster, dir) = (Cluster::postgres().await, tempfile::tempdir().unwrap());
    let (dump, storage) = (dir.path().join("dump").display().to_string(), cluster.storage().await);
    let node = cluster.node("a").await;
    let (election, term) = lead(&node).await;
    storage.checkpoint(&term).await.unwrap();
    let _ = election.stop(MINUTE).await;
    run(&cluster, "pg_dump", &["--format=custom", "--schema=leasehold_entity", "--file", &dump]);
    run(&cluster, "pg_restore", &["--clean", &dump]);

    let staging =
        Node::connect(&format!("sqlite:{}/leases.db?busy_timeout=30s", dir.path().display())).await.unwrap();
    let (_election, term) = lead(&staging).await;
    assert!(matches!(storage.checkpoint(&term).await, Err(StorageError::Config(_))));
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn replicas_give_way_to_a_transaction_that_locks_their_tables_in_another_order() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada").timeout(2 * MINUTE);
    add(&ada, "tea").await.unwrap();
    cluster.until("SELECT count(*) FROM @owner WHERE fence = 0", "0").await;
    let (restore, connection) = tokio_postgres::connect(&cluster.url(), NoTls).await.unwrap();
    tokio::spawn(connection);
    restore.batch_execute("BEGIN; LOCK leasehold_entity.receipt").await.unwrap();
    let restoring = async {
        // Two commits, or one that has waited for longer than the server does before it looks for a deadlock.
        let waits = "SELECT query_start, now() - query_start > interval '1.5 s' FROM pg_stat_activity
            WHERE wait_event_type = 'Lock' AND query LIKE '%commit\\_%'";
        let mut connection = cluster.connect();
        let first =
            poll("a commit waits", async || Some(connection.sql(waits).await).filter(|row| !row.is_empty()))
                .await;
        eventually("it goes on waiting", async || {
            ![&first[..], ""].contains(&&connection.sql(waits).await[..])
        })
        .await;
        // Longer than a stall of the test, and shorter than the 5 s for which release 0.1.4 waits.
        restore.batch_execute("SET LOCAL deadlock_timeout = '3s'; LOCK leasehold_entity.state; COMMIT").await
    };
    let (added, restored) = tokio::join!(add(&ada, "milk"), restoring);
    restored.unwrap();
    assert_eq!(added, Ok(2));
}

async fn a_subscriber_learns_of_lost_commits_without_a_call_and_in_a_handoff(cluster: Cluster) {
    let (a, b) = (cluster.replica("a").await, cluster.replica("b").await);
    b.drain_to(&a).await;
    let ada = b.carts.key("ada");
    let mut events = ada.subscribe().await.unwrap();
    for hands_over in [true, false] {
        add(&ada, "tea").await.unwrap();
        while within(events.recv()).await.is_err() {}
        cluster.sql("UPDATE @owner SET sequence = sequence - 1");
        if hands_over {
            a.drain_to(&b).await;
        }
        within(events.recv()).await.unwrap_err();
    }
}

async fn shards_whose_owner_rows_were_missing_for_a_while_serve_again(cluster: Cluster) {
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada").timeout(2 * MINUTE);
    add(&ada, "tea").await.unwrap();
    cluster.sql("CREATE TABLE backup AS SELECT * FROM @owner");
    cluster.sql("DELETE FROM @owner");
    call!(ada.timeout(SECOND), Msg::Items).unwrap_err();
    cluster.sql("INSERT INTO @owner SELECT * FROM backup");
    assert_eq!(add(&ada, "milk").await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_gets_a_gap_if_a_backup_may_have_been_restored_while_no_replica_ran() {
    let cluster = Cluster::memory().await;
    let (a, gateway) = (cluster.replica("a").await, cluster.node("gateway").await);
    let ada = Entities::<Msg>::new(&network(&gateway).await, "carts", SHARDS).unwrap().key("ada");
    let mut events = ada.subscribe().await.unwrap();
    let _ = a.node.shutdown(MINUTE).await;
    let _b = cluster.replica("b").await;
    add(&ada, "tea").await.unwrap();
    within(events.recv()).await.unwrap_err();
    assert_eq!(within(events.recv()).await.unwrap().value, "tea");
}

async fn a_missing_row_is_not_remembered(cluster: Cluster) {
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    assert!(items(&ada).await.is_empty());
    cluster.sql(
        r#"INSERT INTO @state VALUES ('cart', 'ada', 1, '{"items":["tea"],"counts":{},"weight":0,"on_alarm":[]}')"#,
    );
    assert_eq!(add(&ada, "milk").await, Ok(2));
}
