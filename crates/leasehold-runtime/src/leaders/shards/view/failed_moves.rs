//! Keeps a shard that cannot move, or a member that cannot receive, from holding up the rest of the plan.
//!
//! All members compute the same *plan*, which gives each shard a *target*: the member that should lead it.
//! But only the holder knows that a move has failed. So it departs from the plan, and offers another shard or
//! asks another member. The receiver does not expect that shard, so the holder *invites* it to campaign.
//!
//! The other members plan again when they see such a *substitute* move. The holder must do so too, or it
//! would go on offering shards for which their former targets no longer campaign.

use super::{Shard, View};
use crate::{
    leaders::shards::assignment::{Member, by_load},
    node::presence::Share,
};
use leasehold_core::{LeaseName, ReplicaId};
use std::time::Duration;

impl Shard {
    /// Returns a sort key: shards with the lowest penalty move first. A shard that is suspected of crashing
    /// its holders should stay, because a handoff would clear the suspicion.
    const fn move_penalty(&self) -> u32 {
        self.failed_moves + self.is_suspect as u32
    }
}

/// Offers other shards in place of those whose moves have failed. `costs` is set if the group balances by
/// load, where a substitute must have a similar cost. Otherwise any shard will do.
pub(super) fn offer_substitutes(
    shards: &mut [&mut Shard],
    me: &ReplicaId,
    members: &[Member],
    costs: Option<&[u64]>,
) {
    match costs {
        Some(costs) => substitute(shards, me, by_load::can_replace(members, costs)),
        None => substitute(shards, me, |_, _| true),
    }
}

/// Changes the plan so that the member `me` gives away the shards with the lowest move penalty. `can_replace`
/// gets the indices of a substitute and of the planned shard.
fn substitute(shards: &mut [&mut Shard], me: &ReplicaId, can_replace: impl Fn(usize, usize) -> bool) {
    let held_shards =
        (0..shards.len()).filter(|&index| shards[index].holder() == Some(me) && !shards[index].must_stay);
    let (mut staying, leaving): (Vec<_>, Vec<_>) =
        held_shards.partition(|&index| shards[index].target.as_ref() == Some(me));
    staying.sort_by_key(|&index| shards[index].move_penalty());

    for planned in leaving {
        let planned_penalty = shards[planned].move_penalty();
        let mut candidates =
            staying.iter().take_while(|&&index| shards[index].move_penalty() < planned_penalty);
        if let Some(position) = candidates.position(|&index| can_replace(index, planned)) {
            // Swap the targets, so that the planned shard stays and its replacement moves.
            let replacement = staying.remove(position);
            shards[replacement].target = shards[planned].target.replace(me.clone());
            shards[replacement].is_substitute = true;
        }
    }
}

impl View {
    /// Records that the receiver did not get ready for this shard. The move counts as failed once its
    /// attempts have used up `retry_budget`, which invalidates the plan.
    pub(in crate::leaders::shards) fn on_move_failed(
        &mut self,
        name: &LeaseName,
        attempt_duration: Duration,
        retry_budget: Duration,
    ) {
        let Some(shard) = self.shards.get_mut(name) else { return };
        shard.move_attempt_time += attempt_duration;
        if shard.move_attempt_time >= retry_budget {
            shard.move_attempt_time = Duration::ZERO;
            shard.failed_moves += 1;
            self.are_targets_current = false;
        }
    }

    /// Returns the member to which a draining replica offers this shard next. All its shards must go, so it
    /// cannot substitute another, and asks the other members in turn.
    pub(in crate::leaders::shards) fn next_receiver(&self, name: &LeaseName) -> Option<ReplicaId> {
        let shard = self.shards.get(name)?;
        if shard.failed_moves == 0 {
            return shard.target.clone();
        }
        self.successors(name).into_iter().cycle().nth(shard.failed_moves as usize)
    }

    /// Returns the best member that an unfit holder has not `asked` to take this shard. There is none for a
    /// suspect, because an invitation would override the pause that may follow.
    pub(in crate::leaders::shards) fn further_successor(
        &self,
        name: &LeaseName,
        asked: &[ReplicaId],
    ) -> Option<ReplicaId> {
        if self.shards.get(name)?.is_suspect {
            return None;
        }
        self.successors(name).into_iter().find(|member| *member != self.me && !asked.contains(member))
    }

    /// Returns whether only the invitation of an unfit holder can have made this replica a candidate.
    pub(in crate::leaders::shards) fn is_further_successor(&self, name: &LeaseName) -> bool {
        let Some(shard) = self.shards.get(name) else { return false };
        let share = shard.holder().and_then(|holder| self.members.get(holder));
        let me = Some(&self.me);
        matches!(share, Some(Share::Quarantined(_)))
            && shard.target.as_ref() != me
            && shard.standby.as_ref() != me
    }

    /// Returns whether the receiver must be invited to campaign, because its own plan may assign the shard
    /// elsewhere. Plans can differ when balancing by load, or after a move has failed or been substituted.
    pub(in crate::leaders::shards) fn needs_invitation(&self, name: &LeaseName) -> bool {
        self.is_by_load
            || self.shards.get(name).is_some_and(|shard| shard.is_substitute || shard.failed_moves > 0)
    }
}
