//! Assigns entries in the *roster*, the store's list of waiters, to a queue's *sharers*, the callers that
//! want shared access.
//!
//! Sharers that arrive close together use one entry. Otherwise an exclusive holder would cause two writes for
//! every sharer that it holds up.

use super::{
    choice::{Access, Demand},
    reads::STALE_AFTER,
};
use leasehold_core::{AttemptId, Moment};
use std::{collections::HashMap, time::Duration};

/// The most requests that one entry can cost. An entry is reused for that many round trips (100 ms at a
/// latency of 20 ms), because creating entries any faster would saturate the node's connections.
const REQUESTS_PER_ENTRY: u32 = 5;
/// The longest time for which an entry is reused. Reuse lets a sharer overtake exclusive waiters that arrived
/// after the entry was created, so this bounds the unfairness.
const MAX_REUSE_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct SharedEntries {
    /// How many sharers wait under each id.
    sharer_counts: HashMap<AttemptId, usize>,
    /// The entry that the next sharer may use.
    latest: Option<LatestEntry>,
}

#[derive(Debug, Clone, Copy)]
struct LatestEntry {
    id: AttemptId,
    priority: i32,
    created_at: Moment,
}

impl SharedEntries {
    /// Returns the entry id for a caller: the previous sharer's if that can be reused, or else `new_id`.
    /// `latency` is the duration of a read of the roster.
    pub(super) fn assign(
        &mut self,
        now: Moment,
        new_id: AttemptId,
        demand: &Demand,
        latency: Duration,
    ) -> AttemptId {
        if demand.access != Access::Shared {
            // Later sharers must be listed behind this caller, so they cannot reuse an earlier entry.
            self.latest = None;
            return new_id;
        }
        // A caller that asks only once is never listed.
        if demand.is_try() {
            return new_id;
        }

        let usable_for = (latency * REQUESTS_PER_ENTRY).clamp(STALE_AFTER, MAX_REUSE_TIME);
        let entry = match self.latest {
            Some(latest)
                if latest.priority == demand.priority && now.since(latest.created_at) < usable_for =>
            {
                latest
            }
            _ => LatestEntry { id: new_id, priority: demand.priority, created_at: now },
        };
        self.latest = Some(entry);
        *self.sharer_counts.entry(entry.id).or_default() += 1;
        entry.id
    }

    /// Records that a sharer has stopped waiting, and forgets its entry if no other sharer uses it.
    pub(super) fn on_left(&mut self, id: AttemptId) {
        let Some(count) = self.sharer_counts.get_mut(&id) else { return };
        *count -= 1;
        if *count == 0 {
            self.sharer_counts.remove(&id);
            self.latest.take_if(|latest| latest.id == id);
        }
    }

    /// Returns whether a sharer still waits under this id.
    pub(super) fn is_used(&self, id: AttemptId) -> bool {
        self.sharer_counts.contains_key(&id)
    }
}
