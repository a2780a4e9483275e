//! Each adapter, on its real resource.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

#[cfg(feature = "file")]
mod file;
#[cfg(feature = "http")]
mod http;
#[cfg(all(feature = "idempotent", feature = "file"))]
mod idempotent;
#[cfg(feature = "object")]
mod object;
#[cfg(all(
    feature = "file",
    feature = "http",
    feature = "idempotent",
    feature = "object",
    feature = "postgres",
    feature = "redis",
    feature = "sqlite"
))]
mod paused;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "sqlite")]
mod sqlite;
