//! The actors, through the public API. Tests of traces are apart, because they set subscribers.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod actors;
#[cfg(all(unix, feature = "redis"))]
mod busy;
#[cfg(all(unix, feature = "etcd"))]
mod etcd;
mod fenced_resource;
#[cfg(all(unix, feature = "redis", feature = "postgres"))]
mod fleets;
#[cfg(feature = "sqlite")]
mod forgotten_names;
mod measured;
mod on_signal;
mod ractor_semantics;
#[cfg(all(unix, feature = "redis"))]
mod redis;
#[cfg(all(unix, feature = "redis", feature = "postgres"))]
mod round_trips;
mod shared_turns;
