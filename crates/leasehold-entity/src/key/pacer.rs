//! Keeps a burst of turns from filling the runtime's queue, where renewals would wait behind all of them.
//!
//! A piece of work takes a permit for each microsecond that it is expected to keep its thread. The permits come back once the
//! runtime has polled its sockets, its timers and its other tasks. There is no timer, so no thread idles while work waits.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::Relaxed},
};
use tokio::{runtime::Handle, sync::Semaphore, task::yield_now, time::Instant};

/// The permits for each thread, in microseconds.
const SLICE: u32 = 2000;
/// Shorter work takes no permits: they would be a large part of its cost.
const LEAST: u32 = 25;
/// The average follows about so many of the latest times.
const SAMPLES: u32 = 16;

/// States below 1, 4, 16 and 64 KiB, and the larger ones, have a lane each. So small ones do not wait behind large ones.
pub(super) struct Pacer([Lane; 5]);

pub(super) struct Lane {
    permits: Arc<Semaphore>,
    /// A moving average, in microseconds, times [`SAMPLES`].
    time: AtomicU32,
}

impl Pacer {
    pub(super) fn new() -> Self {
        let threads = Handle::current().metrics().num_workers();
        let lane = |_| Lane { permits: Arc::new(Semaphore::new(threads * SLICE as usize)), time: 0.into() };
        Self(std::array::from_fn(lane))
    }

    pub(super) fn lane(&self, state_bytes: usize) -> &Lane {
        &self.0[((state_bytes / 256).max(1).ilog2() as usize / 2).min(self.0.len() - 1)]
    }
}

impl Lane {
    /// Waits until the next piece of work may run.
    pub(super) async fn ready(&self) {
        let expected = self.time.load(Relaxed) / SAMPLES;
        if expected >= LEAST {
            let permits = Box::pin(self.permits.clone().acquire_many_owned(expected.min(SLICE))).await;
            // In a task of its own, so that the work itself need not wait.
            tokio::spawn(async move {
                yield_now().await;
                drop(permits);
            });
        }
    }

    pub(super) fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        let (began, result) = (Instant::now(), work());
        // One long stall of the process must not slow the lane down for long.
        let took = began.elapsed().as_micros().min((SLICE * SAMPLES).into()) as u32;
        // A sample that another thread overwrites is no loss.
        let time = self.time.load(Relaxed);
        self.time.store(time - time / SAMPLES + took, Relaxed);
        result
    }
}
