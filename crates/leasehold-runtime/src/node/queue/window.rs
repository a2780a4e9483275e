//! Adapts this node's *window*, the time that it has to take a free lease before later waiters may overtake
//! it.
//!
//! A node that keeps missing its window asks for a longer one, by adding an *extension* to the roster, the
//! store's list of waiters. Slow nodes thus get more time, and crashed nodes do not.
//!
//! A window is 100 ms, or the time in which a node learns of a release on its store, if that is longer. A
//! slow waiter is overtaken for about six of its requests, or ten for a semaphore, before its extension takes
//! effect. If its node then crashes or pauses, a free lease waits for it for up to 10 s, or for the time of
//! six reads if that is longer.

use leasehold_core::Moment;
use std::time::Duration;

/// Every node gets at least this window, however fast its store is.
pub(super) const SHORTEST_WINDOW: Duration = Duration::from_millis(100);
/// The limit up to which a missed window is doubled. A window exceeds it only to fit slow requests.
const MAX_DOUBLED_WINDOW: Duration = Duration::from_secs(10);
/// The requests that must fit into a window: one to learn of the release, two reads of the roster, and three
/// for the lease.
const REQUESTS_PER_WINDOW: u32 = 6;

/// The window that this node needs.
#[derive(Debug)]
pub(super) struct LocalWindow {
    length: Duration,
    /// When to extend the window if this node is still being overtaken.
    extend_at: Option<Moment>,
}

impl LocalWindow {
    pub(super) const fn new(length: Duration) -> Self {
        Self { length, extend_at: None }
    }

    pub(super) const fn on_granted(&mut self) {
        self.extend_at = None;
    }

    /// Records that a later waiter has overtaken this node. Returns the longer window to ask for, if
    /// one is due. `latency` is the duration of one request to the store.
    pub(super) fn on_overtaken(&mut self, now: Moment, latency: Duration) -> Option<Duration> {
        let extend_at = *self.extend_at.get_or_insert_with(|| now.after(self.length));
        if now < extend_at {
            return None;
        }
        self.length = (self.length * 2).min(MAX_DOUBLED_WINDOW).max(latency * REQUESTS_PER_WINDOW);
        // It takes one window for the extension to take effect, and one to use it.
        self.extend_at = Some(now.after(self.length * 2));
        Some(self.length)
    }
}
