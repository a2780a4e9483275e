//! What was confirmed outlives a crash of a server that does not flush its commits by itself.
//!
//! A flush covers all earlier commits too, so each call is followed by a crash of its own.

use super::{
    fenced::{TABLE, fence, invoices},
    once::first_slot,
    support::{client, server, with_marks},
};
use leasehold_fence::postgres::{self, FenceColumn, FenceTrigger, Identifier};
use leasehold_testkit::{
    postgres::{Postgres, PostgresServer},
    steps::ok,
};
use tokio_postgres::types::Type;

const MARK: &str = "SELECT max(fence) FROM leasehold.mark";
const SLOTS: &str = "SELECT count(*) FROM leasehold.slot_mark";
const IS_INSTALLED: &str = "SELECT to_regclass('leasehold.mark') IS NOT NULL";

pub(super) async fn unflushed_server() -> PostgresServer {
    let postgres = Postgres::new().config("synchronous_commit", "off").config("wal_writer_delay", "10s");
    postgres.start().await.unwrap()
}

/// Crashes the server, and then runs `query`.
pub(super) async fn after_crash(server: &mut PostgresServer, query: &str) -> String {
    server.restart().await.unwrap();
    server.sql(query)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_calls_of_tokio_postgres_outlive_a_crash() {
    let mut server = unflushed_server().await;
    let (url, mark) = (server.url(), invoices());
    server.sql(&format!("CREATE SCHEMA leasehold; {TABLE}; INSERT INTO invoice DEFAULT VALUES; CHECKPOINT"));
    postgres::install_marks(&mut client(&url).await, &Identifier::new("leasehold").unwrap()).await.unwrap();
    assert_eq!(after_crash(&mut server, IS_INSTALLED).await, "t");

    postgres::accept(&client(&url).await, &mark, fence(7)).await.unwrap();
    assert_eq!(after_crash(&mut server, MARK).await, "7");
    let fail = async |_: &tokio_postgres::Transaction<'_>| Err::<(), _>("it fails");
    postgres::write(&mut client(&url).await, &mark, fence(8), fail).await.unwrap_err();
    assert_eq!(after_crash(&mut server, MARK).await, "8");

    let _ = postgres::exactly_once(&mut client(&url).await, &first_slot(), async |_| ok(())).await.unwrap();
    assert_eq!(after_crash(&mut server, SLOTS).await, "1");

    let [key, token] = ["id", "fence"].map(|name| Identifier::new(name).unwrap());
    let column = FenceColumn::new(&"invoice".try_into().unwrap(), &key, &token);
    column.accept(&client(&url).await, &mark, &1_i64, Type::INT8, fence(8)).await.unwrap();
    assert_eq!(after_crash(&mut server, "SELECT fence FROM invoice").await, "8");

    let trigger = FenceTrigger::new("invoice".try_into().unwrap(), mark);
    trigger.install(&client(&url).await).await.unwrap();
    let guards = "SELECT count(*) FROM pg_trigger WHERE tgname = 'leasehold_guard'";
    assert_eq!(after_crash(&mut server, guards).await, "1");
    trigger.present(&client(&url).await, fence(9)).await.unwrap();
    assert_eq!(after_crash(&mut server, MARK).await, "9");
}

#[cfg(feature = "sqlx")]
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_calls_of_sqlx_outlive_a_crash() {
    use super::support::database;
    use sqlx::{Connection, PgConnection};

    let mut server = unflushed_server().await;
    let (url, mark) = (server.url(), invoices());
    database(&url).install().await.unwrap();
    assert_eq!(after_crash(&mut server, IS_INSTALLED).await, "t");

    let mut connection = PgConnection::connect(&url).await.unwrap();
    database(&url).accept(&mut connection, &mark, fence(7)).await.unwrap();
    assert_eq!(after_crash(&mut server, MARK).await, "7");
    database(&url).write(&mark, fence(8), async |_| Err::<(), _>("it fails")).await.unwrap_err();
    assert_eq!(after_crash(&mut server, MARK).await, "8");

    let _ = database(&url).exactly_once(&first_slot(), async |_| ok(())).await.unwrap();
    assert_eq!(after_crash(&mut server, SLOTS).await, "1");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_a_setting_that_does_not_flush_is_changed_and_only_for_the_transaction() {
    const SHOW: &str = "SHOW synchronous_commit";
    let server = server().await;
    let mut client = client(&with_marks(&server).url()).await;
    for (own, wanted) in [("off", "on"), ("local", "local"), ("remote_apply", "remote_apply")] {
        client.batch_execute(&format!("SET synchronous_commit = {own}")).await.unwrap();
        let seen =
            postgres::write(&mut client, &invoices(), fence(7), async |tx| tx.query_one(SHOW, &[]).await)
                .await;
        assert_eq!(seen.unwrap().get::<_, &str>(0), wanted);
        assert_eq!(client.query_one(SHOW, &[]).await.unwrap().get::<_, &str>(0), own);
    }
}
