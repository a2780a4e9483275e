//! The last reported state of each group of shards, from which its gauges are computed.
//!
//! Each shard is a lease, whose name begins with the prefix of its group.

use leasehold_core::internal::sync::lock;
use leasehold_runtime::{LeaseName, ReplicaId};
use opentelemetry::KeyValue;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
};

/// The maximum number of paused shards per group that get a time series.
pub(crate) const MAX_PAUSED_SERIES: usize = 16;

/// The gauges of one group on one replica.
#[derive(Debug)]
pub(crate) struct GroupGauges {
    /// The labels `lease`, which names the group, and `replica`.
    pub(crate) labels: [KeyValue; 2],
    /// The number of shards in the group.
    pub(crate) total: usize,
    /// The number of shards that this replica leads.
    pub(crate) led: usize,
    /// The number of shards that no live replica is known to hold.
    pub(crate) vacant: usize,
    /// Whether this replica gets almost no shards, because it keeps failing.
    pub(crate) quarantined: bool,
    /// The number of recent consecutive crashes of this replica.
    pub(crate) crashes: usize,
    /// Whether this replica cannot use its database, another opened resource, or a consumer's source or handler.
    pub(crate) lacks_database: bool,
    /// Whether the user's code that prepares this replica to lead is failing.
    pub(crate) fails_warm_ups: bool,
    /// `None` unless the replica balances by load.
    pub(crate) load: Option<f64>,
    /// The indexes or names of the paused shards, at most [`MAX_PAUSED_SERIES`].
    pub(crate) paused: Vec<String>,
}

/// The state of each group on each replica of this process. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Groups {
    gauges: Arc<Mutex<HashMap<(LeaseName, ReplicaId), GroupGauges>>>,
    /// The groups that have a metric label, by the prefix of their lease names. Entries are never removed,
    /// because the release of a shard may be reported after its group has ended.
    prefixes: Arc<RwLock<HashMap<String, LeaseName>>>,
}

impl Groups {
    pub(crate) fn gauges(&self) -> MutexGuard<'_, HashMap<(LeaseName, ReplicaId), GroupGauges>> {
        lock(&self.gauges)
    }

    /// Replaces the gauges of a group on a replica. The first call also registers the group's `prefix`.
    pub(crate) fn set(&self, group: &LeaseName, replica: &ReplicaId, prefix: &str, gauges: GroupGauges) {
        let is_new = self.gauges().insert((group.clone(), replica.clone()), gauges).is_none();
        if is_new {
            let mut prefixes = self.prefixes.write().unwrap_or_else(PoisonError::into_inner);
            prefixes.insert(prefix.to_owned(), group.clone());
        }
    }

    /// Returns the group of which this lease is a shard, by looking up each prefix that ends with a slash.
    pub(crate) fn group_of(&self, lease: &LeaseName) -> Option<LeaseName> {
        let name = lease.as_str();
        for (slash, _) in name.match_indices('/') {
            let prefixes = self.prefixes.read().unwrap_or_else(PoisonError::into_inner);
            if let Some(group) = prefixes.get(&name[..=slash]) {
                return Some(group.clone());
            }
        }
        None
    }
}
