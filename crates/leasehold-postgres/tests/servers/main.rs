//! The store on real servers, and what servers and networks do to it.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod answers;
mod batches;
mod common;
mod conformance;
mod crashes;
mod full;
mod layout;
mod login;
mod notifications;
mod outages;
mod pooled;
mod relayed;
mod replaying;
mod round_trips;
mod sessions;
mod standbys;
mod standstill;
mod trouble;
