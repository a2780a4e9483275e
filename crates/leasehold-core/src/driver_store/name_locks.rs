//! An async mutex for each lease name.
//!
//! The holders of a shared lease all write the same entry of the store. Those in one process take this mutex
//! to join and leave one at a time. Each then finds the current entry in the cache, and needs a single swap.

use crate::{LeaseName, sync::lock};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};
use tokio::sync::OwnedMutexGuard;

/// A map of per-lease mutexes. Unused ones are removed lazily.
#[derive(Default)]
pub(super) struct NameLocks(Mutex<HashMap<LeaseName, Arc<tokio::sync::Mutex<()>>>>);

impl NameLocks {
    /// Waits for the mutex of `name`, which is created on first use.
    pub(super) fn lock(&self, name: &LeaseName) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        let mut locks = lock(&self.0);
        // Before the map would grow, drop the mutexes that nobody holds or waits for. Then reserve as many
        // slots as are in use, so that the cost of this scan is amortized.
        if locks.len() == locks.capacity() {
            locks.retain(|_, mutex| Arc::strong_count(mutex) > 1);
            let in_use_count = locks.len();
            locks.reserve(in_use_count);
        }
        locks.entry(name.clone()).or_default().clone().lock_owned()
    }
}
