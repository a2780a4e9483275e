//! The last reported health of this process's listeners, from which their gauges are computed.
//!
//! A listener is the server through which other replicas call this one.

use leasehold_core::internal::sync::lock;
use leasehold_runtime::ReplicaId;
use opentelemetry::KeyValue;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

/// The last reported health of one listener.
#[derive(Debug)]
pub(crate) struct Listener {
    /// The labels `replica` and `listener`.
    pub(crate) labels: [KeyValue; 2],
    /// Why other replicas cannot call this listener: `certificate` or `address`. `None` if it is healthy.
    pub(crate) unfit_cause: Option<&'static str>,
    /// The time until the certificate expires, if there is one.
    pub(crate) expires_in: Option<Duration>,
    /// Whether the certificate has expired, or expires soon.
    pub(crate) is_expiring: bool,
}

/// The listeners by replica and address. Clones share the map.
#[derive(Debug, Clone, Default)]
pub(crate) struct Listeners(Arc<Mutex<HashMap<(ReplicaId, String), Listener>>>);

impl Listeners {
    pub(crate) fn lock(&self) -> MutexGuard<'_, HashMap<(ReplicaId, String), Listener>> {
        lock(&self.0)
    }
}
