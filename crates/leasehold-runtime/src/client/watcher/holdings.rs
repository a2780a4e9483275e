//! Observes the leases that this node holds, with one watch for all of them.
//!
//! When the watch suggests that a lease was lost, its holder renews at once to find out. This only speeds up
//! detection: if an event is missed, the next regular renewal detects the loss.

use super::{WatcherMsg, listen};
use crate::{client::handle::StoreHandle, support::reply::Callback};
use leasehold_core::{
    AttemptId, Claim, Fence, LeaseName, LeaseRecord, NameSet, Scope, internal::sync::AbortOnDrop,
};
use ractor::ActorRef;
use std::collections::HashMap;

/// This node's *claims*, the store's records that it holds a lease, each with a callback to its holder.
#[derive(Default)]
pub(super) struct Holdings {
    held: HashMap<LeaseName, Holding>,
    /// The leases that the store's watch covers. Equals the keys of `held` until [`Self::close`].
    names: NameSet,
    /// The task that reads the watch. It starts when the first lease is held.
    listener: Option<AbortOnDrop>,
}

/// The parts of a claim that are compared with records. Kept small, because a node may hold ten thousand
/// leases.
struct Holding {
    fence: Fence,
    attempt: AttemptId,
    /// Receives a record that contradicts the claim, or `None` if this node was granted the lease again.
    on_conflict: Callback<Option<LeaseRecord>>,
}

impl Holdings {
    /// Starts watching a claim, and opens the watch if necessary. An earlier claim to the same lease is
    /// replaced, and its holder notified.
    pub(super) fn add(
        &mut self,
        claim: Claim,
        on_conflict: Callback<Option<LeaseRecord>>,
        store: &StoreHandle,
        watcher: &ActorRef<WatcherMsg>,
    ) {
        let Claim { name, fence, attempt, .. } = claim;
        // Re-insert the name, so that the watch reads the lease again even if an earlier term had registered
        // it. A change to this claim may have been reported before this call.
        self.names.remove(&name);
        self.names.insert(name.clone());
        let earlier = self.held.insert(name, Holding { fence, attempt, on_conflict });
        if let Some(earlier) = earlier {
            // An earlier term of this node, whose lease was granted again.
            earlier.on_conflict.call(None);
        }
        if self.listener.is_none() {
            let scope = Scope::Live(self.names.clone());
            self.listener = Some(listen(store, scope, watcher.clone(), WatcherMsg::ObservedHeld));
        }
    }

    /// Stops watching the claim that `attempt` has acquired.
    pub(super) fn remove(&mut self, name: &LeaseName, attempt: AttemptId) {
        // Compare the attempt, because a later claim of this node may have replaced the entry.
        if self.held.get(name).is_some_and(|holding| holding.attempt == attempt) {
            self.held.remove(name);
            self.names.remove(name);
        }
    }

    /// Notifies the lease's holder if `record` contradicts its claim.
    pub(super) fn on_record(&self, record: &LeaseRecord) {
        if let Some(holding) = self.held.get(&record.name)
            && holding.is_contradicted_by(record)
        {
            holding.on_conflict.call(Some(record.clone()));
        }
    }

    /// Closes the watch, and forgets all claims without notifying their holders.
    pub(super) fn close(&mut self) {
        self.listener = None;
        self.held.clear();
    }
}

impl Holding {
    /// Returns whether the record shows anything but this claim. Records from before the claim do not count.
    fn is_contradicted_by(&self, record: &LeaseRecord) -> bool {
        let is_same = record.claim().is_some_and(|claim| claim.attempt == self.attempt);
        let is_older = record.counter.is_some_and(|counter| counter < self.fence);
        !is_same && !is_older
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{LeaseState, ReplicaId};
    use std::time::Duration;

    fn record(counter: Option<u64>, state: LeaseState) -> LeaseRecord {
        let counter = counter.map(|counter| Fence::new(counter).unwrap());
        LeaseRecord { counter, state, ..LeaseRecord::unknown(LeaseName::new("l").unwrap()) }
    }

    fn held(fence: u64, attempt: u8) -> LeaseRecord {
        let claim = Claim {
            name: LeaseName::new("l").unwrap(),
            replica: ReplicaId::new("a").unwrap(),
            attempt: AttemptId::from_bytes([attempt; 16]),
            fence: Fence::new(fence).unwrap(),
        };
        let (remaining, held_for) = (Duration::ZERO, Duration::ZERO);
        record(Some(fence), LeaseState::Held { claim, remaining, held_for, crash_witness: false })
    }

    #[test]
    fn differing_record_contradicts_claim_unless_older() {
        let (fence, attempt) = (Fence::new(7).unwrap(), AttemptId::from_bytes([1; 16]));
        let holding = Holding { fence, attempt, on_conflict: Callback::new(drop) };
        let reserved =
            || LeaseState::Reserved { successor: ReplicaId::new("b").unwrap(), remaining: Duration::ZERO };
        for (is_contradicted, seen) in [
            (false, held(7, 1)),
            (true, held(8, 2)),
            // The store lost its counter, and issued the number again.
            (true, held(7, 2)),
            (true, record(Some(7), LeaseState::Vacant)),
            (true, record(Some(7), reserved())),
            (true, record(Some(9), LeaseState::Vacant)),
            (true, record(None, LeaseState::Vacant)),
            (false, held(6, 2)),
            (false, record(Some(6), LeaseState::Vacant)),
            (false, record(Some(6), reserved())),
        ] {
            assert_eq!(holding.is_contradicted_by(&seen), is_contradicted, "{seen:?}");
        }
    }
}
