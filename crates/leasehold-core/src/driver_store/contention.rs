//! What a change of a lease does when others keep writing first.
//!
//! A swap succeeds only if nobody else writes for a round trip. So no back-off helps a distant caller beside busy neighbours. It asks
//! them for a *lull*, by an entry in the roster.

use super::{Shared, candidates};
use crate::{Candidacy, LeaseName, driver::link::backoff, roster::LULL_TTL, sync::spawn};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// So many swaps are lost before a pause or a lull. The first often has only a remembered state.
const CONFLICTS_IN_A_ROUND: u32 = 3;
/// A lull costs two writes and holds up all others, so a caller that has spent less time asks for none.
const LULL_AFTER: Duration = Duration::from_millis(250);
/// How long an answer waits for the withdrawal of its lull, because the process may end next.
const WITHDRAWAL_WAIT: Duration = Duration::from_millis(50);

/// The conflicts of one change. If it is dropped, its lull expires, and serves the repetition until then.
pub(super) struct Contention<'a> {
    store: &'a Shared,
    name: &'a LeaseName,
    /// When the change, or else its last lull, began.
    since: Instant,
    conflicts: u32,
    lull: Option<Box<Candidacy>>,
}

impl<'a> Contention<'a> {
    pub(super) fn new(store: &'a Shared, name: &'a LeaseName) -> Self {
        Self { store, name, since: Instant::now(), conflicts: 0, lull: None }
    }

    /// Counts a lost swap. After a round of them, it pauses or asks for a lull, and returns `true`: the known state is outdated then.
    ///
    /// Without pauses, n sharers that come together would send n² / 2 swaps. Without their limit, the oldest would try least.
    pub(super) async fn on_conflict(&mut self, longest_pause: Duration) -> bool {
        self.conflicts += 1;
        if !self.conflicts.is_multiple_of(CONFLICTS_IN_A_ROUND) {
            return false;
        }
        let spent = self.since.elapsed();
        if spent >= if self.lull.is_some() { LULL_TTL } else { LULL_AFTER } {
            self.ask_for_lull().await;
        } else if !longest_pause.is_zero() {
            let longest = longest_pause.min(spent * 2).min(LULL_TTL);
            sleep(backoff(longest, longest).jitter(longest)).await;
        }
        true
    }

    async fn ask_for_lull(&mut self) {
        self.since = Instant::now();
        let lull = self.lull.get_or_insert_with(|| Box::new(Candidacy::lull(self.name)));
        let announce =
            candidates::announce_swap(lull, LULL_TTL.max(self.store.driver.capabilities().min_ttl));
        // The change may succeed without it.
        let _ = timeout_at(self.since + LULL_TTL, self.store.swap(announce)).await;
    }

    /// Ends the lull, if there is one. The change is decided by now, and its caller's time must not run out over this.
    pub(super) async fn finish(self) {
        let Some(lull) = self.lull else { return };
        let driver = self.store.driver.clone();
        let expiry = self.since + LULL_TTL;
        let withdrawal = spawn(async move {
            let _ = timeout_at(expiry, driver.compare_and_swap(&[candidates::withdraw_swap(&lull)])).await;
        });
        // It is boxed, because every change would have room for it.
        let _ = Box::pin(timeout(WITHDRAWAL_WAIT, withdrawal)).await;
    }
}
