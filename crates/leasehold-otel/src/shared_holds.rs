//! How many sharers of each lease this process has.

use leasehold::{LeaseName, store::sync::lock};
use opentelemetry::{KeyValue, metrics::AsyncInstrument};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

/// It has only the leases that are shared now.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedHolds(Arc<Mutex<HashMap<LeaseName, Count>>>);

#[derive(Debug)]
struct Count {
    /// `None` above the limit of labels.
    label: Option<KeyValue>,
    holds: u64,
}

impl SharedHolds {
    pub(crate) fn add(&self, lease: &LeaseName, label: Option<KeyValue>, change: i64) {
        let mut counts = lock(&self.0);
        let count = counts.entry(lease.clone()).or_insert(Count { label, holds: 0 });
        count.holds = count.holds.saturating_add_signed(change);
        if count.holds == 0 {
            counts.remove(lease);
        }
    }

    pub(crate) fn contains(&self, lease: &LeaseName) -> bool {
        lock(&self.0).contains_key(lease)
    }

    pub(crate) fn observe(&self, gauge: &dyn AsyncInstrument<u64>) {
        for count in lock(&self.0).values() {
            if let Some(label) = &count.label {
                gauge.observe(count.holds, std::slice::from_ref(label));
            }
        }
    }
}
