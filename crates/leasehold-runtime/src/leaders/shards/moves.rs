//! Decides when each shard begins to move to another member, for balance or because this replica leaves.
//!
//! This module limits the concurrent moves and backs off after failed ones. It does no I/O: `group::moving`
//! carries the moves out.

#[cfg(test)]
mod tests;

use crate::node::stop_plan::StopPlan;
use leasehold_core::{LeaseName, ReplicaId};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::time::Instant;

/// How many shards a replica that stays moves at once.
const MAX_MOVES: usize = 8;
/// How many shards a replica that leaves moves at once, unless it falls behind schedule.
const MAX_MOVES_WHEN_LEAVING: usize = 32;
/// The approximate limit on concurrent balancing moves to one replica, from all members together. Each member
/// gets an equal part, and at least one: 4 moves in a group of 8. The limit keeps their proposals from
/// overflowing the receiver's inbox, which holds 256 messages.
const MAX_ARRIVALS: usize = 32;
/// The first pause after a failed move. It doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The number of steps in which a leaving replica begins the moves that exceed its limit.
const LEAVE_STEPS: u32 = 8;

/// The member that is asked first to take a shard. A leaving replica may have nobody to ask.
pub(super) type Destination = Option<ReplicaId>;

/// Why shards move, which decides how many move at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A group with this number of members is being balanced.
    Balance { members: usize },
    /// This replica has the weight 0.
    Drain,
    /// This replica leaves the group, within the deadlines of the plan.
    Leave(StopPlan),
}

/// The queued and running moves of the shards that this replica leads.
#[derive(Default)]
pub(super) struct Moves {
    /// The moves that wait to begin, in one queue for each destination.
    due: BTreeMap<Destination, VecDeque<LeaseName>>,
    under_way: BTreeMap<LeaseName, Destination>,
    /// How many of the running moves go to each destination.
    arrivals: BTreeMap<Destination, usize>,
    /// How many moves have begun since this replica began to leave.
    begun_since_leaving: usize,
    backoffs: BTreeMap<LeaseName, Backoff>,
}

/// The back-off of a shard whose last move has failed.
struct Backoff {
    length: Duration,
    until: Instant,
}

impl Moves {
    /// Replaces the moves that are due.
    pub(super) fn set_due(&mut self, moves: impl IntoIterator<Item = (LeaseName, Destination)>) {
        self.due.clear();
        for (shard, to) in moves {
            if !self.under_way.contains_key(&shard) {
                self.due.entry(to).or_default().push_back(shard);
            }
        }
    }

    /// Returns the shards that are moving, with their destinations.
    pub(super) fn under_way(&self) -> impl Iterator<Item = (&LeaseName, Option<&ReplicaId>)> {
        self.under_way.iter().map(|(shard, to)| (shard, to.as_ref()))
    }

    pub(super) fn is_moving(&self, shard: &LeaseName) -> bool {
        self.under_way.contains_key(shard)
    }

    /// Marks as many due moves as the limits allow as running, and returns them. A move is dropped from the
    /// queue if `may_begin` refuses it, or if its shard is backing off and this replica is not leaving.
    pub(super) fn begin(
        &mut self,
        purpose: Purpose,
        now: Instant,
        may_begin: impl Fn(&LeaseName, Option<&ReplicaId>) -> bool,
    ) -> Vec<(LeaseName, Destination)> {
        let is_leaving = matches!(purpose, Purpose::Leave(_));
        let capacity = self.capacity(purpose, now);
        let mut new_moves = Vec::new();
        while new_moves.len() < capacity
            && let Some((shard, to)) = self.take_next(purpose)
        {
            let is_backing_off =
                !is_leaving && self.backoffs.get(&shard).is_some_and(|backoff| now < backoff.until);
            if !is_backing_off && may_begin(&shard, to.as_ref()) {
                *self.arrivals.entry(to.clone()).or_default() += 1;
                self.under_way.insert(shard.clone(), to.clone());
                new_moves.push((shard, to));
            }
        }
        if is_leaving {
            self.begun_since_leaving += new_moves.len();
        }
        new_moves
    }

    /// Returns how many moves may begin now.
    fn capacity(&self, purpose: Purpose, now: Instant) -> usize {
        let Purpose::Leave(plan) = purpose else { return MAX_MOVES.saturating_sub(self.under_way.len()) };
        if now >= plan.begin_until {
            return usize::MAX;
        }
        // All moves must have begun by `begin_until`, at an even pace. Exceed the limit when behind that
        // schedule, so that slow workers do not use up the time of other shards.
        let progress = (now - plan.since).div_duration_f64(plan.begin_until - plan.since);
        let total = self.begun_since_leaving + self.due.values().map(VecDeque::len).sum::<usize>();
        let overdue = ((total as f64 * progress) as usize).saturating_sub(self.begun_since_leaving);
        MAX_MOVES_WHEN_LEAVING.saturating_sub(self.under_way.len()).max(overdue)
    }

    /// Takes the next due shard of the destination with the fewest running moves.
    fn take_next(&mut self, purpose: Purpose) -> Option<(LeaseName, Destination)> {
        let limit = match purpose {
            Purpose::Balance { members } => (MAX_ARRIVALS / members).max(1),
            Purpose::Drain | Purpose::Leave(_) => usize::MAX,
        };
        let arrivals = |to: &Destination| self.arrivals.get(to).copied().unwrap_or(0);
        let queues = self.due.iter_mut().filter(|(to, shards)| !shards.is_empty() && arrivals(to) < limit);
        let (to, shards) = queues.min_by_key(|(to, _)| arrivals(to))?;
        Some((shards.pop_front()?, to.clone()))
    }

    /// Returns when a leaving replica must call [`begin`](Self::begin) again, even if no move has ended.
    /// Returns `None` if no move is waiting.
    pub(super) fn next_step(&self, plan: &StopPlan, now: Instant) -> Option<Instant> {
        let step = (plan.begin_until - plan.since) / LEAVE_STEPS;
        if self.due.values().all(VecDeque::is_empty) {
            return None;
        }
        Some(plan.begin_until.min(now + step))
    }

    /// Records a failed move, and returns its destination. The shard stays on this replica for a pause that
    /// grows with each failure.
    pub(super) fn on_failed(&mut self, shard: &LeaseName, now: Instant) -> Destination {
        let previous_length = self.backoffs.get(shard).map_or(Duration::ZERO, |backoff| backoff.length);
        let to = self.on_ended(shard);
        let length = leasehold_core::backoff::doubled(previous_length, 1, MAX_BACKOFF).max(MIN_BACKOFF);
        self.backoffs.insert(shard.clone(), Backoff { length, until: now + length });
        to
    }

    /// Forgets the shard's running move and its back-off. Returns the destination of the move, or `None` if
    /// there was no move or it had no destination.
    pub(super) fn on_ended(&mut self, shard: &LeaseName) -> Destination {
        self.backoffs.remove(shard);
        let to = self.under_way.remove(shard)?;
        match self.arrivals.get_mut(&to) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.arrivals.remove(&to),
        }
        to
    }
}
