//! Services through their public API.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]
#![allow(deprecated, reason = "`Counter` is a `Service`, which must keep working")]

mod calls;
mod cluster;
mod connections;
mod counter;
mod desk;
mod extension;
mod family_trace;
mod feeds;
mod formats;
mod handoff_trace;
mod intermediaries;
mod link;
mod local;
mod outages;
mod overload;
mod processes;
mod replica;
mod shards;
mod slow_links;
mod sockets;
mod stores;
mod subscriptions;
mod telemetry;
#[cfg(feature = "tls")]
mod tls;
mod typed;
