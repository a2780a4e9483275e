//! Back-off for a change of a lease that keeps losing its compare-and-swap.
//!
//! A swap succeeds only if no other client writes during its round trip. Back-off alone therefore cannot help
//! a caller with high latency against busy clients with low latency. Such a caller adds a *lull* to the
//! lease's roster, the list of its waiters. A lull is an entry that asks the others to pause.

use super::{Shared, candidates};
use crate::{Candidacy, LeaseName, driver::link::backoff, roster::LULL_TTL, sync::spawn};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The number of conflicts between two pauses or lulls. It is more than one because the first swap often
/// fails only because the cached state is outdated.
const CONFLICTS_PER_ROUND: u32 = 3;
/// How long a change tries before it asks for a lull, which costs two writes and delays all other callers.
const LULL_AFTER: Duration = Duration::from_millis(250);
/// How long a finished change waits for the withdrawal of its lull. Without any wait, a process that exits
/// next would leave the lull behind.
const WITHDRAWAL_WAIT: Duration = Duration::from_millis(50);

/// Tracks the conflicts of one change. If this is dropped without `finish`, the lull stays until it expires,
/// and helps a retry of the change.
pub(super) struct Contention<'a> {
    store: &'a Shared,
    name: &'a LeaseName,
    /// When the lull was last announced, or, before the first lull, when the change began.
    phase_started_at: Instant,
    conflicts: u32,
    /// The lull that this change has asked for, if any.
    lull: Option<Box<Candidacy>>,
}

impl<'a> Contention<'a> {
    pub(super) fn new(store: &'a Shared, name: &'a LeaseName) -> Self {
        Self { store, name, phase_started_at: Instant::now(), conflicts: 0, lull: None }
    }

    /// Counts a lost swap. After every [`CONFLICTS_PER_ROUND`] of them, pauses for up to `max_pause`, or
    /// asks for a lull. Returns whether a round has ended, in which case the caller's snapshot of the lease
    /// may be outdated.
    ///
    /// Without pauses, n callers that arrive together would send n² / 2 swaps. Without a cap on the pause,
    /// the longest waiter would try least often.
    pub(super) async fn on_conflict(&mut self, max_pause: Duration) -> bool {
        self.conflicts += 1;
        if !self.conflicts.is_multiple_of(CONFLICTS_PER_ROUND) {
            return false;
        }

        let elapsed = self.phase_started_at.elapsed();
        let next_lull_after = if self.lull.is_some() { LULL_TTL } else { LULL_AFTER };
        if elapsed >= next_lull_after {
            self.ask_for_lull().await;
        } else if !max_pause.is_zero() {
            // Pause for a random time, whose upper bound grows the longer the change has been failing.
            let pause_cap = max_pause.min(elapsed * 2).min(LULL_TTL);
            sleep(backoff(pause_cap, pause_cap).jitter(pause_cap)).await;
        }
        true
    }

    /// Adds the lull to the roster, or refreshes it.
    async fn ask_for_lull(&mut self) {
        self.phase_started_at = Instant::now();
        let lull = self.lull.get_or_insert_with(|| Box::new(Candidacy::lull(self.name)));
        let ttl = LULL_TTL.max(self.store.driver.capabilities().min_ttl);
        let announce = candidates::announce_swap(lull, ttl);
        // Ignore a failure, because the change may succeed without the lull.
        let _ = timeout_at(self.phase_started_at + LULL_TTL, self.store.swap(announce)).await;
    }

    /// Withdraws the lull, if there is one. Waits only briefly, because the change is already decided, and
    /// its caller must not time out now.
    pub(super) async fn finish(self) {
        let Some(lull) = self.lull else { return };
        let driver = self.store.driver.clone();
        let expiry = self.phase_started_at + LULL_TTL;
        let withdrawal = spawn(async move {
            let _ = timeout_at(expiry, driver.compare_and_swap(&[candidates::withdraw_swap(&lull)])).await;
        });
        // Box this rare future, so that it does not enlarge the future of every change.
        let _ = Box::pin(timeout(WITHDRAWAL_WAIT, withdrawal)).await;
    }
}
