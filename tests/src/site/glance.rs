//! A lease's record, and when it was read.

use leasehold::store::{BootClock, Clock, LeaseRecord};
use std::time::Duration;

/// A record, and the instant of the host's boot clock just before it was read.
#[derive(Debug, Clone)]
pub struct Glance {
    /// The record.
    pub record: LeaseRecord,
    before: u64,
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

impl Glance {
    /// Reads the record now.
    pub(crate) fn at(read: impl FnOnce() -> LeaseRecord) -> Self {
        let before = BootClock.now().as_nanos();
        let record = read();
        Self { record, before }
    }

    /// The earliest instant at which the claim may expire, unless it is renewed.
    #[must_use]
    pub fn expires_from(&self) -> u64 {
        self.before + nanos(self.record.remaining())
    }

    /// The fence of the present claim; 0 if nobody holds it.
    #[must_use]
    pub fn fence(&self) -> u64 {
        self.record.claim().map_or(0, |claim| claim.fence.get())
    }
}
