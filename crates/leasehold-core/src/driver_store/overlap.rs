//! Lets concurrent renewals of a shared lease, in one process, use each other's writes.
//!
//! If a renewal is slow, the holder sends a second one while the first is still in flight. Both expect the
//! same version, so the second would lose its compare-and-swap, and need another round trip to learn what
//! this process already knows.
//!
//! So the renewals of a lease are numbered, and share a `watch` channel. A renewal publishes its successful
//! write there, and the renewals that began before that write was sent can take it as their answer.

use crate::{LeaseName, lease::Lease, sync::lock};
use std::{
    collections::HashMap,
    future::pending,
    sync::{Arc, Mutex},
};
use tokio::sync::watch;

/// The renewals in progress, by lease.
#[derive(Default)]
pub(super) struct Overlaps(Mutex<HashMap<LeaseName, watch::Sender<State>>>);

/// The value of the channel that the renewals of one lease share.
#[derive(Default)]
struct State {
    /// How many renewals have begun.
    renewals_begun: u64,
    /// The latest write that was passed to [`Overlap::confirm`].
    confirmed: Option<Arc<RenewalWrite>>,
}

/// A state of the lease that a renewal writes to the store.
pub(super) struct RenewalWrite {
    pub(super) lease: Lease,
    /// How many renewals had begun before this write was sent.
    renewals_begun: u64,
}

/// The handle of one renewal.
pub(super) struct Overlap {
    state_tx: watch::Sender<State>,
    /// The value of [`State::renewals_begun`] just after this renewal was counted.
    sequence_number: u64,
}

/// The writes that are confirmed while a renewal runs.
pub(super) struct Confirmations(watch::Receiver<State>);

impl Overlaps {
    /// Registers a new renewal of the lease `name`.
    pub(super) fn begin(&self, name: &LeaseName) -> (Overlap, Confirmations) {
        let mut leases = lock(&self.0);
        // Before the map would grow, drop the leases without a renewal in progress. Then reserve as many
        // slots as are in use, so that the cost of this scan is amortized.
        if leases.len() == leases.capacity() {
            leases.retain(|_, state_tx| !state_tx.is_closed());
            let live_count = leases.len();
            leases.reserve(live_count);
        }

        // Count the renewal without waking the receivers, which wait only for confirmed writes.
        let state_tx = leases.entry(name.clone()).or_default().clone();
        state_tx.send_if_modified(|state| {
            state.renewals_begun += 1;
            false
        });
        let sequence_number = state_tx.borrow().renewals_begun;
        let confirmations = Confirmations(state_tx.subscribe());
        (Overlap { state_tx, sequence_number }, confirmations)
    }
}

impl Overlap {
    /// Records which renewals a write can answer. Call this before the write is sent.
    pub(super) fn begin_write(&self, lease: Lease) -> RenewalWrite {
        RenewalWrite { lease, renewals_begun: self.state_tx.borrow().renewals_begun }
    }

    /// Tells the other renewals that the store has accepted `write`.
    pub(super) fn confirm(&self, write: RenewalWrite) {
        self.state_tx.send_modify(|state| state.confirmed = Some(write.into()));
    }

    /// Returns whether this renewal began before `write` was sent. A holder counts its ttl from the beginning
    /// of the renewal, so an earlier write may not extend the lease far enough.
    pub(super) const fn precedes(&self, write: &RenewalWrite) -> bool {
        self.sequence_number <= write.renewals_begun
    }

    /// Returns whether no renewal of this lease has begun after this one.
    pub(super) fn is_latest(&self) -> bool {
        self.sequence_number == self.state_tx.borrow().renewals_begun
    }
}

impl Confirmations {
    /// Waits for the next confirmed write. Never returns if the channel is closed. Cancel safe.
    pub(super) async fn next(&mut self) -> Arc<RenewalWrite> {
        if self.0.changed().await.is_ok()
            && let Some(write) = self.0.borrow_and_update().confirmed.clone()
        {
            return write;
        }
        pending().await
    }
}
