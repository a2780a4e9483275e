//! Entities and checkpoints through their public API.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]
#![cfg_attr(
    not(feature = "_all-tests"),
    allow(unused, reason = "some helpers serve only the tests with servers")
)]

mod agent;
mod alarms;
mod bulk;
mod bursts;
mod call_ids;
mod calls;
mod cart;
mod changes;
mod checkpoints;
#[cfg(feature = "_all-tests")]
mod clocks;
mod cluster;
#[cfg(feature = "_all-tests")]
mod copies;
mod crashes;
mod failures;
mod guest;
mod handoffs;
mod history;
#[cfg(feature = "_all-tests")]
mod intermediaries;
mod large_states;
mod layers;
mod lease_stores;
mod memory;
mod messages;
#[cfg(feature = "_all-tests")]
mod outages;
mod own_failures;
#[cfg(feature = "_all-tests")]
mod partitions;
mod progress;
#[cfg(feature = "_all-tests")]
mod proof;
mod rejections;
#[cfg(feature = "_all-tests")]
mod released;
mod renaming;
mod repairs;
mod resharding;
mod restores;
mod retention;
mod sharing;
#[cfg(feature = "_all-tests")]
mod snapshots;
mod storage;
#[cfg(feature = "_all-tests")]
mod telemetry;
mod timers;
mod upkeep;
mod versions;
mod watches;
