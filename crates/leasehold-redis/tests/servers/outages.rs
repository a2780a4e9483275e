//! What every store must outlive (B20, B33). Lost answers are in `wire`.

use crate::common::{open, poll};
use leasehold_core::{AcquireRequest, LeaseStore, Renew, Renewal, Scope, internal::link::as_renewal};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    holders::{fill_blocking_pool, full_blocking_pool, silent_read_of_a_renewal, slow_answers},
    outages::{retry, retry_acquire},
    redis::{Redis, RedisServer},
    steps::{request, within},
};
use std::{net::SocketAddr, time::Duration};

leasehold_testkit::outages!(plain, impatient);
leasehold_testkit::restarts!(durable, patient);

async fn plain() -> RedisServer {
    Redis::new().start().await.unwrap()
}

async fn durable() -> RedisServer {
    Redis::new().appendonly("always").start().await.unwrap()
}

async fn patient(_: &RedisServer, addr: SocketAddr) -> RedisStore {
    open(&format!("redis://{addr}")).await
}

/// Its limit must pass in real time. The cases repeat a sound request that misses it.
async fn impatient(_: &RedisServer, addr: SocketAddr) -> RedisStore {
    let url = format!("redis://{addr}?response_timeout=1s&timeout=1s");
    poll("it opens", async || RedisStore::open(&url).await.ok()).await
}

async fn with_slow_answers(is_shared: bool) {
    let server = Redis::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = format!("redis://{}", proxy.addr());
    let store = retry(async || RedisStore::open(&address).await).await;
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
    let server = Redis::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = format!("redis://localhost:{}", proxy.addr().port());
    full_blocking_pool(&proxy, &open(&address).await).await;
}

/// The first batch also needs the probe for shards, and the second finds the connection doubted.
#[tokio::test]
async fn a_batch_of_renewals_awaits_answers_that_are_too_late_for_other_requests() {
    let server = plain().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = retry(async || RedisStore::open(&format!("redis://{}", proxy.addr())).await).await;
    let mut renewals = Vec::new();
    for name in ["a", "b", "c"] {
        let ttl = Duration::from_secs(12);
        let claim = retry_acquire(&store, &AcquireRequest { ttl, ..request(name, "me") }).await;
        leasehold_testkit::steps::keep(&store, &claim).await;
        renewals.push(Renewal { claim, ttl });
    }
    proxy.latency(Direction::Down, Duration::from_millis(2_500));
    for _ in 0..2 {
        let answers = as_renewal(store.renew(&renewals)).await;
        assert!(answers.iter().all(|answer| matches!(answer, Renew::Renewed { .. })), "{answers:?}");
        store.inspect(&renewals[0].claim.name).await.ok();
    }
}

#[tokio::test]
async fn a_store_subscribes_by_tls_although_the_blocking_pool_is_full() {
    let server = Redis::new().tls().start().await.unwrap();
    let store = open(&server.url()).await;
    let _guard = fill_blocking_pool();
    let _watch = within(store.watch(Scope::All)).await.unwrap();
}

#[tokio::test]
async fn a_renewal_that_begins_with_a_read_doubts_a_silent_connection() {
    let server = plain().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = retry(async || RedisStore::open(&format!("redis://{}", proxy.addr())).await).await;
    silent_read_of_a_renewal(&proxy, &store, &open(&server.url()).await).await;
}
