//! Where the demo's clients find the replicas. A replica that restarts gets a new address.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, PoisonError, RwLock},
};

/// Replica ids and their present addresses.
#[derive(Debug, Clone, Default)]
pub struct Directory(Arc<RwLock<BTreeMap<String, SocketAddr>>>);

impl Directory {
    /// Enters a replica, or its new address.
    pub fn enter(&self, replica: &str, addr: SocketAddr) {
        // No code panics under this lock; a map is whole after each insert.
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(replica.to_owned(), addr);
    }

    /// The present address of a replica.
    #[must_use]
    pub fn find(&self, replica: &str) -> Option<SocketAddr> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(replica).copied()
    }
}
