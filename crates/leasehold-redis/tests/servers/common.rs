//! Shared by these tests.
//!
//! Every store has the longest time limits that an address allows, so a slow machine fails no request. A test that needs a limit to
//! pass moves tokio's clock, with [`skip`] or [`fast_forward`]. The servers' clocks are not affected, so no lease expires by that.

use futures_util::{FutureExt, future::join_all};
use leasehold_core::{Acquire, AcquireRequest, Fence, Granted, LeaseStore, Renew, Renewal, StoreError};
use leasehold_redis::RedisStore;
pub(crate) use leasehold_testkit::{
    conformance::{lease, replica, won},
    steps::{PATIENCE, TTL, eventually, keep, poll, refused, release, renew, request, round, win, within},
};
use leasehold_testkit::{
    faults::{Framing, Proxy},
    redis::{Redis, RedisServer},
};
use std::{fmt::Debug, pin::Pin, time::Duration};

/// Longer than the time limits of a store.
pub(crate) const PAST_LIMIT: Duration = Duration::from_secs(61);

pub(crate) async fn try_open(address: &str) -> Result<RedisStore, StoreError> {
    let separator = if address.contains('?') { '&' } else { '?' };
    RedisStore::open(&format!("{address}{separator}timeout=60s&response_timeout=60s")).await
}

pub(crate) async fn open(address: &str) -> RedisStore {
    try_open(address).await.unwrap_or_else(|error| panic!("{error}"))
}

/// A new server, and a store on it.
pub(crate) async fn fresh() -> (RedisServer, RedisStore) {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    (server, store)
}

/// A new server, and two stores on it.
pub(crate) async fn two_stores() -> (RedisServer, RedisStore, RedisStore) {
    let (server, store) = fresh().await;
    let other = open(&server.url()).await;
    (server, store, other)
}

pub(crate) async fn behind_a_proxy(framing: Framing) -> (RedisServer, Proxy, RedisStore) {
    let server = Redis::new().start().await.unwrap();
    let proxy = Proxy::framed(server.addr(), framing).await.unwrap();
    let store = open(&format!("redis://{}", proxy.addr())).await;
    (server, proxy, store)
}

/// Makes tests of `async fn(Flavour)`: one on the default server, and an extended one on the other versions.
macro_rules! on_each_version {
    ($($case:ident),+ $(,)?) => {
        mod default_version {
            $(#[tokio::test]
            async fn $case() {
                super::$case(super::Flavour::System).await;
            })+
        }

        mod extended {
            $(#[tokio::test]
            async fn $case() {
                for flavour in super::Flavour::ALL.into_iter().filter(|other| *other != super::Flavour::System) {
                    println!("on {flavour:?}");
                    super::$case(flavour).await;
                }
            })+
        }
    };
}
pub(crate) use on_each_version;

/// Moves tokio's clock forward. Every timeout that is shorter fires, also that of an enclosing [`eventually`].
///
/// It is one jump, and no socket is served during it. So first wait until each request whose outcome matters has its answer, or
/// cannot get one.
pub(crate) async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

/// Awaits something while no server answers: each timeout fires as soon as nothing else is left to do.
pub(crate) async fn fast_forward<F: Future>(future: F) -> F::Output {
    tokio::time::pause();
    let output = tokio::time::timeout(PAST_LIMIT * 10, future).await;
    tokio::time::resume();
    output.expect("a time limit ends it")
}

/// Polls a request until `is_sent` holds, and no further. So the test can act before the request sees its answer, or is repeated.
pub(crate) async fn drive_until(
    mut request: Pin<&mut impl Future<Output: Debug>>,
    mut is_sent: impl FnMut() -> bool,
) {
    eventually("the request is sent", async || {
        is_sent() || request.as_mut().now_or_never().is_some_and(|answer| panic!("too early: {answer:?}"))
    })
    .await;
}

/// Polls a request until a silent proxy has swallowed it.
pub(crate) async fn swallow(proxy: &Proxy, request: Pin<&mut impl Future<Output: Debug>>) {
    let before = proxy.swallowed();
    drive_until(request, || proxy.swallowed() > before).await;
}

/// Resets the open connections, and then ends all faults. What was held is not delivered.
pub(crate) async fn drop_held(proxy: &Proxy) {
    let broken = proxy.broken();
    proxy.reset();
    eventually("the connection is reset", async || proxy.broken() > broken).await;
    proxy.heal();
}

/// So many names that begin with `prefix`.
pub(crate) fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{prefix} {n}")).collect()
}

/// Asks for these leases together.
pub(crate) async fn acquire_all(store: &RedisStore, names: &[String]) -> Vec<Acquire> {
    join_all(names.iter().map(async |name| store.acquire(&request(name, "me")).await)).await
}

