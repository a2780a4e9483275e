//! Orders the callers that wait for a turn while the store is saturated.
//!
//! Callers that are alike share a [`Lane`], and the lanes are served in rotation, so that a batch does not
//! block requests. Within a lane, the oldest caller goes first, unless others have given up at its age. It
//! would then probably leave too before its answer arrives, so the newest goes first. Ordering by deadline is
//! not possible, because the node cannot see a `timeout` that wraps a call.

#[cfg(test)]
mod tests;

use leasehold_core::LeaseName;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    ops::Bound::{Excluded, Unbounded},
    time::Duration,
};
use tokio::time::Instant;

/// A caller goes first once it has waited this many times as long as any that has given up. So no overload
/// starves a caller that keeps waiting (I19 in `docs/invariants.md`).
const OUTWAITED_FACTOR: f64 = 1.1;

/// Starts a caller. Returns `false` if it is no longer wanted.
pub(crate) type Start = Box<dyn FnOnce() -> bool + Send>;

/// What the callers of one lane have in common.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Repeated requests and the clean-up.
    #[default]
    Retries,
    Holds {
        priority: i32,
        /// Waits that differ by less than a factor of two mostly have the same magnitude.
        wait_magnitude: u32,
    },
}

impl Lane {
    pub(crate) const fn of_hold(priority: i32, wait: Duration) -> Self {
        Self::Holds { priority, wait_magnitude: u64::BITS - wait.as_secs().leading_zeros() }
    }
}

/// The callers that wait for a turn. After it, those that want the same lease join that lease's *queue*, so
/// they are admitted together.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    callers: HashMap<u64, Caller>,
    /// The lanes that have callers.
    lanes: BTreeMap<Lane, Line>,
    last_served: Lane,
    /// The ids of the callers that will join each queue.
    by_queue: HashMap<LeaseName, BTreeSet<u64>>,
    /// The id of the latest caller. Ids are sequential.
    last_id: u64,
}

/// The callers of one lane. It is forgotten when the last of them has gone.
#[derive(Debug)]
struct Line {
    ids: BTreeSet<u64>,
    since: Instant,
    /// The longest time after which a caller has given up.
    patience: Option<Duration>,
}

struct Caller {
    lane: Lane,
    since: Instant,
    /// The lease queue that the caller will join, or `None` if it sends a request of its own.
    queue: Option<LeaseName>,
    start: Start,
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller").field("lane", &self.lane).field("queue", &self.queue).finish_non_exhaustive()
    }
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        debug_assert_eq!(self.callers.is_empty(), self.lanes.is_empty(), "each caller has a lane");
        self.callers.is_empty()
    }

    /// Adds a caller. Returns its id, and for how long its lane has not been empty.
    pub(super) fn push(
        &mut self,
        now: Instant,
        lane: Lane,
        queue: Option<LeaseName>,
        start: Start,
    ) -> (u64, Duration) {
        self.last_id += 1;
        if let Some(queue) = &queue {
            self.by_queue.entry(queue.clone()).or_default().insert(self.last_id);
        }
        self.callers.insert(self.last_id, Caller { lane, since: now, queue, start });
        let line =
            self.lanes.entry(lane).or_insert(Line { ids: BTreeSet::new(), since: now, patience: None });
        line.ids.insert(self.last_id);
        (self.last_id, now - line.since)
    }

    /// Removes a caller that gives up. Does nothing if it has been started.
    pub(super) fn give_up(&mut self, now: Instant, id: u64) {
        self.leave_queue(id);
        if let Some(caller) = self.remove(id) {
            self.on_caller_left(caller.lane, now - caller.since);
        }
    }

    /// Records that a caller has given up after `waited`, here or during its request.
    pub(super) fn on_caller_left(&mut self, lane: Lane, waited: Duration) {
        if let Some(line) = self.lanes.get_mut(&lane) {
            line.patience = line.patience.max(Some(waited));
        }
    }

    fn remove(&mut self, id: u64) -> Option<Caller> {
        let caller = self.callers.remove(&id)?;
        let line = self.lanes.get_mut(&caller.lane)?;
        line.ids.remove(&id);
        if line.ids.is_empty() {
            self.lanes.remove(&caller.lane);
        }
        Some(caller)
    }

    /// Separates a caller from the others of its queue, so that it is started alone.
    pub(super) fn leave_queue(&mut self, id: u64) {
        let Some(caller) = self.callers.get_mut(&id) else { return };
        let Some(queue) = caller.queue.take() else { return };
        let Some(ids) = self.by_queue.get_mut(&queue) else { return };
        ids.remove(&id);
        if ids.is_empty() {
            self.by_queue.remove(&queue);
        }
    }

    /// Returns the id of the caller whose turn it is.
    fn next_id(&mut self, now: Instant, is_probe: bool) -> Option<u64> {
        let later_lanes = self.lanes.range((Excluded(self.last_served), Unbounded));
        // A retry would likely meet the same broken shard again, and so show nothing about the others.
        let skips_retries = is_probe && self.lanes.len() > 1;
        let mut lanes = later_lanes.chain(&self.lanes);
        let (lane, line) = lanes.find(|(lane, _)| !(skips_retries && **lane == Lane::Retries))?;
        self.last_served = *lane;
        let oldest = line.ids.first()?;
        let age = now - self.callers[oldest].since;
        let may_leave = line.patience.is_some_and(|patience| age < patience.mul_f64(OUTWAITED_FACTOR));
        if may_leave { line.ids.last().copied() } else { Some(*oldest) }
    }

    /// Removes the next caller together with all others of its queue, oldest first, because the callers of
    /// one lease must be served in FIFO order.
    pub(super) fn take_next(&mut self, now: Instant, is_probe: bool) -> Vec<Start> {
        let Some(id) = self.next_id(now, is_probe) else { return Vec::new() };
        let same_queue = self.callers[&id].queue.as_ref().and_then(|queue| self.by_queue.remove(queue));
        let ids = same_queue.unwrap_or_else(|| BTreeSet::from([id]));
        ids.into_iter().filter_map(|id| self.remove(id)).map(|caller| caller.start).collect()
    }
}
