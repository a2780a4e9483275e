//! The server's time of day, as its answers show it. The clock of the replica's own host may differ by any amount.

use crate::lock;
use leasehold::store::{SystemWallClock, WallClock};
use std::{sync::Mutex, time::SystemTime};
use tokio::time::Instant;

/// It is right within a round trip. It is never behind a statement that has been answered, so no timer's turn precedes its time.
#[derive(Debug)]
pub(super) struct DatabaseClock(Mutex<(SystemTime, Instant)>);

impl DatabaseClock {
    pub(super) fn new() -> Self {
        Self(Mutex::new((SystemWallClock.time(), Instant::now())))
    }

    /// A request that was `sent` has just been answered, and has run at `time`. The clock is moved only as far as that demands.
    pub(super) fn observe(&self, time: SystemTime, sent: Instant) {
        let (shown, since) = &mut *lock(&self.0);
        let now = Instant::now();
        (*shown, *since) = ((*shown + (now - *since)).clamp(time, time + (now - sent)), now);
    }
}

impl WallClock for DatabaseClock {
    fn time(&self) -> SystemTime {
        let (shown, since) = *lock(&self.0);
        shown + since.elapsed()
    }
}
