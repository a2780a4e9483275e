//! What every store must outlive (B20, B33).

use crate::common::open;
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::{Redis, RedisServer};
use std::net::SocketAddr;

leasehold_testkit::outages!(server, by_way_of, ["{feed}:lease"; 3]);
leasehold_testkit::restarts!(server, by_way_of);

async fn server() -> RedisServer {
    Redis::new().appendonly("always").start().await.unwrap()
}

async fn by_way_of(_: &RedisServer, addr: SocketAddr) -> RedisStore {
    open(&format!("redis://{addr}?response_timeout=1s&timeout=1s")).await
}
