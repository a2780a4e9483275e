//! A server that may evict a mark is refused.

use super::{connect, fenced};
use crate::{fence, holder::Holder};
use leasehold_core::FencedError;
use leasehold_fence::redis::Database;
use leasehold_testkit::{
    redis::{Flavour, Redis},
    steps::within,
};

const REMEDY: &str = "CONFIG SET maxmemory-policy noeviction";

#[tokio::test]
#[ignore = "needs Redis"]
async fn an_evicted_mark_admits_no_stale_write() {
    check_eviction(Flavour::System).await;
}

#[tokio::test]
#[ignore = "needs other versions of Redis, and Valkey"]
async fn extended_eviction_is_refused_on_other_versions() {
    for flavour in Flavour::ALL.into_iter().filter(|flavour| *flavour != Flavour::System) {
        check_eviction(flavour).await;
    }
}

/// Upstash calls its policy `optimistic-volatile`.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_policy_with_a_foreign_name_is_refused() {
    let server = Redis::new().renaming("allkeys-random", "other-volatile").config("maxmemory", "100mb");
    let server = server.config("maxmemory-policy", "other-volatile").start().await.unwrap();
    let error = fenced(&server).await.set(fence(1), "{d}:s", "new").await.unwrap_err().to_string();
    assert!(error.contains("other-volatile") && error.contains(REMEDY), "{error}");
}

async fn check_eviction(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).config("maxmemory-policy", "allkeys-lru");
    let server = server.start().await.unwrap();
    let data = fenced(&server).await;
    // Without a limit, nothing is evicted.
    data.set(fence(2), "{d}:s", "new").await.unwrap();

    server.cli(&["CONFIG", "SET", "maxmemory", "100mb"]);
    let is_refusal =
        |error: &FencedError| matches!(error, FencedError::Failed(_)) && error.to_string().contains(REMEDY);
    assert!(data.set(fence(3), "{d}:s", "next").await.is_err_and(|error| is_refusal(&error)));
    server.cli(&["DEL", "{d}:fence:l"]);
    assert!(data.set(fence(1), "{d}:s", "old").await.is_err_and(|error| is_refusal(&error)));
    assert_eq!(server.cli(&["GET", "{d}:s"]).text(), "new");
    let holder = Holder::with_token(4).await;
    let opening = holder.term().open("d", Database::new(connect(&server.url()).await));
    let error = within(opening).await.unwrap_err();
    assert!(error.to_string().contains(REMEDY), "{error}");

    server.cli(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    data.set(fence(5), "{d}:s", "volatile").await.unwrap();
    assert_eq!(server.cli(&["PTTL", "{d}:fence:l"]).number(), Some(-1));
    server.cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    server.cli(&["ACL", "SETUSER", "default", "-info"]);
    data.set(fence(6), "{d}:s", "hidden").await.unwrap();
}
