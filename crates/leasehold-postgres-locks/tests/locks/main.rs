//! Locks and claims in the user's own database, on real servers.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod claims;
mod exclusive;
mod interrupted;
mod pooled;
mod real_deadline;
mod session;
mod support;
mod vanished;
