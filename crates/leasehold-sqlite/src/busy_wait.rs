//! How long a request waits for other processes.
//!
//! Requests run on a blocking thread, which dropping a future cannot interrupt. So each caller's future holds
//! a [`CallerGuard`], and the thread checks between retries whether that guard still exists.

use leasehold_core::{BootClock, Clock, Moment};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Held by a future while it waits for an answer. Dropping it tells the thread that the caller has given up.
#[derive(Debug, Default)]
pub(crate) struct CallerGuard {
    alive: Arc<()>,
}

impl CallerGuard {
    pub(crate) fn caller(&self) -> Caller {
        Caller { guard: Arc::downgrade(&self.alive) }
    }
}

/// The thread's view of a [`CallerGuard`].
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    guard: Weak<()>,
}

impl Caller {
    pub(crate) fn is_waiting(&self) -> bool {
        self.guard.strong_count() > 0
    }
}

/// Limits the retries on a locked file: at most for the busy timeout, and only while a caller still waits.
#[derive(Debug, Clone)]
pub(crate) struct BusyWait {
    started_at: Moment,
    pub(crate) timeout: Duration,
    /// The callers to be answered. There are several if their requests share a transaction.
    callers: Arc<[Caller]>,
}

impl BusyWait {
    pub(crate) fn new(timeout: Duration, callers: Arc<[Caller]>) -> Self {
        Self { started_at: BootClock.now(), timeout, callers }
    }

    /// Whether all callers have stopped waiting.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.callers.iter().all(|caller| !caller.is_waiting())
    }

    /// Whether one of the callers has stopped waiting.
    pub(crate) fn has_lost_a_caller(&self) -> bool {
        self.callers.iter().any(|caller| !caller.is_waiting())
    }

    /// Sleeps before a retry, and returns `true`. Returns `false` at once if the timeout has passed or all
    /// callers have given up.
    pub(crate) fn wait(&self) -> bool {
        let may_wait = !self.is_abandoned() && BootClock.now().since(self.started_at) < self.timeout;
        if may_wait {
            std::thread::sleep(RETRY_INTERVAL);
        }
        may_wait
    }
}
