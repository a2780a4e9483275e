//! Corrects the expiries of a kind's histories in steps, beside the commits that append to them.
//!
//! No entry may expire before an earlier one of its key, also between two steps. So expiries are extended from the newest entry to the
//! oldest, and shortened from the oldest to the newest. A new entry takes its earliest expiry from the stored entry before it, so no
//! owner has to learn of a correction.

use std::{sync::Arc, time::Duration};

/// The key and the sequence number of an entry.
pub(crate) type EntryPosition = (String, i64);

/// Which way a pass moves expiries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Extend,
    Shorten,
}

impl Direction {
    /// The position before the first entry of a pass.
    pub(crate) fn start(self) -> EntryPosition {
        match self {
            // These are more bytes than a key has, so all keys are lower.
            Self::Extend => (char::MAX.to_string().repeat(51), 0),
            Self::Shorten => (String::new(), 0),
        }
    }
}

#[derive(Clone)]
pub(crate) struct ExpiryStep {
    pub(crate) kind: Arc<str>,
    /// How long after its commit an entry is to expire.
    pub(crate) keep: Duration,
    pub(crate) direction: Direction,
    /// The step begins behind this entry.
    pub(crate) from: EntryPosition,
    pub(crate) limit: u32,
}

/// What a step has done.
#[derive(Default)]
pub(crate) struct Corrected {
    pub(crate) changed: u64,
    /// How many of its entries still expire later than they should.
    pub(crate) too_late: u64,
    /// The last entry that it has visited. `None` if the pass is over.
    pub(crate) last: Option<EntryPosition>,
}
