//! The time of day. Schedules use it; leases never do.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, SystemTime},
};
use tokio::time::Instant;

/// A clock that shows the time of day. It may be set forward or back.
pub trait WallClock: Send + Sync + fmt::Debug + 'static {
    /// Returns the present time.
    fn time(&self) -> SystemTime;
}

/// The operating system's wall clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemWallClock;

impl WallClock for SystemWallClock {
    #[expect(clippy::disallowed_methods, reason = "this is the wall clock")]
    fn time(&self) -> SystemTime {
        SystemTime::now()
    }
}

/// A wall clock for tests. It follows tokio's clock, paused or not, and can be set. Clones share the same
/// time.
#[derive(Debug, Clone)]
pub struct TestWallClock {
    /// The time of day at the instant `started_at`.
    start: SystemTime,
    started_at: Instant,
    /// The sum of all adjustments in milliseconds; negative if the clock was set back.
    offset_ms: Arc<AtomicI64>,
}

impl TestWallClock {
    /// Creates a clock that now shows `start`.
    #[must_use]
    pub fn starting_at(start: SystemTime) -> Self {
        Self { start, started_at: Instant::now(), offset_ms: Arc::default() }
    }

    /// Returns a clock that shows the same time but is adjusted independently, like that of another host.
    #[must_use]
    pub fn apart(&self) -> Self {
        Self { offset_ms: Arc::new(AtomicI64::new(self.offset_ms.load(Ordering::SeqCst))), ..self.clone() }
    }

    /// Sets the clock forward by this many milliseconds, or back if negative.
    pub fn set_by(&self, milliseconds: i64) {
        self.offset_ms.fetch_add(milliseconds, Ordering::SeqCst);
    }
}

impl WallClock for TestWallClock {
    fn time(&self) -> SystemTime {
        let base_time = self.start + self.started_at.elapsed();
        let offset_ms = self.offset_ms.load(Ordering::SeqCst);
        let offset = Duration::from_millis(offset_ms.unsigned_abs());
        if offset_ms < 0 { base_time - offset } else { base_time + offset }
    }
}
