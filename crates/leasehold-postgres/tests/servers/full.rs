//! A server that takes no new connection, while the open ones work.

use crate::common::{
    eventually, keep, lease, open, open_impatient, open_write_connection, release, retry, round, server, set,
    until, win, with, within,
};
use futures_util::future::join_all;
use leasehold_core::{LeaseStore, Messages, Scope};
use leasehold_postgres::{PostgresStore, Schema, grants_sql};
use leasehold_testkit::{
    Proxy,
    conformance::replica,
    faults::Direction,
    postgres::{Postgres, PostgresServer},
    steps::message,
};

const REFUSE_LOGINS: &str = "ALTER ROLE app CONNECTION LIMIT 0";
const ALLOW_LOGINS: &str = "ALTER ROLE app CONNECTION LIMIT -1";

/// Starts a server, and opens a store whose role can be limited.
async fn start() -> (PostgresServer, PostgresStore) {
    let server = server(Postgres::new()).await;
    server.sql(&format!("CREATE ROLE app LOGIN; {}", grants_sql(&Schema::default(), "app").unwrap()));
    let store = open(&format!("postgres://app@{}/postgres", server.addr())).await;
    (server, store)
}

#[tokio::test]
async fn every_kind_of_write_succeeds_on_the_one_open_connection() {
    let (server, store) = start().await;
    let claim = win(&store, "leader").await.claim;
    keep(&store, &claim).await;
    server.sql(REFUSE_LOGINS);

    round(&store, "alone").await;
    join_all((0..20).map(async |caller| {
        for turn in 0..10 {
            round(&store, &format!("job {caller} {turn}")).await;
        }
    }))
    .await;
    store.send(&replica("other"), &message("test")).await.unwrap();
    release(&store, &claim).await;
}

#[tokio::test]
async fn the_pool_grows_when_logins_work_again() {
    let (server, store) = start().await;
    server.sql(REFUSE_LOGINS);
    round(&store, "refused").await;
    server.sql(ALLOW_LOGINS);
    open_write_connection(&server, &store).await;
}

#[tokio::test]
async fn renewals_move_to_another_connection_if_their_own_cannot_be_replaced() {
    let (server, store) = start().await;
    let claim = win(&store, "leader").await.claim;
    open_write_connection(&server, &store).await;
    server.sql(REFUSE_LOGINS);
    let terminate =
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE query LIKE 'WITH free%'";
    assert_eq!(server.sql(terminate), "t");
    keep(&store, &claim).await;
}

#[tokio::test]
async fn a_connection_that_was_late_once_is_kept_if_it_cannot_be_replaced() {
    let server = server(Postgres::new()).await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open_impatient(&server.url_at(proxy.addr())).await;
    retry(async || store.inspect(&lease("job")).await).await;
    proxy.hold(Direction::Down);
    store.inspect(&lease("job")).await.unwrap_err();
    proxy.heal();
    proxy.refuse();
    retry(async || store.inspect(&lease("job")).await).await;
}

#[tokio::test]
async fn a_late_connection_that_answers_again_does_not_wait_for_a_login() {
    let server = server(Postgres::new()).await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open_impatient(&with(&server.url_at(proxy.addr()), "connect_timeout=600")).await;
    retry(async || store.inspect(&lease("job")).await).await;
    set(&server, "pre_auth_delay = 60");
    proxy.hold(Direction::Down);
    store.inspect(&lease("job")).await.unwrap_err();
    proxy.heal();
    within(retry(async || store.inspect(&lease("job")).await)).await;
}

#[tokio::test]
async fn a_watch_polls_until_it_gets_a_connection_of_its_own() {
    let (server, store) = start().await;
    let other = open(&server.url()).await;
    server.sql(REFUSE_LOGINS);
    let mut watch = store.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let claim = win(&other, "job").await.claim;
    until(&mut watch, |record| record.claim() == Some(&claim)).await;

    server.sql(ALLOW_LOGINS);
    let mut session = server.session();
    // A listener holds the locks of its channels.
    let locks = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ShareLock'";
    eventually("it listens", async || session.sql(locks).await != "0").await;
    session.close().await;
    release(&other, &claim).await;
    until(&mut watch, |record| record.claim().is_none()).await;
}
