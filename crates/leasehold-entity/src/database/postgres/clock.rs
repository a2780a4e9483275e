//! Estimates the PostgreSQL server's clock from the timestamps in its answers. The clock of the replica's own
//! host may differ by any amount.

use crate::lock;
use leasehold_core::{SystemWallClock, WallClock};
use std::{sync::Mutex, time::SystemTime};
use tokio::time::Instant;

/// An estimate of the server's clock, accurate to within a round trip. It is never behind the timestamp of an
/// answered statement, so the handler of a due timer never sees a time before the timer's deadline.
#[derive(Debug)]
pub(super) struct DatabaseClock(Mutex<Reading>);

/// The server's estimated `time` at the local instant `at`.
#[derive(Debug, Clone, Copy)]
struct Reading {
    time: SystemTime,
    at: Instant,
}

impl DatabaseClock {
    /// Starts from the local clock, until the first answer corrects it.
    pub(super) fn new() -> Self {
        Self(Mutex::new(Reading { time: SystemWallClock.time(), at: Instant::now() }))
    }

    /// Corrects the estimate with a request that was sent at `sent_at`, ran at the server's `time`, and has
    /// just been answered. The server's clock is now between `time` and `time` plus the round trip, so the
    /// estimate is clamped to that range.
    pub(super) fn observe(&self, time: SystemTime, sent_at: Instant) {
        let mut reading = lock(&self.0);
        let now = Instant::now();
        let estimate = reading.time + (now - reading.at);
        let latest_possible = time + (now - sent_at);
        *reading = Reading { time: estimate.clamp(time, latest_possible), at: now };
    }
}

impl WallClock for DatabaseClock {
    fn time(&self) -> SystemTime {
        let reading = *lock(&self.0);
        reading.time + reading.at.elapsed()
    }
}
