//! Limits how many standby warm-ups run at once, and learns how long they usually take. The elections of a
//! group share one pool, and any other election has its own.
//!
//! A *standby* is a candidate that runs the user's warm-up in advance, before any leader asks it to take
//! over.

use leasehold_core::sync::lock;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit on concurrent warm-ups that no leader is waiting for. They often read from the same source.
const MAX_CONCURRENT: usize = 4;
/// A warm-up is never considered hung before it has run this long.
const MIN_HANG_TIMEOUT: Duration = Duration::from_secs(60);
/// How many durations are kept. The history is short, so that one warm-up that was delayed by an outage does
/// not inflate the timeouts forever.
const HISTORY_LEN: usize = 8;

#[derive(Debug, Clone)]
pub(crate) struct WarmUpPool {
    permits: Arc<Semaphore>,
    /// The durations of the latest successful warm-ups.
    recent_durations: Arc<Mutex<VecDeque<Duration>>>,
    min_hang_timeout: Duration,
}

impl WarmUpPool {
    /// Creates a pool. `expected_duration` is how long the user's settings allow a warm-up to take, and is a
    /// lower bound for the hang timeout.
    pub(crate) fn new(expected_duration: Duration) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            recent_durations: Arc::default(),
            min_hang_timeout: expected_duration.max(MIN_HANG_TIMEOUT),
        }
    }

    /// Waits until another warm-up may start. Keep the permit for as long as it runs.
    pub(super) async fn acquire(self) -> OwnedSemaphorePermit {
        self.permits.acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Records how long a successful warm-up took.
    pub(super) fn on_success(&self, duration: Duration) {
        let mut recent_durations = lock(&self.recent_durations);
        recent_durations.push_front(duration);
        recent_durations.truncate(HISTORY_LEN);
    }

    fn max_recent_duration(&self) -> Option<Duration> {
        lock(&self.recent_durations).iter().max().copied()
    }

    /// Returns the age from which a warm-up is late: 25% more than the slowest recent one, or the minimum
    /// hang timeout if none has succeeded yet.
    pub(crate) fn late_after(&self) -> Duration {
        self.max_recent_duration().map_or(self.min_hang_timeout, |duration| duration + duration / 4)
    }

    /// Returns the age from which a warm-up is considered hung, so that no term waits for it. This is twice
    /// the duration of the slowest recent one, but no less than `min_hang_timeout`.
    pub(crate) fn hang_timeout(&self) -> Duration {
        (self.max_recent_duration().unwrap_or_default() * 2).max(self.min_hang_timeout)
    }
}
