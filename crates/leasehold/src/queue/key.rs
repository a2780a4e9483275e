//! The position of a caller among those of its node.

use std::cmp::Reverse;

/// Orders the waiters of one queue, and names each of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    priority: Reverse<i32>,
    pub(super) arrival: u64,
}

impl Key {
    pub(super) const fn new(priority: i32, arrival: u64) -> Self {
        Self { priority: Reverse(priority), arrival }
    }

    /// The position behind all callers of this priority.
    pub(super) const fn last(priority: i32) -> Self {
        Self::new(priority, u64::MAX)
    }

    pub(super) const fn priority(self) -> i32 {
        self.priority.0
    }
}
