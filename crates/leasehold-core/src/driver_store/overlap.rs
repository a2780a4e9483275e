//! Tells the renewals of a shared lease about each other's slow writes.
//!
//! A holder sends its next attempt beside a late one. Both expect the same version, so the second would lose,
//! and need another round trip to learn what this process already knows.

use crate::{LeaseName, lease::Lease, sync::lock};
use std::{
    collections::HashMap,
    future::pending,
    sync::{Arc, Mutex},
};
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct Overlaps(Mutex<HashMap<LeaseName, watch::Sender<State>>>);

#[derive(Default)]
struct State {
    /// How many renewals have begun.
    renewals: u64,
    confirmed: Option<Arc<RenewalWrite>>,
}

pub(super) struct RenewalWrite {
    pub(super) lease: Lease,
    /// How many renewals had begun before it was sent.
    renewals: u64,
}

/// One renewal among those of its lease.
pub(super) struct Overlap {
    state: watch::Sender<State>,
    number: u64,
}

/// The writes that are confirmed while a renewal runs.
pub(super) struct Confirmations(watch::Receiver<State>);

impl Overlaps {
    pub(super) fn begin(&self, name: &LeaseName) -> (Overlap, Confirmations) {
        let mut leases = lock(&self.0);
        // Unused entries are dropped before the map would grow.
        if leases.len() == leases.capacity() {
            leases.retain(|_, state| !state.is_closed());
            let used = leases.len();
            leases.reserve(used);
        }
        let state = leases.entry(name.clone()).or_default().clone();
        state.send_if_modified(|state| {
            state.renewals += 1;
            false
        });
        let number = state.borrow().renewals;
        let confirmations = Confirmations(state.subscribe());
        (Overlap { state, number }, confirmations)
    }
}

impl Overlap {
    /// Call this before the write is sent.
    pub(super) fn begin_write(&self, lease: Lease) -> RenewalWrite {
        RenewalWrite { lease, renewals: self.state.borrow().renewals }
    }

    pub(super) fn confirm(&self, write: RenewalWrite) {
        self.state.send_modify(|state| state.confirmed = Some(write.into()));
    }

    /// Trust counts from the beginning of a renewal, so only a write that was sent later can answer it (I7).
    pub(super) const fn precedes(&self, write: &RenewalWrite) -> bool {
        self.number <= write.renewals
    }

    pub(super) fn is_latest(&self) -> bool {
        self.number == self.state.borrow().renewals
    }
}

impl Confirmations {
    pub(super) async fn next(&mut self) -> Arc<RenewalWrite> {
        if self.0.changed().await.is_ok()
            && let Some(write) = self.0.borrow_and_update().confirmed.clone()
        {
            return write;
        }
        pending().await
    }
}
