//! Remembers the *floor* of each lease: the highest fencing token that this node has seen.

use crate::observe::origins::MAX_REMEMBERED_LEASES;
use leasehold_core::{Fence, LeaseName, sync::lock};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

/// The floors by lease. Acquire requests carry the floor, so that tokens keep growing even if the store has
/// lost its counter. Clones share the same map.
#[derive(Debug, Clone, Default)]
pub(crate) struct Floors(Arc<Mutex<HashMap<LeaseName, Fence>>>);

impl Floors {
    /// Returns the floor of `name`, or `None` if no token was seen or the floor was evicted.
    pub(crate) fn get(&self, name: &LeaseName) -> Option<Fence> {
        lock(&self.0).get(name).copied()
    }

    /// Raises the floor of `name` to at least `fence`, if given. A full map is cleared first, to bound its
    /// memory.
    pub(crate) fn raise(&self, name: &LeaseName, fence: Option<Fence>) {
        let Some(fence) = fence else { return };
        let mut floors = lock(&self.0);
        if floors.len() >= MAX_REMEMBERED_LEASES && !floors.contains_key(name) {
            floors.clear();
        }
        let floor = floors.entry(name.clone()).or_insert(fence);
        *floor = fence.max(*floor);
    }
}
