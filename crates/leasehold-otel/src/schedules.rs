//! The last reported state of each schedule, from which its gauges are computed.

use leasehold_core::internal::sync::lock;
use leasehold_runtime::{LeaseName, ReplicaId};
use opentelemetry::KeyValue;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
};

/// The gauges of one schedule on one replica. Times are Unix timestamps in seconds.
#[derive(Debug)]
pub(crate) struct ScheduleGauges {
    /// The labels `lease`, which names the schedule, and `replica`.
    pub(crate) labels: [KeyValue; 2],
    /// When the last successful run ended.
    pub(crate) last_success: Option<i64>,
    /// The earliest scheduled time whose run has no outcome yet.
    pub(crate) oldest_undecided: Option<i64>,
    pub(crate) is_paused: bool,
    /// Whether the store's record has a different definition of the schedule, or is ahead of this replica's
    /// clock.
    pub(crate) is_mismatched: bool,
}

/// The gauges by schedule and replica. Clones share the map.
#[derive(Debug, Clone, Default)]
pub(crate) struct Schedules(Arc<Mutex<HashMap<(LeaseName, ReplicaId), ScheduleGauges>>>);

impl Schedules {
    pub(crate) fn lock(&self) -> MutexGuard<'_, HashMap<(LeaseName, ReplicaId), ScheduleGauges>> {
        lock(&self.0)
    }
}
