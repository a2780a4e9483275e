//! What a reader remembers when it has reached the end of its stream.

use crate::redis::tracking::Hint;
use leasehold_core::internal::sync::lock;
use std::{sync::Mutex, time::Duration};
use tokio::time::Instant;

/// A few changes give no hint, such as `SWAPDB`. The next entry shows their gap, or else a read after this time.
const MAX_AGE: Duration = Duration::from_mins(5);

/// The end of the stream, as the last read has found it.
pub(super) struct End {
    pub(super) offset: String,
    pub(super) read_at: Instant,
    /// Comes with the first change after that read.
    pub(super) hint: Hint,
    /// Whether a check has followed that read. In a Cluster, only a check makes sure that the key's node tracks.
    pub(super) is_checked: bool,
}

/// The [`End`] of one reader. A clone has none, because it may be another consumer's.
#[derive(Default)]
pub(super) struct Tail(Mutex<Option<End>>);

impl Tail {
    /// Returns the end if it is recent, is at `offset`, and no hint has come since. A read that fails so leaves none.
    pub(super) fn take(&self, offset: &str) -> Option<End> {
        lock(&self.0)
            .take()
            .filter(|end| end.offset == offset && !end.hint.has_come() && end.read_at.elapsed() < MAX_AGE)
    }

    pub(super) fn set(&self, end: End) {
        *lock(&self.0) = Some(end);
    }

    pub(super) fn hint(&self) -> Option<Hint> {
        lock(&self.0).as_ref().map(|end| end.hint.clone())
    }

    pub(super) fn is_checked(&self) -> bool {
        lock(&self.0).as_ref().is_some_and(|end| end.is_checked)
    }
}

impl Clone for Tail {
    fn clone(&self) -> Self {
        Self::default()
    }
}
