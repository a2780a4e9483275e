//! The store over real servers: how it reaches them, and what it does when they fail.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod access;
mod common;
mod conformance;
mod outages;
mod time;
