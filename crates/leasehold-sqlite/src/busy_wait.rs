//! How long a request waits for other processes.

use leasehold_core::{BootClock, Clock, Moment};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

/// Waits at most for the busy timeout, and only while the caller waits for the answer.
#[derive(Debug, Clone)]
pub(crate) struct BusyWait {
    since: Moment,
    pub(crate) timeout: Duration,
    // One pointer for each caller, which can no longer be upgraded once that caller has stopped waiting.
    callers: Arc<[Weak<()>]>,
}

impl BusyWait {
    pub(crate) fn new(timeout: Duration, callers: Arc<[Weak<()>]>) -> Self {
        Self { since: BootClock.now(), timeout, callers }
    }

    /// Whether no caller waits for the answer any more.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.callers.iter().all(|caller| caller.strong_count() == 0)
    }

    /// Whether one of the callers has stopped waiting.
    pub(crate) fn has_lost_a_caller(&self) -> bool {
        self.callers.iter().any(|caller| caller.strong_count() == 0)
    }

    /// Sleeps for a moment. Returns false if the time is over.
    pub(crate) fn wait(&self) -> bool {
        let may_wait = !self.is_abandoned() && BootClock.now().since(self.since) < self.timeout;
        if may_wait {
            std::thread::sleep(Duration::from_millis(1));
        }
        may_wait
    }
}
