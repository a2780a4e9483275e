//! A lock for one transaction.

use crate::support::{LOCKS, WAITING, client, server, within};
use leasehold_postgres_locks::{Key, LockError, TransactionLock, exclusive, shared};
use leasehold_testkit::postgres::{Postgres, PostgresServer};
use std::{convert::Infallible, time::Duration};
use tokio::sync::oneshot;
use tokio_postgres::Transaction;

#[tokio::test]
async fn every_case_holds() {
    let server = server().await;
    leasehold_testkit::run_cases!(
        what_is_read_and_written_under_the_lock_is_never_lost(server.reset()),
        a_higher_isolation_level_is_lowered_only_on_request(server.reset()),
        a_lock_that_is_held_is_not_waited_for_longer_than_was_asked(server.reset()),
        names_whose_short_hashes_collide_are_held_together_and_the_applications_own_locks_do_not_matter(
            server.reset()
        ),
        shared_holders_work_together_and_keep_an_exclusive_one_out(server.reset()),
        work_whose_statement_failed_is_never_said_to_be_committed(server.reset()),
        a_lock_in_a_transaction_of_the_users_own_refuses_a_snapshot_that_is_older(server.reset()),
        a_session_that_ends_during_the_work_leaves_no_lock_and_no_write(server.reset()),
        the_limit_for_a_vanished_host_lasts_for_the_transaction_and_yields_to_the_sessions(server.reset()),
    );
}

/// A standby has locks of its own, so a holder there would work beside one on the primary.
#[tokio::test]
async fn a_standby_is_refused_until_it_is_promoted() {
    let primary = server().await;
    let standby = Postgres::new().standby_of(&primary).start().await.unwrap();
    let mut client = client(&standby.url()).await;
    let work = async |tx: &Transaction<'_>| tx.batch_execute("SELECT 1").await;
    let exclusive_lock = TransactionLock::exclusive("run");
    for lock in [exclusive_lock.clone(), exclusive_lock.try_once(), TransactionLock::shared("run")] {
        let refused = lock.run(&mut client, work).await.unwrap_err();
        assert!(refused.to_string().contains("read-only standby") && !refused.is_unknown(), "{refused}");

        let tx = client.transaction().await.unwrap();
        let refused = lock.lock(&tx).await.unwrap_err();
        assert!(refused.to_string().contains("read-only standby"), "{refused}");
        assert_eq!(standby.sql(LOCKS), "0");
        tx.rollback().await.unwrap();
    }

    standby.promote();
    exclusive(&mut client, "run", work).await.unwrap();
    // The locks of a primary count, even in a session that may not write.
    client.batch_execute("SET default_transaction_read_only = on").await.unwrap();
    exclusive(&mut client, "run", work).await.unwrap();
}

async fn what_is_read_and_written_under_the_lock_is_never_lost(server: &PostgresServer) {
    count_together(server, &server.url()).await;
}

async fn a_higher_isolation_level_is_lowered_only_on_request(server: &PostgresServer) {
    let mut client = client(&server.url()).await;
    let show = async |tx: &Transaction<'_>| tx.query_one("SHOW transaction_isolation", &[]).await;
    for level in ["repeatable read", "serializable"] {
        client.batch_execute(&format!("SET default_transaction_isolation = '{level}'")).await.unwrap();
        for lock in [TransactionLock::exclusive("run"), TransactionLock::shared("run")] {
            let refused = lock.run(&mut client, show).await.unwrap_err();
            assert!(matches!(refused, LockError::Snapshot { .. }), "{refused}");
            assert!(refused.to_string().contains(".read_committed()"), "{refused}");
            let seen = lock.read_committed().run(&mut client, show).await.unwrap();
            assert_eq!(seen.get::<_, &str>(0), "read committed");
        }
    }
}

/// Workers read a number and write the next one, by way of `url`.
pub(crate) async fn count_together(server: &PostgresServer, url: &str) {
    server.sql("CREATE TABLE counter AS SELECT 0 AS n");
    // No statement is prepared, because a pooler would not keep it.
    let bump =
        "DO $$ DECLARE a int; BEGIN SELECT n INTO a FROM counter; UPDATE counter SET n = a + 1; END $$";
    let mut workers = Vec::new();
    for _ in 0..6 {
        let mut client = client(url).await;
        workers.push(tokio::spawn(async move {
            for _ in 0..20 {
                exclusive(&mut client, "counter", async |tx| tx.batch_execute(bump).await).await.unwrap();
            }
        }));
    }
    for worker in workers {
        within(worker).await.unwrap();
    }
    assert_eq!(server.sql("SELECT n FROM counter"), "120");
    assert_eq!(server.sql(LOCKS), "0");
}

