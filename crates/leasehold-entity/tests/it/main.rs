//! Entities and checkpoints through their public API.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod agent;
mod alarms;
mod bursts;
mod call_ids;
mod calls;
mod cart;
mod checkpoints;
mod clocks;
mod cluster;
mod copies;
mod crashes;
mod failures;
mod guest;
mod handoffs;
mod history;
mod intermediaries;
mod large_states;
mod layers;
mod lease_stores;
mod memory;
mod messages;
mod outages;
mod own_failures;
mod progress;
mod proof;
mod rejections;
mod released;
mod repairs;
mod restores;
mod sharing;
mod snapshots;
mod storage;
mod telemetry;
mod timers;
mod upkeep;
mod versions;
mod watches;