/// A request for a claim that only the end of its session ends: no test waits for its ttl.
pub(crate) fn with_session(name: &str) -> AcquireRequest {
    AcquireRequest { crash_witness: true, ttl: Duration::from_secs(3_600), ..request(name, "holder") }
}

/// Acquires these leases together, and returns their renewals.
pub(crate) async fn win_all(store: &RedisStore, names: &[String]) -> Vec<Renewal> {
    let granted = join_all(names.iter().map(|name| win(store, name))).await;
    granted.into_iter().map(|granted| Renewal { claim: granted.claim, ttl: TTL }).collect()
}

/// Renews a batch until every claim in it is renewed.
pub(crate) async fn keep_all(store: &RedisStore, renewals: &[Renewal]) {
    eventually("all are renewed", async || {
        store.renew(renewals).await.iter().all(|answer| matches!(answer, Renew::Renewed { .. }))
    })
    .await;
}

/// Repeats an attempt until the store answers, as a candidate does whose server fails.
pub(crate) async fn settle(store: &RedisStore, request: &AcquireRequest) -> Granted {
    poll("the attempt is settled", async || match store.acquire(request).await {
        Acquire::Unknown(_) | Acquire::Refused(_) => None,
        answer => Some(won(answer)),
    })
    .await
}

/// The id of a client that waits for replicas.
pub(crate) fn waiting_client(server: &RedisServer) -> Option<String> {
    let clients = server.cli(&["CLIENT", "LIST"]).text();
    let client = clients.lines().find(|client| client.contains(" flags=b "))?;
    Some(client.strip_prefix("id=")?.split(' ').next()?.to_owned())
}

/// Ends the wait for replicas now, as its timeout would.
pub(crate) fn end_wait(server: &RedisServer) {
    let id = waiting_client(server).expect("a client that waits");
    assert_eq!(server.cli(&["CLIENT", "UNBLOCK", &id]).number(), Some(1));
}

/// How often a server has run a command since its statistics were reset.
pub(crate) fn calls(server: &RedisServer, command: &str) -> u64 {
    statistic(server, &format!("cmdstat_{command}:calls=")).unwrap_or(0)
}

/// How many scripts a server has run, whether it had them already or not. Those of a probe for shards count too.
pub(crate) fn script_runs(server: &RedisServer) -> u64 {
    let refusals = statistic(server, "errorstat_NOSCRIPT:count=").unwrap_or(0);
    calls(server, "evalsha") + calls(server, "eval") - refusals
}

/// How many connections a server has accepted, including the one for this question.
pub(crate) fn connections_made(server: &RedisServer) -> u64 {
    statistic(server, "total_connections_received:").unwrap()
}

fn statistic(server: &RedisServer, name: &str) -> Option<u64> {
    let info = server.cli(&["INFO", "all"]).text();
    let value = info.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.split(',').next()?.parse().unwrap())
}

pub(crate) fn exists(server: &RedisServer, key: &str) -> bool {
    server.cli(&["EXISTS", key]).number() == Some(1)
}

/// A connection of the `redis` crate, without its default time limits.
pub(crate) async fn connect(server: &RedisServer) -> redis::aio::MultiplexedConnection {
    let patient = redis::AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let client = redis::Client::open(server.url()).unwrap();
    client.get_multiplexed_async_connection_with_config(&patient).await.unwrap()
}

/// Every key on a server, except the indexes and what the store records about itself.
pub(crate) fn keys(server: &RedisServer) -> Vec<String> {
    let keys = server.cli(&["KEYS", "*"]).text();
    let mut keys: Vec<String> = keys
        .lines()
        .filter(|key| {
            !["leases", "schedules", "layout", "server"]
                .iter()
                .any(|own| key.strip_prefix("leasehold:") == Some(own))
        })
        .map(str::to_owned)
        .collect();
    keys.sort();
    keys
}

/// The server's time in ms.
pub(crate) fn time(server: &RedisServer) -> u64 {
    let time: Vec<u64> = server.cli(&["TIME"]).text().lines().map(|part| part.parse().unwrap()).collect();
    time[0] * 1_000 + time[1] / 1_000
}

/// Fences follow the clock. Terms that lasted a fraction of a millisecond are ahead of it.
pub(crate) async fn clock_passes(server: &RedisServer, fence: Fence) {
    eventually("the clock has passed it", async || time(server) > fence.get()).await;
}

/// Sets when a lease ends by the server's clock, in ms from now, and tells nobody.
pub(crate) fn ends_in(server: &RedisServer, name: &str, left: i64) {
    let until = format!("{:013}", time(server).saturating_add_signed(left));
    server.cli(&["SETRANGE", &format!("leasehold:{{{name}}}:lease"), "17", &until]);
}
