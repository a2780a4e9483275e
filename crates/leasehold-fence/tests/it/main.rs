//! Each adapter, on its real resource.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

/// The cases of the contract in which a writer has trouble, for resources that have one mark only.
#[cfg(any(feature = "http", feature = "postgres"))]
macro_rules! under_trouble {
    ($(#[$attribute:meta])* $build:path $(, on $start:path)?) => {
        leasehold_testkit::fenced_resource! { @cases [$(on $start;)? $(#[$attribute])*] $build;
            a_term_of_another_lease_writes_nothing
            a_writer_that_is_dropped_at_any_await_overwrites_no_successor
            a_writer_that_stalls_halfway_overwrites_no_successor
            a_writer_that_is_dropped_halfway_overwrites_no_successor
            a_writer_that_loses_its_guard_halfway_overwrites_no_successor
            a_successor_reads_what_was_accepted_before_it
        }
    };
}

#[cfg(all(feature = "postgres", feature = "sqlite"))]
mod events;
#[cfg(all(feature = "postgres", feature = "sqlite"))]
mod feeds;
#[cfg(feature = "file")]
mod file;
#[cfg(all(feature = "file", feature = "idempotent", feature = "object"))]
mod formats;
#[cfg(any(feature = "redis", feature = "sqlite"))]
mod holder;
#[cfg(feature = "http")]
mod http;
#[cfg(all(feature = "file", feature = "idempotent", feature = "object"))]
mod idempotent;
#[cfg(feature = "object")]
mod object;
#[cfg(all(feature = "redis", feature = "sqlite", feature = "sqlx"))]
mod offsets_of_a_release;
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
#[cfg(all(
    feature = "file",
    feature = "http",
    feature = "idempotent",
    feature = "object",
    feature = "redis",
    feature = "sqlite"
))]
mod refusals;
#[cfg(all(feature = "postgres", feature = "redis", feature = "sqlite"))]
mod retire;
#[cfg(all(feature = "postgres", feature = "redis", feature = "sqlite"))]
mod retired_by_a_release;
#[cfg(feature = "sqlite")]
mod sqlite;
#[cfg(all(feature = "sqlite", feature = "sqlx"))]
mod topics_of_a_release;
#[cfg(any(feature = "postgres", feature = "redis", feature = "sqlite"))]
mod transfers;

#[allow(dead_code, reason = "each test belongs to a feature")]
fn fence(number: u64) -> leasehold_core::Fence {
    leasehold_core::Fence::new(number).unwrap()
}

/// Returns a slot of an hour ago, plus `seconds`. A fixed date would become too old for its mark.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
fn recent_slot(seconds: i64) -> leasehold_core::schedule::Slot {
    use leasehold_core::{SystemWallClock, WallClock, schedule::Slot};
    static START: std::sync::LazyLock<Slot> = std::sync::LazyLock::new(|| Slot::at(SystemWallClock.time()));
    START.plus(seconds - 3_600)
}
