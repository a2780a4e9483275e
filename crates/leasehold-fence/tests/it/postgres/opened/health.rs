//! A probe fails for each fault that keeps a replica from writing, names it, and passes once it is mended.

use super::{
    clients::Db,
    stage::{RECORDS, Stage, acquire, url},
};
use crate::postgres::support::{Adapter, server, within};
use futures_util::future::{join_all, try_join_all};
use leasehold_fence::postgres::{Identifier, grants_sql};
use leasehold_testkit::{
    postgres::{PgBouncer, PoolMode, PostgresServer},
    steps::{TTL, eventually},
};
use std::net::SocketAddr;

on_each_client!(
    a_probe_shows_each_refusal_and_its_end,
    a_missing_feature_is_not_taken_for_a_standby,
    sessions_that_stay_read_only_are_replaced,
    probes_fill_an_empty_pool_once,
    a_busy_pool_of_a_role_that_is_limited_to_it_is_healthy,
    extended_workers_that_wait_for_a_second_connection_fail,
);

const END_SESSIONS: &str =
    "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'app'";
const READ_ONLY: &str = "ALTER ROLE app SET default_transaction_read_only = on";
const WRITABLE: &str = "ALTER ROLE app RESET ALL";

async fn a_probe_shows_each_refusal_and_its_end(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, server.addr(), adapter).await;
    let grants = grants_sql(&Identifier::new("leasehold").unwrap(), "app");
    let faults = [
        ("ALTER ROLE app NOLOGIN", "ALTER ROLE app LOGIN", "not permitted to log in"),
        ("ALTER ROLE app CONNECTION LIMIT 0", "ALTER ROLE app CONNECTION LIMIT -1", "too many connections"),
        (READ_ONLY, WRITABLE, "read-only"),
        ("REVOKE ALL ON SCHEMA leasehold FROM app", &grants, "permission denied for schema"),
        (
            "REVOKE ALL ON ALL FUNCTIONS IN SCHEMA leasehold FROM app",
            &grants,
            "permission denied for function",
        ),
        (
            "ALTER TABLE leasehold.mark RENAME TO gone",
            "ALTER TABLE leasehold.gone RENAME TO mark",
            "does not exist",
        ),
    ];
    let db = stage.pool(2);
    let (_guard, ledger) = stage.open(&db).await;
    for (fault, mend, cause) in faults {
        server.sql(fault);
        server.sql(END_SESSIONS);
        eventually(cause, async || {
            let error = db.probe().await.expect_err(fault);
            assert!(error.is_unknown(), "{fault}: {error}");
            error.to_string().contains(cause)
        })
        .await;
        server.sql(mend);
        eventually("a probe that passes", async || db.probe().await.is_ok()).await;
        within(ledger.append(0)).await.unwrap();
    }
    assert_eq!(server.sql(RECORDS), "1 2 3 4 5 6");
}

/// A standby refuses a serializable transaction with the same SQLSTATE.
async fn a_missing_feature_is_not_taken_for_a_standby(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, server.addr(), adapter).await;
    server.sql(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE feature_not_supported; END';
         CREATE TRIGGER refuse BEFORE INSERT ON leasehold.mark EXECUTE FUNCTION refuse()",
    );
    let guard = acquire(&stage.node).await;
    let Err(error) = within(stage.pool(1).open(guard.term())).await else { panic!("it was opened") };
    let message = error.to_string();
    assert!(message.contains("feature_not_supported") && !message.contains("standby"), "{message}");
}

async fn sessions_that_stay_read_only_are_replaced(adapter: Adapter) {
    let server = server().await;
    replace_read_only_sessions(&server, server.addr(), adapter).await;
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(&server).await.unwrap();
    replace_read_only_sessions(&server, pooler.addr(), adapter).await;
}

async fn replace_read_only_sessions(server: &PostgresServer, addr: SocketAddr, adapter: Adapter) {
    let stage = Stage::new(server, addr, adapter).await;
    let (_guard, ledger) = stage.open(&stage.pool(3)).await;
    // A session keeps this setting, as it keeps the default of its database from the time of its login.
    for read_only_count in 1..=3 {
        let sessions = try_join_all((0..3).map(|_| ledger.begin())).await.unwrap();
        for (index, mut tx) in sessions.into_iter().enumerate() {
            if index < read_only_count {
                tx.sql("SET default_transaction_read_only = on").await.unwrap();
            }
            tx.commit().await.unwrap();
        }
        within(ledger.append(0)).await.unwrap();
    }
    assert_eq!(server.sql(RECORDS), "1 2 3");
}

async fn probes_fill_an_empty_pool_once(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, server.addr(), adapter).await;
    let db = stage.pool(1);
    for _ in 0..20 {
        db.probe().await.unwrap();
    }
    // On a busy machine, the first connection can be so late that the probe checks the server beside it.
    assert!(stage.proxy.connections() <= 3, "{}", stage.proxy.connections());
}

async fn a_busy_pool_of_a_role_that_is_limited_to_it_is_healthy(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, server.addr(), adapter).await;
    server.sql("ALTER ROLE app CONNECTION LIMIT 1");
    let db = stage.pool(1);
    let (_guard, ledger) = stage.open(&db).await;
    let _busy = ledger.begin().await.unwrap();
    within(db.probe()).await.unwrap();
}

/// Both connections are in transactions that wait for further ones.
async fn extended_workers_that_wait_for_a_second_connection_fail(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, server.addr(), adapter).await;
    let db = Db::new(adapter, &url(server.addr()), 2);
    let (results_tx, mut results) = tokio::sync::mpsc::unbounded_channel();
    let lead = stage.node.election("nested").ttl(TTL).lead(move |term| {
        let (db, results_tx) = (db.clone(), results_tx.clone());
        async move {
            let ledger = db.open(&term).await.unwrap();
            let _outer = (ledger.begin().await.unwrap(), ledger.begin().await.unwrap());
            results_tx.send(join_all((0..6).map(|_| ledger.begin())).await).unwrap();
            term.quiescing().await;
        }
    });
    let _election = lead.await.unwrap();
    for result in results.recv().await.unwrap() {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("the pool of resource invoices"), "{error}");
    }
}

/// The pool is as large as the role's limit, and always has callers that wait with plain queries.
#[cfg(feature = "sqlx")]
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_limited_pool_that_is_busy_with_plain_queries_passes_the_probe() {
    let server = server().await;
    crate::postgres::support::with_roles(&server).sql("ALTER ROLE app CONNECTION LIMIT 1");
    let pool =
        sqlx::postgres::PgPoolOptions::new().max_connections(1).connect(&url(server.addr())).await.unwrap();
    for _ in 0..6 {
        let pool = pool.clone();
        tokio::spawn(
            async move { while sqlx::query("SELECT pg_sleep(0.25)").execute(&pool).await.is_ok() {} },
        );
    }
    server.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1").await;
    let db = Db::Sqlx(pool);
    eventually("a probe that passes", async || db.probe().await.is_ok()).await;
}

/// An election goes on probing the pool that its worker has made for one term.
#[cfg(feature = "sqlx")]
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_pool_that_was_closed_is_no_outage() {
    let server = server().await;
    let pool =
        sqlx::PgPool::connect(&url(crate::postgres::support::with_roles(&server).addr())).await.unwrap();
    pool.close().await;
    Db::Sqlx(pool).probe().await.unwrap();
}
