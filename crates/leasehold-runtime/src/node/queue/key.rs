//! The sort key of a waiter in its node's queue.

use std::cmp::Reverse;

/// Identifies a waiter. Keys sort by descending priority, and then by arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    // Must stay the first field, because the derived `Ord` compares fields in order.
    priority: Reverse<i32>,
    /// The waiter's sequence number, which is unique within its queue.
    pub(super) arrival: u64,
}

impl Key {
    pub(super) const fn new(priority: i32, arrival: u64) -> Self {
        Self { priority: Reverse(priority), arrival }
    }

    /// Returns a key that sorts after all waiters of this priority.
    pub(super) const fn last(priority: i32) -> Self {
        Self::new(priority, u64::MAX)
    }

    pub(super) const fn priority(self) -> i32 {
        self.priority.0
    }
}
