//! When each shard begins to move, for balance or because this replica leaves. It does no I/O.

#[cfg(test)]
mod tests;

use crate::stop_plan::StopPlan;
use leasehold_core::{LeaseName, ReplicaId};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::time::Instant;

/// How many shards a replica that stays moves at once.
const AT_ONCE: usize = 8;
/// How many shards a replica that leaves moves at once, while it has time.
const AT_ONCE_WHEN_LEAVING: usize = 32;
/// How many shards all owners together move to one replica at once, roughly. Its inbox holds 256 messages.
const ARRIVALS: usize = 32;
/// The first pause after a move that failed.
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// In so many steps, a replica that leaves begins the moves that exceed its limit.
const STEPS: u32 = 8;

/// The member that is asked first. A replica that leaves may have none.
pub(super) type Destination = Option<ReplicaId>;

/// Why shards move, which decides how many move at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// In a group with so many members.
    Balance {
        members: usize,
    },
    /// This replica has the weight 0.
    Drain,
    Leave(StopPlan),
}

#[derive(Default)]
pub(super) struct Moves {
    due: BTreeMap<Destination, VecDeque<LeaseName>>,
    under_way: BTreeMap<LeaseName, Destination>,
    /// How many of those go to each destination.
    arrivals: BTreeMap<Destination, usize>,
    /// How many moves have begun since this replica leaves.
    departed: usize,
    pauses: BTreeMap<LeaseName, Pause>,
}

struct Pause {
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

    pub(super) fn under_way(&self) -> impl Iterator<Item = (&LeaseName, Option<&ReplicaId>)> {
        self.under_way.iter().map(|(shard, to)| (shard, to.as_ref()))
    }

    pub(super) fn is_moving(&self, shard: &LeaseName) -> bool {
        self.under_way.contains_key(shard)
    }

    /// Returns the moves that begin now. One that `may_begin` refuses is no longer due.
    pub(super) fn begin(
        &mut self,
        purpose: Purpose,
        now: Instant,
        may_begin: impl Fn(&LeaseName, Option<&ReplicaId>) -> bool,
    ) -> Vec<(LeaseName, Destination)> {
        let leaves = matches!(purpose, Purpose::Leave(_));
        let room = self.room(purpose, now);
        let mut begun = Vec::new();
        while begun.len() < room
            && let Some((shard, to)) = self.take_next(purpose)
        {
            let is_paused = !leaves && self.pauses.get(&shard).is_some_and(|pause| now < pause.until);
            if !is_paused && may_begin(&shard, to.as_ref()) {
                *self.arrivals.entry(to.clone()).or_default() += 1;
                self.under_way.insert(shard.clone(), to.clone());
                begun.push((shard, to));
            }
        }
        if leaves {
            self.departed += begun.len();
        }
        begun
    }

    /// How many moves may begin now.
    fn room(&self, purpose: Purpose, now: Instant) -> usize {
        let Purpose::Leave(plan) = purpose else { return AT_ONCE.saturating_sub(self.under_way.len()) };
        if now >= plan.begin_until {
            return usize::MAX;
        }
        // Slow workers must not use up the time of others.
        let progress = (now - plan.since).div_duration_f64(plan.begin_until - plan.since);
        let all = self.departed + self.due.values().map(VecDeque::len).sum::<usize>();
        let overdue = ((all as f64 * progress) as usize).saturating_sub(self.departed);
        AT_ONCE_WHEN_LEAVING.saturating_sub(self.under_way.len()).max(overdue)
    }

    /// The next shard for the destination that gets the fewest.
    fn take_next(&mut self, purpose: Purpose) -> Option<(LeaseName, Destination)> {
        let limit = match purpose {
            Purpose::Balance { members } => (ARRIVALS / members).max(1),
            Purpose::Drain | Purpose::Leave(_) => usize::MAX,
        };
        let arrivals = |to: &Destination| self.arrivals.get(to).copied().unwrap_or(0);
        let open = self.due.iter_mut().filter(|(to, shards)| !shards.is_empty() && arrivals(to) < limit);
        let (to, shards) = open.min_by_key(|(to, _)| arrivals(to))?;
        Some((shards.pop_front()?, to.clone()))
    }

    /// When a replica that leaves must next [begin](Self::begin) moves, even if none has ended.
    pub(super) fn next_step(&self, plan: &StopPlan, now: Instant) -> Option<Instant> {
        let step = (plan.begin_until - plan.since) / STEPS;
        self.due.values().any(|shards| !shards.is_empty()).then(|| plan.begin_until.min(now + step))
    }

    /// The shard stays for a time that grows with each failure. Returns where it should have gone.
    pub(super) fn on_failed(&mut self, shard: &LeaseName, now: Instant) -> Destination {
        let last = self.pauses.get(shard).map_or(Duration::ZERO, |pause| pause.length);
        let to = self.on_ended(shard);
        let length = (last * 2).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        self.pauses.insert(shard.clone(), Pause { length, until: now + length });
        to
    }

    /// The shard has moved, or its election has ended. Returns the destination of its move.
    pub(super) fn on_ended(&mut self, shard: &LeaseName) -> Destination {
        self.pauses.remove(shard);
        let to = self.under_way.remove(shard)?;
        match self.arrivals.get_mut(&to) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.arrivals.remove(&to),
        }
        to
    }
}
