//! The names of version 0.0.1, on a server.
#![allow(deprecated, reason = "they are what is tested")]

use crate::common::connect;
use leasehold_core::Fence;
use leasehold_redis::{Config, Fenced, FencedError};
use leasehold_testkit::redis::Redis;
use redis::AsyncTypedCommands;
use std::time::Duration;

#[tokio::test]
async fn the_mark_stays_at_the_key_that_the_user_named() {
    let server = Redis::new().start().await.unwrap();
    let mut connection = connect(&server).await;
    for key in ["{prices}:fence", "not a\nname"] {
        connection.set(key, 7).await.unwrap();
        let prices = Fenced::new(connection.clone(), key);
        let late = prices.set(Fence::new(6).unwrap(), "{prices}:all", "late").await;
        assert!(matches!(late, Err(FencedError::Stale(stale)) if stale.highest.get() == 7), "{late:?}");
        prices.set(Fence::new(8).unwrap(), "{prices}:all", key).await.unwrap();
        assert_eq!(connection.get(key).await.unwrap().unwrap(), "8");
        assert_eq!(connection.get("{prices}:all").await.unwrap().unwrap(), key);
    }
}

#[test]
fn setters_do_what_the_parameters_do() {
    let plain = || Config::parse("redis://localhost").unwrap();
    let set = plain().with_prefix("app:").unwrap().with_wait(2, Duration::from_millis(300)).unwrap();
    let parsed = Config::parse("redis://localhost?prefix=app:&wait=2&wait_timeout=300ms").unwrap();
    assert_eq!(format!("{set:?}"), format!("{parsed:?}"));
    assert!(plain().with_prefix("a{b").is_err() && plain().with_witness_poll(Duration::ZERO).is_err());
}
