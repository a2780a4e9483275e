//! How a node or an election ended.

use leasehold_core::internal::sync::lock;
use std::sync::{Arc, Mutex};

/// How a node or an election ended. Outcomes are ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
#[must_use = "it says whether the work was finished and every lease released"]
pub enum Stopped {
    /// Every worker had ended in time, perhaps with an error, and the store confirmed every release.
    Clean,
    /// The store confirmed every release, but work was cut short. Either a worker did not finish in time and
    /// was dropped, which the next holder [can see](crate::Predecessor::work), or a service left calls
    /// unanswered, or a [`LeaderGuard`](crate::LeaderGuard) was dropped only after its checks had begun to fail.
    /// A shutdown also reports this if you drop a running `hold` during it, as `select!` may do.
    Interrupted,
    /// The store did not confirm every release in time. Leases that it did not release expire within their
    /// ttl. If only an election was stopped, its node keeps retrying the release until then.
    Unconfirmed,
    /// Something did not end within the given time. For a node, everything that was still running was killed.
    /// For an election, either the stop is still in progress, or its worker blocks its thread and cannot be
    /// ended. Leases that were not released expire within their ttl, unless a
    /// [`LeaderGuard`](crate::LeaderGuard) is still held and its node lives. A warning names such a guard.
    Killed,
}

/// Accumulates the worst [`Stopped`] of the terms that ended since the last reset. Clones share the same
/// value.
#[derive(Debug, Clone, Default)]
pub(crate) struct WorstOutcome(Arc<Mutex<Option<Stopped>>>);

impl WorstOutcome {
    /// Resets the value, so that terms that ended earlier no longer count.
    pub(crate) fn reset(&self) {
        *lock(&self.0) = None;
    }

    pub(crate) fn add(&self, stopped: Stopped) {
        let mut worst = lock(&self.0);
        *worst = (*worst).max(Some(stopped));
    }

    /// Returns the worst outcome so far, or `Clean` if there was none.
    pub(crate) fn get(&self) -> Stopped {
        lock(&self.0).unwrap_or(Stopped::Clean)
    }
}
