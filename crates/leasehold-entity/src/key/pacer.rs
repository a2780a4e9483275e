//! Keeps a burst of CPU-heavy handlers from filling the runtime's queue, where lease renewals would wait
//! behind all of them.
//!
//! Before a handler is polled, it takes a permit for each microsecond for which it is expected to occupy its
//! thread. The permits are returned once the runtime has polled its sockets, its timers and its other tasks.
//! No timer is involved, so no thread idles while work is waiting.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{runtime::Handle, sync::Semaphore, task::yield_now};

/// The number of permits per worker thread in each lane. A permit stands for 1 µs, so a lane delays other
/// tasks by about 2 ms, which is too short to endanger a lease renewal.
const PERMITS_PER_THREAD: u32 = 2000;
/// Work that takes fewer microseconds than this is not paced, because acquiring permits would be a large part
/// of its cost.
const MIN_PACED_MICROS: u32 = 25;
/// The approximate window of the moving average: long enough to smooth out one slow turn, and short enough to
/// adapt within a burst.
const SAMPLES: u32 = 16;
/// The exclusive upper bounds of the lanes' state sizes, in bytes. One more lane takes all larger states.
const LANE_LIMITS: [usize; 4] = [1 << 10, 4 << 10, 16 << 10, 64 << 10];

/// One lane for each range of state sizes, so that small states do not wait behind large ones.
pub(super) struct Pacer {
    lanes: [Lane; LANE_LIMITS.len() + 1],
}

/// Paces the work on states of similar size.
pub(super) struct Lane {
    permits: Arc<Semaphore>,
    /// The moving average of the run time in microseconds, multiplied by [`SAMPLES`] to keep precision in
    /// integer arithmetic. An average of 100 µs is stored as 1600.
    scaled_average: AtomicU32,
}

impl Pacer {
    pub(super) fn new() -> Self {
        let threads = Handle::current().metrics().num_workers();
        let permits = threads * PERMITS_PER_THREAD as usize;
        let lane = |_| Lane { permits: Arc::new(Semaphore::new(permits)), scaled_average: 0.into() };
        Self { lanes: std::array::from_fn(lane) }
    }

    pub(super) fn lane(&self, state_bytes: usize) -> &Lane {
        let index = LANE_LIMITS.partition_point(|limit| *limit <= state_bytes);
        &self.lanes[index]
    }
}

impl Lane {
    /// Waits until the next piece of work may run.
    pub(super) async fn ready(&self) {
        let expected_micros = self.scaled_average.load(Relaxed) / SAMPLES;
        if expected_micros < MIN_PACED_MICROS {
            return;
        }
        let count = expected_micros.min(PERMITS_PER_THREAD);
        let permits = Box::pin(self.permits.clone().acquire_many_owned(count)).await;
        // Another task gives the permits back, so that the work itself need not wait.
        tokio::spawn(async move {
            yield_now().await;
            drop(permits);
        });
    }

    /// Records how long a piece of work occupied its thread.
    pub(super) fn record(&self, took: Duration) {
        // Cap the sample, so that one long stall of the process does not inflate the average for long.
        let micros = took.as_micros().min((PERMITS_PER_THREAD * SAMPLES).into()) as u32;
        // The update is not atomic. A concurrent sample may be lost, which is harmless for an estimate.
        let scaled = self.scaled_average.load(Relaxed);
        self.scaled_average.store(scaled - scaled / SAMPLES + micros, Relaxed);
    }
}
