//! Keeps a shard that cannot move, or a member that cannot receive, from holding up the rest of the plan.
//!
//! Only the holder knows of a failed move. So it departs from the common plan, and invites the receiver.

use super::{Shard, View, costs_of};
use crate::{
    presence::Share,
    shards::assignment::{self, by_load},
};
use leasehold_core::{LeaseName, ReplicaId};
use std::{collections::BTreeSet, time::Duration};

impl Shard {
    /// The shards with the lowest value move first. A suspect should stay, because a handoff clears the suspicion.
    const fn reluctance(&self) -> u32 {
        self.failed_moves + self.is_suspect as u32
    }
}

/// Lets other shards of the member `me` move in place of those that had better stay. `can_replace` gets the
/// positions of a substitute and of a planned shard.
pub(super) fn substitute(
    shards: &mut [&mut Shard],
    me: &ReplicaId,
    can_replace: impl Fn(usize, usize) -> bool,
) {
    let held = (0..shards.len()).filter(|&at| shards[at].holder() == Some(me) && !shards[at].is_on_probation);
    let (mut staying, leaving): (Vec<_>, Vec<_>) =
        held.partition(|&at| shards[at].target.as_ref() == Some(me));
    staying.sort_by_key(|&at| shards[at].reluctance());
    for planned in leaving {
        let reluctance = shards[planned].reluctance();
        let mut better = staying.iter().take_while(|&&at| shards[at].reluctance() < reluctance);
        if let Some(position) = better.position(|&at| can_replace(at, planned)) {
            let substitute = staying.remove(position);
            shards[substitute].target = shards[planned].target.replace(me.clone());
            shards[substitute].is_substitute = true;
        }
    }
}

impl View {
    /// The receiver has not got ready for this shard. That counts once the attempts have used up the `patience`.
    pub(in crate::shards) fn on_move_failed(&mut self, name: &LeaseName, took: Duration, patience: Duration) {
        let Some(shard) = self.shards.get_mut(name) else { return };
        shard.tried_for += took;
        if shard.tried_for >= patience {
            shard.tried_for = Duration::ZERO;
            shard.failed_moves += 1;
            self.has_targets = false;
        }
    }

    /// A member with the weight 0 has no substitutes. It asks the other members in turn.
    pub(in crate::shards) fn next_receiver(&self, name: &LeaseName) -> Option<ReplicaId> {
        let shard = self.shards.get(name)?;
        if shard.failed_moves == 0 {
            return shard.target.clone();
        }
        self.successors(name).into_iter().cycle().nth(shard.failed_moves as usize)
    }

    /// Whether the plan of the receiver may not give it the shard. Members that count shards otherwise agree.
    pub(in crate::shards) fn needs_invitation(&self, name: &LeaseName) -> bool {
        self.is_by_load
            || self.shards.get(name).is_some_and(|shard| shard.is_substitute || shard.failed_moves > 0)
    }

    /// Whether the members that wait for no shard would move some among themselves, if they were alone.
    pub(in crate::shards) fn blocks_others(&self) -> bool {
        let pending = self.shards.values().filter(|shard| shard.owner != shard.target);
        let waiting: BTreeSet<_> =
            pending.filter_map(|shard| shard.target.as_ref()).chain([&self.me]).collect();
        let (ids, members): (Vec<_>, Vec<_>) =
            self.takers.iter().filter(|(taker, _)| !waiting.contains(taker)).cloned().unzip();
        let index = |replica: &ReplicaId| ids.binary_search(replica).ok();
        let takes_part = |holder: &ReplicaId| {
            index(holder).is_some() || self.members.get(holder) == Some(&Share::Draining)
        };
        let held = self.shards.values().filter(|shard| shard.holder().is_some_and(takes_part));
        let shards: Vec<_> = held.clone().map(|shard| shard.for_plan(index)).collect();
        let targets = match &self.loads {
            Some(loads) if self.is_by_load => by_load::targets(&members, &shards, &costs_of(held, loads)),
            _ => assignment::targets(&members, &shards),
        };
        shards.iter().zip(targets).any(|(shard, target)| shard.owner != target)
    }
}
