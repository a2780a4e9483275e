//! Orders the callers that wait for admission while the store is saturated.
//!
//! The order is normally FIFO. It switches to LIFO while callers are giving up, because the oldest caller
//! would probably give up too before its answer arrives. Ordering by deadline is not possible, because the
//! node cannot see a `timeout` that wraps a call.

use leasehold_core::LeaseName;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    time::Duration,
};
use tokio::time::Instant;

/// For how long the newest callers go first after one has given up.
const NEWEST_FIRST_FOR: Duration = Duration::from_secs(1);
/// One in this many admissions goes to the oldest caller, so that no overload starves a caller that keeps
/// waiting (I19 in `docs/invariants.md`).
const OLDEST_EVERY: u64 = 32;

/// Starts a caller's hold. Returns `false` if the hold is no longer wanted.
pub(crate) type StartHold = Box<dyn FnOnce() -> bool + Send>;

/// The callers that wait for admission. After it, those that want the same lease join that lease's *queue*,
/// so they are admitted together.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The callers by id. Ids are sequential, so the oldest caller comes first.
    callers: BTreeMap<u64, Caller>,
    /// The ids of the callers that will join each queue.
    by_queue: HashMap<LeaseName, BTreeSet<u64>>,
    /// The id of the latest caller.
    last_id: u64,
    /// Counts the calls of `take_next`, for [`OLDEST_EVERY`].
    take_count: u64,
    /// Until when the order is LIFO.
    newest_first_until: Option<Instant>,
    /// Since when the newest callers have gone first without a break.
    newest_first_since: Option<Instant>,
}

struct Caller {
    /// The lease queue that the caller will join, or `None` if it sends a request of its own.
    queue: Option<LeaseName>,
    start: StartHold,
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller").field("queue", &self.queue).finish_non_exhaustive()
    }
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.callers.is_empty()
    }

    /// Returns whether callers have kept giving up for longer than [`NEWEST_FIRST_FOR`]. Callers that all
    /// give up at one moment are only a burst.
    pub(super) fn has_lasting_overload(&self, now: Instant) -> bool {
        self.is_newest_first(now)
            && self.newest_first_since.is_some_and(|since| now - since > NEWEST_FIRST_FOR)
    }

    fn is_newest_first(&self, now: Instant) -> bool {
        self.newest_first_until.is_some_and(|until| now < until)
    }

    /// Adds a caller, and returns its id.
    pub(super) fn push(&mut self, queue: Option<LeaseName>, start: StartHold) -> u64 {
        self.last_id += 1;
        if let Some(queue) = &queue {
            self.by_queue.entry(queue.clone()).or_default().insert(self.last_id);
        }
        self.callers.insert(self.last_id, Caller { queue, start });
        self.last_id
    }

    /// Removes a caller that gives up, and switches to LIFO order. Does nothing if it has been started.
    pub(super) fn give_up(&mut self, id: u64, now: Instant) {
        self.leave_queue(id);
        if self.callers.remove(&id).is_some() {
            self.on_caller_gave_up(now);
        }
    }

    /// Switches to LIFO order for [`NEWEST_FIRST_FOR`], because a caller has given up or is about to.
    pub(super) fn on_caller_gave_up(&mut self, now: Instant) {
        if !self.is_newest_first(now) {
            self.newest_first_since = Some(now);
        }
        self.newest_first_until = Some(now + NEWEST_FIRST_FOR);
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

    /// Removes the next caller together with all others of its queue, oldest first, because the callers of
    /// one lease must be served in FIFO order.
    pub(super) fn take_next(&mut self, now: Instant) -> Vec<StartHold> {
        self.take_count += 1;
        let is_newest_next = self.is_newest_first(now) && !self.take_count.is_multiple_of(OLDEST_EVERY);
        let next =
            if is_newest_next { self.callers.last_key_value() } else { self.callers.first_key_value() };
        let Some((&id, caller)) = next else { return Vec::new() };
        let same_queue = caller.queue.as_ref().and_then(|queue| self.by_queue.remove(queue));
        let ids = same_queue.unwrap_or_else(|| BTreeSet::from([id]));
        ids.iter().filter_map(|id| self.callers.remove(id)).map(|caller| caller.start).collect()
    }
}