/// Holds the lock until told to let go.
async fn holder(url: &str, key: Key) -> oneshot::Sender<()> {
    let mut client = client(url).await;
    let (begun, beginning) = oneshot::channel();
    let (end, ending) = oneshot::channel::<()>();
    tokio::spawn(async move {
        exclusive(&mut client, &key, async |_| {
            begun.send(()).expect("it is waited for");
            let _ = ending.await;
            Ok::<_, Infallible>(())
        })
        .await
        .expect("nobody else holds it");
    });
    within(beginning).await.expect("it begins");
    end
}

async fn a_lock_that_is_held_is_not_waited_for_longer_than_was_asked(server: &PostgresServer) {
    let end = holder(&server.url(), "run".into()).await;
    let mut client = client(&server.url()).await;
    client.batch_execute("SET lock_timeout = 1234").await.unwrap();
    let work = async |_: &Transaction<'_>| -> Result<(), Infallible> { panic!("it is locked") };

    let tried = TransactionLock::exclusive("run").try_once().run(&mut client, work).await.unwrap_err();
    assert!(matches!(&tried, LockError::Busy { waited, .. } if waited.is_zero()), "{tried}");
    let waited =
        TransactionLock::shared("run").within(Duration::from_millis(50)).run(&mut client, work).await;
    let waited = waited.unwrap_err().to_string();
    assert!(waited.starts_with("run (advisory key ") && waited.contains("not free within 50ms"), "{waited}");

    // One who waits gets it, and finds the session's own timeout in its work.
    let waiting = tokio::spawn(async move {
        TransactionLock::exclusive("run")
            .run(&mut client, async |tx| {
                let rows = tx.query("SHOW lock_timeout", &[]).await?;
                rows[0].try_get::<_, String>(0)
            })
            .await
    });
    server.until(WAITING, "1").await;
    end.send(()).unwrap();
    assert_eq!(within(waiting).await.unwrap().unwrap(), "1234ms");
}

async fn names_whose_short_hashes_collide_are_held_together_and_the_applications_own_locks_do_not_matter(
    server: &PostgresServer,
) {
    // B53: crc32("plumless") = crc32("buckeroo"); hashtext of the next two is equal on PostgreSQL 15.
    let mut application = client(&server.url()).await;
    let own = "SELECT pg_advisory_lock(1), pg_advisory_lock(0, 0), pg_advisory_lock(0, 1)";
    application.batch_execute(own).await.unwrap();
    let mut second = client(&server.url()).await;
    for (one, other) in [("plumless", "buckeroo"), ("lease-55891", "lease-149086"), ("x", "x/")] {
        let end = holder(&server.url(), one.into()).await;
        TransactionLock::exclusive(other)
            .try_once()
            .run(&mut second, async |_| Ok::<_, Infallible>(()))
            .await
            .unwrap();
        end.send(()).unwrap();
    }
    // Numbers are the application's own.
    for (key, free) in [(Key::from(1), false), (Key::from((0, 1)), false), (Key::from((1, 0)), true)] {
        let lock = TransactionLock::exclusive(&key).try_once();
        let tried = lock.run(&mut application, async |_| Ok::<_, Infallible>(())).await;
        assert!(tried.is_ok(), "a session does not keep itself out: {key}");
        let tried = lock.run(&mut second, async |_| Ok::<_, Infallible>(())).await;
        assert_eq!(tried.is_ok(), free, "{key}");
    }
}

async fn shared_holders_work_together_and_keep_an_exclusive_one_out(server: &PostgresServer) {
    let (mut one, mut two) = (client(&server.url()).await, client(&server.url()).await);
    shared(&mut one, "prices", async |_| {
        shared(&mut two, "prices", async |_| Ok::<_, Infallible>(())).await.unwrap();
        let alone = TransactionLock::exclusive("prices").try_once();
        let tried = alone.run(&mut two, async |_| Ok::<_, Infallible>(())).await;
        assert!(matches!(tried, Err(LockError::Busy { .. })));
        Ok::<_, Infallible>(())
    })
    .await
    .unwrap();
    assert_eq!(server.sql(LOCKS), "0");
}

