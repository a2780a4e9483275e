//! Whole systems under faults: real processes, signals, files and servers.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod blocking;
mod chaos;
mod clocks;
mod crash;
mod files;
mod forced;
mod handoffs;
mod identity;
mod library;
mod pause;
mod queues;
mod refusals;
mod releases;
mod schedules;
mod servers;
mod session_lock;
mod shards;
mod shutdown;
