//! Services through their public API.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]
#![cfg_attr(
    not(feature = "_all-tests"),
    allow(unused, reason = "some helpers serve only the tests with servers")
)]

mod calls;
mod cluster;
mod connections;
mod counter;
mod desk;
mod extension;
#[cfg(feature = "_all-tests")]
mod family_trace;
mod feeds;
mod formats;
#[cfg(feature = "_all-tests")]
mod handoff_trace;
#[cfg(feature = "_all-tests")]
mod intermediaries;
mod keys;
mod link;
mod local;
mod outages;
mod overload;
#[cfg(feature = "_all-tests")]
mod processes;
mod renewal_thread;
mod replica;
mod shards;
mod silence;
mod slow_links;
mod sockets;
#[cfg(feature = "_all-tests")]
mod stores;
mod subscriptions;
#[cfg(feature = "_all-tests")]
mod telemetry;
#[cfg(feature = "tls")]
mod tls;
mod trees;
mod typed;
mod values;