async fn work_whose_statement_failed_is_never_said_to_be_committed(server: &PostgresServer) {
    server.sql("CREATE TABLE t (n int PRIMARY KEY); CREATE TABLE ref (n int REFERENCES t DEFERRABLE INITIALLY DEFERRED)");
    let mut client = client(&server.url()).await;

    let failed = exclusive(&mut client, "t", async |tx| {
        tx.execute("INSERT INTO t VALUES (1)", &[]).await?;
        tx.execute("INSERT INTO t VALUES (1)", &[]).await
    });
    assert!(matches!(failed.await, Err(LockError::Work(_))));
    // A plain COMMIT would answer ROLLBACK to this, and no driver would tell.
    let overlooked = exclusive(&mut client, "t", async |tx| {
        tx.execute("INSERT INTO t VALUES (1)", &[]).await?;
        let _ = tx.execute("INSERT INTO t VALUES (1)", &[]).await;
        Ok::<_, tokio_postgres::Error>(())
    });
    assert!(matches!(overlooked.await, Err(LockError::Aborted)));
    let ended =
        exclusive(&mut client, "t", async |tx| tx.batch_execute("INSERT INTO t VALUES (1); ROLLBACK").await);
    assert!(matches!(ended.await, Err(LockError::Ended)));
    let refused = exclusive(&mut client, "t", async |tx| tx.execute("INSERT INTO ref VALUES (7)", &[]).await);
    let refused = refused.await.unwrap_err();
    assert!(matches!(refused, LockError::NotCommitted(_)), "{refused}");
    assert!(refused.to_string().contains("foreign key"), "{refused}");

    assert_eq!(server.sql("SELECT (SELECT count(*) FROM t) + (SELECT count(*) FROM ref)"), "0");
    exclusive(&mut client, "t", async |tx| tx.execute("INSERT INTO t VALUES (1)", &[]).await).await.unwrap();
    assert_eq!(server.sql("SELECT count(*) FROM t"), "1");
    server.until("SELECT count(*) FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'", "0").await;
    assert_eq!(server.sql(LOCKS), "0");
}

async fn a_lock_in_a_transaction_of_the_users_own_refuses_a_snapshot_that_is_older(server: &PostgresServer) {
    let mut client = client(&server.url()).await;
    let tx = client.transaction().await.unwrap();
    TransactionLock::exclusive("a").lock(&tx).await.unwrap();
    assert_eq!(server.sql(LOCKS), "1");
    tx.commit().await.unwrap();

    let level = tokio_postgres::IsolationLevel::RepeatableRead;
    let tx = client.build_transaction().isolation_level(level).start().await.unwrap();
    let refused = TransactionLock::exclusive("a").lock(&tx).await.unwrap_err();
    assert!(refused.to_string().contains("repeatable read would not see"), "{refused}");
    assert_eq!(server.sql(LOCKS), "0");
}

async fn a_session_that_ends_during_the_work_leaves_no_lock_and_no_write(server: &PostgresServer) {
    server.sql("CREATE TABLE t (n int)");
    let mut client = client(&server.url()).await;
    let ended = exclusive(&mut client, "t", async |tx| {
        tx.execute("INSERT INTO t VALUES (1)", &[]).await.unwrap();
        server.terminate_clients();
        Ok::<_, Infallible>(())
    });
    let ended = ended.await.unwrap_err();
    assert!(matches!(ended, LockError::Unknown(_)), "{ended}");
    server.until(LOCKS, "0").await;
    assert_eq!(server.sql("SELECT count(*) FROM t"), "0");
}

async fn the_limit_for_a_vanished_host_lasts_for_the_transaction_and_yields_to_the_sessions(
    server: &PostgresServer,
) {
    const LIMITS: &str =
        "SELECT current_setting('tcp_keepalives_idle') || ' ' || current_setting('tcp_user_timeout')";
    let mut client = client(&server.url()).await;
    for (own, expected) in [("0", "10 30000"), ("90000", "10 90000")] {
        client
            .batch_execute(&format!("SET tcp_keepalives_idle = 600; SET tcp_user_timeout = {own}"))
            .await
            .unwrap();
        let inside = exclusive(&mut client, "job", async |tx| tx.query_one(LIMITS, &[]).await).await.unwrap();
        assert_eq!(inside.get::<_, &str>(0), expected);
        let after = client.query_one(LIMITS, &[]).await.unwrap();
        assert_eq!(after.get::<_, &str>(0), format!("600 {own}"));
    }
}
