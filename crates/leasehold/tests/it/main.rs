//! The actors, through the public API. Tests of traces are apart, because they set subscribers.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod actors;
#[cfg(all(unix, feature = "redis"))]
mod busy;
#[cfg(all(unix, feature = "etcd"))]
mod etcd;
mod fenced_resource;
#[cfg(feature = "sqlite")]
mod forgotten_names;
mod measured;
mod on_signal;
mod ractor_semantics;
#[cfg(all(unix, feature = "redis"))]
mod redis;
mod shared_turns;
