//! Observes from outside whether a worker makes progress.

use leasehold_core::{Clock, Moment};
use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

const IDLE: u64 = u64::MAX;

/// Observes a worker. This costs one reading of the clock each time that the worker runs, and nothing while it waits.
pub(crate) struct Liveness {
    clock: Arc<dyn Clock>,
    /// When the present unit of work began: a message of an actor, or a whole future. In nanoseconds on `clock`, like the others.
    working_since: AtomicU64,
    /// When the worker's present poll began.
    running_since: AtomicU64,
    /// The last call of `heartbeat`.
    heartbeat: AtomicU64,
}

impl Liveness {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        let now = clock.now().as_nanos();
        Self {
            clock,
            working_since: AtomicU64::new(IDLE),
            running_since: AtomicU64::new(IDLE),
            heartbeat: AtomicU64::new(now),
        }
    }

    /// Runs one unit of work, and observes it.
    pub(crate) async fn watch<F: Future>(&self, unit: F) -> F::Output {
        let mut unit = pin!(unit);
        let mut is_first_poll = true;
        let done = poll_fn(|context| {
            let now = self.clock.now().as_nanos();
            if std::mem::take(&mut is_first_poll) {
                self.working_since.store(now, Ordering::Relaxed);
            }
            self.running_since.store(now, Ordering::Relaxed);
            let polled = unit.as_mut().poll(context);
            self.running_since.store(IDLE, Ordering::Relaxed);
            polled
        })
        .await;
        self.working_since.store(IDLE, Ordering::Relaxed);
        done
    }

    /// Until its first poll, the work counts as blocked.
    pub(crate) fn expect_poll(&self) {
        let now = self.clock.now().as_nanos();
        self.working_since.store(now, Ordering::Relaxed);
        self.running_since.store(now, Ordering::Relaxed);
    }

    /// Work begins whose polls cannot be seen. It never counts as blocked, and only heartbeats show its progress.
    pub(crate) fn begin_unwatched(&self) {
        self.working_since.store(self.clock.now().as_nanos(), Ordering::Relaxed);
        self.running_since.store(IDLE, Ordering::Relaxed);
    }

    /// The work has not begun, and waits for a further lease.
    pub(crate) fn set_idle(&self) {
        self.working_since.store(IDLE, Ordering::Relaxed);
        self.running_since.store(IDLE, Ordering::Relaxed);
    }

    pub(super) fn heartbeat(&self) {
        self.heartbeat.fetch_max(self.clock.now().as_nanos(), Ordering::Relaxed);
    }

    /// Waits for something that is not the worker's own work, within a unit of work or outside of one.
    pub(crate) async fn exempt(&self, wait: impl Future<Output = ()>) {
        let was_working = self.working_since.swap(IDLE, Ordering::Relaxed) != IDLE;
        wait.await;
        if was_working {
            self.working_since.store(self.clock.now().as_nanos(), Ordering::Relaxed);
        }
    }

    /// When the worker last yielded its thread.
    pub(crate) fn last_yield(&self, now: Moment) -> Moment {
        self.last_sign(&self.running_since, now)
    }

    /// When the worker last finished a unit of work.
    pub(crate) fn last_progress(&self, now: Moment) -> Moment {
        self.last_sign(&self.working_since, now)
    }

    fn last_sign(&self, busy_since: &AtomicU64, now: Moment) -> Moment {
        match busy_since.load(Ordering::Relaxed) {
            IDLE => now,
            since => Moment::from_nanos(since.max(self.heartbeat.load(Ordering::Relaxed))),
        }
    }
}
