//! An opened database through a crash, a switchover, and a failover to a synchronous standby.

use super::{
    clients::Db,
    stage::{RECORDS, acquire, create_table, url},
};
use crate::postgres::{
    crashes::{after_crash, unflushed_server},
    support::{Adapter, Endpoint, server, within},
};
use leasehold::Node;
use leasehold_fence::postgres::Isolation;
use leasehold_testkit::{postgres::Postgres, steps::eventually};

const UNCONFIRMED: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'";

on_each_client!(
    a_commit_that_only_the_primary_has_is_never_read,
    marks_and_commits_outlive_a_crash,
    a_standby_is_waited_out_at_serializable,
    a_standby_is_waited_out_by_a_transaction_that_asks_for_serializable,
);

async fn a_commit_that_only_the_primary_has_is_never_read(adapter: Adapter) {
    let mut primary = server().await;
    create_table(&primary);
    let mut standby = Postgres::new().standby_of(&primary).start().await.unwrap();
    primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'");
    primary.sql("SELECT pg_reload_conf()");
    primary.until("SELECT sync_state FROM pg_stat_replication", "sync").await;
    // Commits wait only once the checkpointer has read the setting.
    primary.sql("CHECKPOINT");
    let endpoint = Endpoint::start(primary.addr()).await;
    let db = Db::new(adapter, &url(endpoint.addr), 2);
    let node = Node::connect("memory:").await.unwrap();
    let guard = acquire(&node).await;
    let ledger = db.open(guard.term()).await.unwrap();
    ledger.append(0).await.unwrap();

    standby.stop().await;
    let waiting = format!("SELECT count(*) {UNCONFIRMED}");
    let (result, ()) = tokio::join!(ledger.append(0), async {
        primary.until(&waiting, "1").await;
        primary.sql(&format!("SELECT pg_terminate_backend(pid, 60000) {UNCONFIRMED}"));
    });
    result.unwrap_err();
    assert_eq!(primary.sql(RECORDS), "1 2");
    tokio::select! {
        result = ledger.begin() => panic!("a record that the standby lacks can be read: {result:?}"),
        () = primary.until(&waiting, "1") => {}
    }

    primary.kill().await;
    standby.restart().await.unwrap();
    endpoint.point_at(standby.addr());
    assert!(db.probe().await.unwrap_err().is_unknown(), "a standby is of no use");
    eventually("a probe that names the standby", async || {
        db.probe().await.unwrap_err().to_string().contains("the server is a standby")
    })
    .await;
    standby.promote();
    assert_eq!(within(ledger.begin()).await.unwrap().sql(RECORDS).await.unwrap(), "1");
    ledger.append(0).await.unwrap();
    assert_eq!(standby.sql(RECORDS), "1 2");
}

async fn marks_and_commits_outlive_a_crash(adapter: Adapter) {
    let mut server = unflushed_server().await;
    create_table(&server);
    server.sql("CHECKPOINT");
    let node = Node::connect("memory:").await.unwrap();
    let guard = acquire(&node).await;
    let ledger = Db::new(adapter, &url(server.addr()), 2).open(guard.term()).await.unwrap();
    assert_eq!(after_crash(&mut server, "SELECT count(*) FROM leasehold.mark").await, "1");
    within(ledger.append(0)).await.unwrap();
    assert_eq!(after_crash(&mut server, RECORDS).await, "1");
}

async fn a_standby_is_waited_out_at_serializable(adapter: Adapter) {
    wait_out_a_standby(adapter, "serializable", None).await;
}

async fn a_standby_is_waited_out_by_a_transaction_that_asks_for_serializable(adapter: Adapter) {
    wait_out_a_standby(adapter, "read committed", Some(Isolation::Serializable)).await;
}

async fn wait_out_a_standby(adapter: Adapter, default_level: &str, isolation: Option<Isolation>) {
    let primary = server().await;
    create_table(&primary);
    primary.sql(&format!("ALTER ROLE app SET default_transaction_isolation = '{default_level}'"));
    let standby = Postgres::new().standby_of(&primary).start().await.unwrap();
    let endpoint = Endpoint::start(primary.addr()).await;
    let db = Db::new(adapter, &url(endpoint.addr), 2);
    let node = Node::connect("memory:").await.unwrap();
    let guard = acquire(&node).await;
    let ledger = db.open(guard.term()).await.unwrap();

    endpoint.point_at(standby.addr());
    primary.terminate_clients();
    let begin = async || match isolation {
        Some(isolation) => ledger.begin_with(isolation).await,
        None => ledger.begin().await,
    };
    tokio::select! {
        result = begin() => panic!("it does not wait for the primary: {result:?}"),
        () = standby.until("SELECT sum(sessions_killed) > 0 FROM pg_stat_database", "t") => {}
    }
    eventually("a probe that names the standby", async || {
        db.probe().await.unwrap_err().to_string().contains("the server is a standby")
    })
    .await;

    endpoint.point_at(primary.addr());
    within(begin()).await.unwrap().commit().await.unwrap();
    within(ledger.append(0)).await.unwrap();
    assert_eq!(primary.sql(RECORDS), "1");
}
