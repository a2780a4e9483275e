//! Remembers the *floor* of each lease: the highest fencing token that this node has seen.

use crate::observe::origins::MAX_REMEMBERED_LEASES;
use leasehold_core::{Fence, LeaseName, internal::sync::lock};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

/// The floors by lease. Acquire requests carry the floor, so that tokens keep growing even if the store has
/// lost its counter. Clones share the same map.
#[derive(Debug, Clone, Default)]
pub(crate) struct Floors(Arc<Mutex<HashMap<LeaseName, Floor>>>);

#[derive(Debug)]
struct Floor {
    fence: Fence,
    /// The setting of the node's last request for the lease.
    forget_after: Option<Duration>,
}

impl Floors {
    /// Returns the floor of `name`, or `None` if no token was seen or the floor was evicted.
    pub(crate) fn get(&self, name: &LeaseName) -> Option<Fence> {
        lock(&self.0).get(name).map(|floor| floor.fence)
    }

    /// Returns how long the store should keep `name` after a term that only raises its counter.
    pub(crate) fn forget_after(&self, name: &LeaseName) -> Option<Duration> {
        lock(&self.0).get(name)?.forget_after
    }

    /// Raises the floor of `name` to at least `fence`, if given.
    pub(crate) fn raise(&self, name: &LeaseName, fence: Option<Fence>) {
        self.raise_and(name, fence, |_| {});
    }

    /// Like [`Self::raise`], and remembers the setting of the request that has seen the token.
    pub(crate) fn on_request(&self, name: &LeaseName, fence: Option<Fence>, forget_after: Option<Duration>) {
        self.raise_and(name, fence, |floor| floor.forget_after = forget_after);
    }

    /// A full map is cleared first, to bound its memory.
    fn raise_and(&self, name: &LeaseName, fence: Option<Fence>, update: impl FnOnce(&mut Floor)) {
        let Some(fence) = fence else { return };
        let mut floors = lock(&self.0);
        if floors.len() >= MAX_REMEMBERED_LEASES && !floors.contains_key(name) {
            floors.clear();
        }
        let floor = floors.entry(name.clone()).or_insert(Floor { fence, forget_after: None });
        floor.fence = fence.max(floor.fence);
        update(floor);
    }
}
