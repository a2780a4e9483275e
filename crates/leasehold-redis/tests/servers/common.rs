//! Shared by these tests.

use leasehold_core::Fence;
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::RedisServer;
pub(crate) use leasehold_testkit::{
    conformance::{lease, replica, won},
    steps::{PATIENCE, TTL, eventually, refused, release, renew, request, round, win},
};

pub(crate) async fn open(address: &str) -> RedisStore {
    RedisStore::open(address).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Every key on a server, except the indexes and the layout version.
pub(crate) fn keys(server: &RedisServer) -> Vec<String> {
    let keys = server.cli(&["KEYS", "*"]).text();
    let mut keys: Vec<String> = keys
        .lines()
        .filter(|key| !["leasehold:leases", "leasehold:schedules", "leasehold:layout"].contains(key))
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
