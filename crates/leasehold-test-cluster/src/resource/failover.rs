//! A failover of a test resource to a standby that is behind.

use super::{TestResource, topic::Stored};
use crate::{lock, log::LOG};
use leasehold_core::internal::feed::destination::{Key, Row};
use std::{collections::HashMap, fmt, sync::atomic::Ordering::Relaxed};

/// The data of a [`TestResource`] at one moment, as a standby has it that receives nothing more.
pub struct Snapshot<T> {
    state: T,
    rows: HashMap<Key, Row>,
    topics: Stored,
}

impl<T: Send + 'static> TestResource<T> {
    /// Copies the state, the offsets, the topics and the queues of relays at once, for [`fail_over`](Self::fail_over).
    #[must_use]
    pub fn snapshot(&self) -> Snapshot<T>
    where
        T: Clone,
    {
        self.with(|state| Snapshot {
            state: state.clone(),
            rows: lock(&self.0.progress).clone(),
            topics: lock(&self.0.topics.stored).clone(),
        })
    }

    /// Loses all commits since the snapshot, at once. Topics then give the lost numbers to other records.
    ///
    /// The open transactions of consumers fail. Fencing tokens that were refused stay refused, and any other write
    /// that is under way can still take effect.
    pub fn fail_over(&self, snapshot: Snapshot<T>) {
        LOG.with_borrow_mut(|log| log.note("a test resource fails over"));
        self.with(|state| {
            *state = snapshot.state;
            *lock(&self.0.progress) = snapshot.rows;
            *lock(&self.0.topics.stored) = snapshot.topics;
            self.0.failovers.fetch_add(1, Relaxed);
        });
    }
}

impl<T> fmt::Debug for Snapshot<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").finish_non_exhaustive()
    }
}
