//! Counts this process's shared holds of each lease, for the gauge `leasehold.shared.holds`.
//!
//! A shared hold is one use of a lease in shared mode, like a read guard of a read-write lock.

use leasehold_core::internal::sync::lock;
use leasehold_runtime::LeaseName;
use opentelemetry::{KeyValue, metrics::AsyncInstrument};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

/// The counts by lease. A lease is removed when its last shared hold ends.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedHolds(Arc<Mutex<HashMap<LeaseName, Count>>>);

#[derive(Debug)]
struct Count {
    /// The lease's label; `None` if the limit of labels was reached.
    label: Option<KeyValue>,
    holds: u64,
}

impl SharedHolds {
    /// Adjusts the count of a lease by `change`, which is negative when holds end. `label` is used only if
    /// the lease has no entry yet.
    pub(crate) fn add(&self, lease: &LeaseName, label: Option<KeyValue>, change: i64) {
        let mut counts = lock(&self.0);
        let count = counts.entry(lease.clone()).or_insert(Count { label, holds: 0 });
        count.holds = count.holds.saturating_add_signed(change);
        if count.holds == 0 {
            counts.remove(lease);
        }
    }

    /// Whether this process currently holds `lease` in shared mode.
    pub(crate) fn contains(&self, lease: &LeaseName) -> bool {
        lock(&self.0).contains_key(lease)
    }

    /// Reports the count of each lease that has a label.
    pub(crate) fn observe(&self, gauge: &dyn AsyncInstrument<u64>) {
        for count in lock(&self.0).values() {
            if let Some(label) = &count.label {
                gauge.observe(count.holds, std::slice::from_ref(label));
            }
        }
    }
}
