//! What every store must outlive.

use crate::common::{eventually, keep, lease, open, retry, round, server, win};
use leasehold_core::LeaseStore;
use leasehold_postgres::PostgresStore;
use leasehold_testkit::{
    Proxy,
    holders::{full_blocking_pool, slow_answers},
    postgres::{Postgres, PostgresServer},
};
use std::net::SocketAddr;

leasehold_testkit::outages!(fresh, by_way_of, ["feed"; 3]);
leasehold_testkit::restarts!(fresh, by_way_of);

async fn fresh() -> PostgresServer {
    server(Postgres::new()).await
}

async fn by_way_of(server: &PostgresServer, addr: SocketAddr) -> PostgresStore {
    let address = server.url_at(addr) + "?response_timeout=5s&connect_timeout=5";
    retry(async || PostgresStore::open(&address).await).await
}

#[tokio::test]
async fn extended_slow_answers_cost_no_lease_before_its_real_deadline() {
    let server = fresh().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = server.url_at(proxy.addr());
    let store = retry(async || PostgresStore::open(&address).await).await;
    slow_answers(&proxy, &store, false).await;
}

#[tokio::test]
async fn a_store_connects_again_although_the_blocking_pool_is_full() {
    let server = fresh().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = server.url_at(proxy.addr()).replace("127.0.0.1", "localhost");
    full_blocking_pool(&proxy, &open(&address).await).await;
}

#[tokio::test]
async fn after_one_silent_connection_no_request_waits_for_another() {
    let server = fresh().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = by_way_of(&server, proxy.addr()).await;
    keep(&store, &win(&store, "held").await.claim).await;
    let mut session = server.session();
    eventually("changes have their own connection", async || {
        round(&store, "before").await;
        session.sql("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leasehold'").await != "1"
    })
    .await;
    session.close().await;
    proxy.forget();
    store.inspect(&lease("held")).await.unwrap_err();
    round(&store, "after").await;
}
