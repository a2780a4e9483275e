//! The invariants of `docs/invariants.md` under seeded faults, and the test cluster itself.

#![allow(clippy::unwrap_used, reason = "tests")]

mod clocks;
mod findings;
mod shards;
mod stack;

use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
