//! The store on a real server that speaks S3: how it reaches it, and what it does when it fails.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod access;
mod conformance;
mod front;
mod outages;

use leasehold_bucket::BucketStore;
use leasehold_testkit::s3::S3;
use std::net::SocketAddr;

/// A store on a server, by way of `addr`.
async fn open(server: &S3, addr: SocketAddr) -> BucketStore {
    let address = server.address().replace(&server.addr().to_string(), &addr.to_string());
    let store = BucketStore::open(&format!("{address}&poll=50ms&response_timeout=1s")).await;
    store.unwrap_or_else(|error| panic!("{error}"))
}
