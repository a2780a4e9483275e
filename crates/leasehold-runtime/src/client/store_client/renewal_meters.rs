//! Passes the measurements of renewals to the user's meters on another thread, so that a meter that blocks
//! delays no renewal.

use crate::observe::measurement::{Measurement, Meters};
use leasehold_core::{LeaseName, internal::sync::lock};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

/// The maximum number of queued samples. Further samples are dropped.
const MAX_BACKLOG: usize = 65_536;

/// An owned [`Measurement::Renewal`], which can be sent to another thread.
pub(super) struct RenewalSample {
    pub(super) lease: LeaseName,
    pub(super) outcome: &'static str,
    pub(super) took: Duration,
    /// The time since the previous successful renewal was sent. `None` if this one did not extend the lease.
    pub(super) gap: Option<Duration>,
    pub(super) ttl: Duration,
}

#[derive(Clone)]
pub(super) struct RenewalMeters {
    meters: Meters,
    /// The samples that wait for the meters. `Some` exactly while a blocking task is draining them.
    backlog: Arc<Mutex<Option<Vec<RenewalSample>>>>,
}

impl RenewalMeters {
    pub(super) fn new(meters: Meters) -> Self {
        Self { meters, backlog: Arc::default() }
    }

    /// Queues a sample, and starts the blocking task unless it is running. Drops the sample if the backlog is
    /// full.
    pub(super) fn record(&self, sample: RenewalSample) {
        match &mut *lock(&self.backlog) {
            Some(backlog) if backlog.len() < MAX_BACKLOG => backlog.push(sample),
            Some(_) => {}
            idle @ None => {
                *idle = Some(vec![sample]);
                let this = self.clone();
                tokio::task::spawn_blocking(move || this.drain());
            }
        }
    }

    fn drain(&self) {
        while let Some(batch) = self.take_batch() {
            for RenewalSample { lease, outcome, took, gap, ttl } in batch {
                self.meters.record(&Measurement::Renewal { lease: &lease, outcome, took, gap, ttl });
            }
        }
    }

    /// Takes the waiting samples. If there are none, marks the drain as finished and returns `None`.
    fn take_batch(&self) -> Option<Vec<RenewalSample>> {
        let mut backlog = lock(&self.backlog);
        let samples = std::mem::take(backlog.as_mut()?);
        if samples.is_empty() {
            *backlog = None;
            return None;
        }
        Some(samples)
    }
}
