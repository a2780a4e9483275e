//! Behind a pooler (G5).

use crate::support::{LOCKS, client, server, take, wanted, within};
use leasehold_postgres_locks::{NotLocked, TransactionLock, WantedLock, exclusive, pooler};
use leasehold_testkit::{
    Proxy,
    postgres::{PgBouncer, PoolMode, PostgresServer, framing},
};
use std::convert::Infallible;
use tokio_postgres::{Config, NoTls};

#[tokio::test]
async fn every_case_holds() {
    let server = server().await;
    leasehold_testkit::run_cases!(
        a_session_lock_refuses_a_pooler_in_transaction_mode_and_leaves_no_lock_there(server.reset()),
        a_session_lock_works_behind_a_pooler_in_session_mode_and_is_gone_with_its_client(server.reset()),
        an_exclusive_transaction_works_behind_a_pooler_in_transaction_mode(server.reset()),
        a_connection_that_ends_is_no_sign_of_a_pooler(server.reset()),
    );
}

async fn a_connection_that_ends_is_no_sign_of_a_pooler(server: &PostgresServer) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    proxy.cut_after(1, "pg_locks");
    let lost = take(wanted("run"), server.url_at(proxy.addr())).await.unwrap_err();
    assert!(matches!(lost, NotLocked::Lost(_) | NotLocked::Postgres { .. }), "{lost}");
}

async fn a_session_lock_refuses_a_pooler_in_transaction_mode_and_leaves_no_lock_there(
    server: &PostgresServer,
) {
    // B44: with sessions to spare, and with a single one.
    for mode in [PoolMode::Transaction, PoolMode::Statement] {
        for size in ["4", "1"] {
            let pooler = PgBouncer::new(mode).config("default_pool_size", size);
            let pooler = pooler.in_front_of(server).await.unwrap();
            let config: Config = pooler.url().parse().unwrap();
            // A pool that was in use has sessions to choose from.
            let mut others = Vec::new();
            for _ in 0..4 {
                let client = client(&pooler.url()).await;
                others.push(tokio::spawn(async move { client.batch_execute("SELECT pg_sleep(0.05)").await }));
            }
            for other in others {
                within(other).await.unwrap().unwrap();
            }
            let refused = within(WantedLock::new("run").take(&config, NoTls)).await.unwrap_err();
            assert!(matches!(refused, NotLocked::Pooled { .. }), "{mode}, {size}: {refused}");
            assert!(refused.to_string().contains("pooler in transaction"), "{refused}");
            assert_eq!(server.sql(LOCKS), "0");
        }
    }
}

async fn a_session_lock_works_behind_a_pooler_in_session_mode_and_is_gone_with_its_client(
    server: &PostgresServer,
) {
    let pooler = PgBouncer::new(PoolMode::Session).in_front_of(server).await.unwrap();
    let lock = take(wanted("run"), pooler.url()).await.unwrap();
    assert_eq!(server.sql(LOCKS), "1");
    drop(lock);
    server.until(LOCKS, "0").await;
}

async fn an_exclusive_transaction_works_behind_a_pooler_in_transaction_mode(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "3");
    let pooler = pooler.in_front_of(server).await.unwrap();
    crate::exclusive::count_together(server, &pooler.url()).await;

    let mut client = client(&pooler.url()).await;
    let busy = exclusive(&mut client, "a", async |_| {
        let mut other = crate::support::client(&pooler.url()).await;
        let tried = TransactionLock::exclusive("a").try_once();
        Ok::<_, Infallible>(tried.run(&mut other, async |_| Ok::<_, Infallible>(())).await.is_err())
    });
    assert!(busy.await.unwrap());
}

#[tokio::test]
async fn real_deadline_one_late_answer_is_no_sign_of_a_pooler() {
    let server = server().await;
    let (ours, other) = (client(&server.url()).await, client(&server.url()).await);
    let first = pooler::backend(&ours).await.unwrap();
    let (slept, is_one) = tokio::join!(
        other.batch_execute("SELECT pg_sleep(6)"),
        pooler::is_one_session(&ours, first, &other, std::time::Duration::from_secs(5)),
    );
    slept.unwrap();
    assert!(is_one.unwrap());
}
