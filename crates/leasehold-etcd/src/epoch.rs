//! Detects leader elections in the etcd cluster, from the raft term in the header of each answer.
//!
//! Only the leader tracks the expiry of etcd leases. A leader that wakes from a freeze may revoke those that
//! have expired by its own timers, although its successor has kept them alive. So a keep-alive counts only if
//! the cluster had one leader from before the grant until after that keep-alive.

use leasehold_core::internal::sync::lock;
use std::sync::Mutex;

/// A period in which all answers had the same raft term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Epoch {
    raft_term: u64,
    /// Counts the changes of the raft term. A term can recur, in a late answer or after a restore, but an
    /// epoch must not.
    number: u64,
}

/// The epoch of the latest answer.
#[derive(Default)]
pub(crate) struct CurrentEpoch(Mutex<Epoch>);

impl CurrentEpoch {
    pub(crate) fn get(&self) -> Epoch {
        *lock(&self.0)
    }

    /// Records the raft term of an answer, and begins a new epoch if it differs from the previous one.
    pub(crate) fn on_answer(&self, raft_term: u64) {
        let mut epoch = lock(&self.0);
        if epoch.raft_term != raft_term {
            *epoch = Epoch { raft_term, number: epoch.number + 1 };
        }
    }
}
