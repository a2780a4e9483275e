//! The same database through sqlx.

mod contract;
mod once;
mod pooled;

use super::{
    fenced::{fence, invoices},
    once::{BLOCKED, INVOICES, first_slot, ready},
    support::{client, database, server, within},
};
use leasehold_fence::{
    FencedError,
    postgres::{self, FenceTrigger, grants_sql},
    sqlx::{Database, TransactionError, TransactionLock, sql_state},
};
use leasehold_testkit::{
    Proxy, Stepper,
    fenced::term,
    postgres::{PostgresServer, framing},
};
use sqlx::{Error, Executor, PgConnection, Row, postgres::PgPoolOptions};
use std::time::Duration;

async fn bill(tx: &mut PgConnection) -> Result<(), Error> {
    tx.execute("INSERT INTO invoice DEFAULT VALUES").await.map(drop)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_case_holds() {
    let server = server().await;
    leasehold_testkit::run_cases!(
        all_replicas_may_install_at_once_and_later_ones_need_no_rights_for_it(ready(&server)),
        both_clients_share_marks_and_guarded_tables(ready(&server)),
        a_write_says_whether_it_was_committed(ready(&server)),
        a_writer_may_idle_for_as_long_as_it_is_trusted_or_for_its_own_lower_limit(ready(&server)),
        a_write_that_is_dropped_at_any_await_leaves_no_transaction_in_the_pool(ready(&server)),
        a_lock_excludes_the_other_client_and_its_work_sees_what_that_committed(ready(&server)),
        a_lock_does_not_lower_the_isolation_level(ready(&server)),
        a_cancelled_wait_ends_at_the_server_and_frees_its_room_in_the_pool(ready(&server)),
        once::a_run_waits_for_that_of_the_other_client_and_does_what_that_did_not(ready(&server)),
        once::only_a_commit_leaves_a_mark_even_if_its_answer_is_lost_and_marks_expire(ready(&server)),
        once::all_works_behind_a_pooler_in_transaction_mode(ready(&server)),
    );
}

async fn all_replicas_may_install_at_once_and_later_ones_need_no_rights_for_it(server: &PostgresServer) {
    server.sql("DROP SCHEMA leasehold CASCADE");
    server.sql("CREATE ROLE app LOGIN; GRANT ALL ON invoice, invoice_id_seq TO app");
    let schema = "marks".try_into().unwrap();
    let app = database(&format!("postgres://app@{}/postgres", server.addr())).in_schema(&schema);
    assert!(matches!(app.exactly_once(&first_slot(), bill).await, Err(TransactionError::NoMarks(_))));
    assert_eq!(sql_state(&app.write(&invoices(), fence(1), bill).await.unwrap_err()), Some("3F000"));
    assert_eq!(sql_state(&app.install().await.unwrap_err()), Some("42501"));

    let owners = [(); 4].map(|()| database(&server.url()).in_schema(&schema));
    futures_util::future::try_join_all(owners.iter().map(Database::install)).await.unwrap();
    server.sql(&grants_sql(&schema, "app"));
    // Spawned, because handlers and jobs need futures that are `Send`.
    let service = tokio::spawn(async move {
        app.install().await.unwrap();
        app.write(&invoices(), fence(1), async |tx| bill(tx).await).await.unwrap();
        app.exclusive("key", async |tx| sqlx::query("SELECT $1").bind(1).execute(tx).await).await.unwrap();
        assert!(app.exactly_once(&first_slot(), async |tx| bill(tx).await).await.unwrap().is_new());
    });
    service.await.unwrap();
    assert_eq!(server.sql(INVOICES), "2");
}

async fn both_clients_share_marks_and_guarded_tables(server: &PostgresServer) {
    server.sql(&FenceTrigger::new("invoice".try_into().unwrap(), invoices()).to_string());
    let (db, other) = (database(&server.url()), client(&server.url()).await);
    db.write(&invoices(), fence(7), bill).await.unwrap();
    assert!(db.exclusive(1, bill).await.is_err(), "the fence does not stay in the session");
    assert!(matches!(postgres::accept(&other, &invoices(), fence(6)).await, Err(FencedError::Stale(_))));
    postgres::accept(&other, &invoices(), fence(8)).await.unwrap();
    assert!(matches!(db.write(&invoices(), fence(7), bill).await, Err(FencedError::Stale(_))));
    assert_eq!(server.sql(INVOICES), "1");
}

async fn a_write_says_whether_it_was_committed(server: &PostgresServer) {
    server.sql("CREATE TABLE late (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let (db, mark) = (database(&format!("{}?sslmode=disable", server.url_at(proxy.addr()))), invoices());
    for (overlooked, says) in [("SELECT 1 / 0", "ignored"), ("INSERT INTO late VALUES (1), (1)", "23505")] {
        let failed = db.write(&mark, fence(8), async |tx| {
            bill(tx).await?;
            Ok::<_, Error>(tx.execute(overlooked).await.is_ok())
        });
        let failed = failed.await.unwrap_err();
        assert!(matches!(failed, FencedError::Failed(_)) && failed.to_string().contains(says), "{failed}");
    }
    let lost = db.write(&mark, fence(8), async |tx| {
        proxy.lose_reply_to(1, "COMMIT\0");
        bill(tx).await
    });
    assert!(matches!(within(lost).await, Err(FencedError::Unknown(_))));
    server.until(INVOICES, "1").await;
}

async fn a_writer_may_idle_for_as_long_as_it_is_trusted_or_for_its_own_lower_limit(server: &PostgresServer) {
    let term = term(&invoices(), fence(7), Duration::from_secs(60));
    for (own, wanted) in [("0", "1min"), ("2min", "1min"), ("50s", "50s")] {
        let db = database(&format!("{}?options[idle_in_transaction_session_timeout]={own}", server.url()));
        let show =
            async |tx: &mut PgConnection| tx.fetch_one("SHOW idle_in_transaction_session_timeout").await;
        assert_eq!(db.write(&invoices(), term.grant(), show).await.unwrap().get::<&str, _>(0), wanted);
    }
}

async fn a_write_that_is_dropped_at_any_await_leaves_no_transaction_in_the_pool(server: &PostgresServer) {
    let pool = PgPoolOptions::new().max_connections(1).connect_lazy(&server.url()).unwrap();
    let (db, mark) = (Database::new(pool.clone()), invoices());
    Stepper::at_every_await(async |stepper| {
        let ended = stepper.run(db.write(&mark, fence(7), bill)).await.map(Result::unwrap);
        pool.execute("VACUUM invoice").await.expect("only a transaction refuses this");
        ended.is_some()
    })
    .await;
}

async fn a_lock_excludes_the_other_client_and_its_work_sees_what_that_committed(server: &PostgresServer) {
    let db = database(&server.url());
    let mut other = client(&server.url()).await;
    let held = other.transaction().await.unwrap();
    TransactionLock::shared("run").lock(&held).await.unwrap();
    held.batch_execute("INSERT INTO invoice DEFAULT VALUES").await.unwrap();
    db.locked(&TransactionLock::shared("run").try_once(), bill).await.unwrap();
    let exclusive = || TransactionLock::exclusive("run");
    for lock in [exclusive().try_once(), exclusive().within(Duration::from_millis(20))] {
        assert!(matches!(db.locked(&lock, bill).await, Err(TransactionError::Busy { .. })));
    }
    let end = async {
        server.until(BLOCKED, "1").await;
        held.commit().await.unwrap();
    };
    let (seen, ()) = tokio::join!(db.exclusive("run", async |tx| tx.fetch_one(INVOICES).await), end);
    assert_eq!(seen.unwrap().get::<i64, _>(0), 2);
    assert_eq!(server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"), "0");
}

async fn a_lock_does_not_lower_the_isolation_level(server: &PostgresServer) {
    let db = database(&format!("{}?options[default_transaction_isolation]=serializable", server.url()));
    for lock in [TransactionLock::exclusive("run"), TransactionLock::shared("run")] {
        let refused = db.locked(&lock, bill).await.unwrap_err();
        assert!(refused.to_string().contains(".read_committed()") && !refused.is_unknown(), "{refused}");
        db.locked(&lock.read_committed(), bill).await.unwrap();
    }
    assert_eq!(server.sql(INVOICES), "2");
}

async fn a_cancelled_wait_ends_at_the_server_and_frees_its_room_in_the_pool(server: &PostgresServer) {
    let (db, mut other) = (database(&server.url()), client(&server.url()).await);
    let held = other.transaction().await.unwrap();
    TransactionLock::exclusive("run").lock(&held).await.unwrap();
    let patient = TransactionLock::exclusive("run").within(Duration::from_secs(3_600));
    for _ in 0..3 {
        tokio::select! {
            _ = db.locked(&patient, bill) => panic!("it is locked"),
            () = server.until(BLOCKED, "1") => {}
        }
        within(db.exclusive("other", async |tx| tx.execute("SELECT 1").await)).await.unwrap();
        server.until(BLOCKED, "0").await;
    }
    held.commit().await.unwrap();
    db.exclusive("run", bill).await.unwrap();
    assert_eq!(server.sql(INVOICES), "1");
}
