//! A backup is restored under running replicas.

use crate::{
    cart::Msg,
    cluster::{Cluster, MINUTE, SECOND, add, items, on_both},
};
use leasehold_service::call;
use leasehold_testkit::steps::{eventually, within};
use std::process::Command;

on_both!(shards_whose_owner_rows_were_missing_for_a_while_serve_again, a_missing_row_is_not_remembered);

/// Runs `pg_dump` or `pg_restore` on the cluster's database.
fn run(cluster: &Cluster, program: &str, arguments: &[&str]) -> String {
    let mut command = Command::new(cluster.server().flavour().bin().unwrap().join(program));
    let output = command.args(["--dbname", &cluster.url()]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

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

async fn a_missing_row_is_not_remembered(cluster: Cluster) {
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    assert!(items(&ada).await.is_empty());
    cluster.sql(
        r#"INSERT INTO @state VALUES ('cart', 'ada', 1, '{"items":["tea"],"counts":{},"weight":0,"on_alarm":[]}')"#,
    );
    assert_eq!(add(&ada, "milk").await, Ok(2));
}
