//! What every store must outlive.

use crate::common::{keep, lease, open, open_write_connection, retry, round, server, win};
use leasehold_core::{Acquire, Claim, LeaseStore};
use leasehold_postgres::PostgresStore;
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    holders::{full_blocking_pool, silent_read_of_a_renewal, slow_answers},
    postgres::{Postgres, PostgresServer},
    steps::request,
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

async fn with_slow_answers(is_shared: bool) {
    let server = fresh().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = server.url_at(proxy.addr());
    let store = retry(async || PostgresStore::open(&address).await).await;
    slow_answers(&proxy, &store, is_shared).await;
}

#[tokio::test]
async fn extended_slow_answers_cost_no_lease_before_its_real_deadline() {
    with_slow_answers(false).await;
}

#[tokio::test]
async fn extended_slow_answers_cost_no_shared_lease_before_its_real_deadline() {
    with_slow_answers(true).await;
}

#[tokio::test]
async fn a_store_connects_again_although_the_blocking_pool_is_full() {
    let server = fresh().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = server.url_at(proxy.addr()).replace("127.0.0.1", "localhost");
    full_blocking_pool(&proxy, &open(&address).await).await;
}

/// A store with one connection for renewals and one for changes, and a claim that it holds.
async fn with_two_connections(server: &PostgresServer, proxy: &Proxy) -> (PostgresStore, Claim) {
    let store = by_way_of(server, proxy.addr()).await;
    let claim = win(&store, "held").await.claim;
    keep(&store, &claim).await;
    open_write_connection(server, &store).await;
    (store, claim)
}

#[tokio::test]
async fn after_one_silent_connection_no_request_waits_for_another() {
    let server = fresh().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let (store, _) = with_two_connections(&server, &proxy).await;
    proxy.forget();
    store.inspect(&lease("held")).await.unwrap_err();
    round(&store, "after").await;
}

#[tokio::test]
async fn renewals_keep_their_connection_if_another_is_silent_and_logins_fail() {
    let server = fresh().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let (store, claim) = with_two_connections(&server, &proxy).await;
    // The connection of the renewals is idle meanwhile, and so loses nothing.
    proxy.hold(Direction::Up);
    assert!(matches!(store.acquire(&request("unanswered", "me")).await, Acquire::Unknown(_)));
    proxy.heal();
    proxy.refuse();
    keep(&store, &claim).await;
}

#[tokio::test]
async fn a_renewal_that_begins_with_a_read_doubts_a_silent_connection() {
    let server = fresh().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = retry(async || PostgresStore::open(&server.url_at(proxy.addr())).await).await;
    silent_read_of_a_renewal(&proxy, &store, &open(&server.url()).await).await;
}
