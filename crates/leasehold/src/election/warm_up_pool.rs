//! What the elections of a group that keeps warm share. A single election has a pool of its own.

use leasehold_core::sync::lock;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many warm-ups run at once that no leader waits for. They often read from one source.
const AT_ONCE: usize = 4;
/// A warm-up that is younger is never taken for one that hangs.
const SHORTEST_PATIENCE: Duration = Duration::from_secs(60);
/// How many times are remembered. One warm-up that has sat out an outage must not count for ever.
const REMEMBERED: usize = 8;

#[derive(Debug, Clone)]
pub(crate) struct WarmUpPool {
    permits: Arc<Semaphore>,
    /// The times of the latest successful warm-ups.
    times: Arc<Mutex<VecDeque<Duration>>>,
    shortest_patience: Duration,
}

impl WarmUpPool {
    /// `expected` is a time that the user's settings allow a warm-up.
    pub(crate) fn new(expected: Duration) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(AT_ONCE)),
            times: Arc::default(),
            shortest_patience: expected.max(SHORTEST_PATIENCE),
        }
    }

    pub(super) async fn acquire(self) -> OwnedSemaphorePermit {
        self.permits.acquire_owned().await.expect("the semaphore is never closed")
    }

    pub(super) fn on_success(&self, took: Duration) {
        let mut times = lock(&self.times);
        times.push_front(took);
        times.truncate(REMEMBERED);
    }

    fn slowest(&self) -> Option<Duration> {
        lock(&self.times).iter().max().copied()
    }

    /// The age from which a warm-up is slower than those that this replica knows.
    pub(crate) fn late_after(&self) -> Duration {
        self.slowest().map_or(self.shortest_patience, |slowest| slowest + slowest / 4)
    }

    /// The age of a warm-up from which it probably hangs, so that no term waits for it.
    pub(crate) fn patience(&self) -> Duration {
        (self.slowest().unwrap_or_default() * 2).max(self.shortest_patience)
    }
}
