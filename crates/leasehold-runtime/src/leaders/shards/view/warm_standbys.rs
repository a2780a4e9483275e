//! Decides for which shards this replica keeps a *copy*, the result of a warm-up, in a group with
//! `keep_warm`.
//!
//! The *standby* of a shard is the member that takes it over after a crash, and normally keeps a copy. But a
//! warm-up may itself crash the process. So warm-ups are suspended for a shard whose standbys keep dying, or
//! which has a *strike*: a stored record that the shard may have crashed its holder.
//!
//! A standby warms up in advance, but the target of a move only when the holder asks it to. In a deploy, most
//! plans are replaced before their moves begin, so loading for them would be wasted.

use super::{Shard, View};
use crate::{
    leaders::{
        election::{FailedWarmUps, StandbyMode},
        shards::assignment::{Member, score},
    },
    node::presence::Share,
};
use leasehold_core::ReplicaId;
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// A member keeps at most this many [extra](View::is_extra_copy) copies for each shard of its fair share.
const COPIES_PER_SHARD: usize = 2;
/// A member that is lost within this time after it became a standby may have died of the warm-up.
const EARLY_LOSS_WITHIN: Duration = Duration::from_mins(2);
/// After this many early losses of standbys in a row, the shard is the likely cause.
/// A replica that has crashed this many times in a row also suspends all its warm-ups.
const MAX_EARLY_LOSSES: u32 = 2;
/// How long warm-ups are suspended for a shard that seems to crash its standbys.
const WARM_UP_SUSPENSION: Duration = Duration::from_mins(16);

/// The standbys that a shard has lost. They had no term, and so have left no strike in the store.
#[derive(Default)]
pub(super) struct StandbyLosses {
    /// The current standby, and when this replica first saw it in that role.
    standby: Option<(ReplicaId, Instant)>,
    /// How many standbys in a row were lost within [`EARLY_LOSS_WITHIN`].
    early_losses: u32,
    last_loss_at: Option<Instant>,
}

impl View {
    /// Enables warm standbys. Call this before the first plan.
    pub(in crate::leaders::shards) const fn keep_warm(&mut self) {
        self.keeps_warm = true;
    }

    /// Gives a new replica one shard to load if it stands by for none, preferably one that it will lead.
    ///
    /// It would otherwise be ready at once. A deploy would then stop the next member before the copies that
    /// were lost with the previous one have been loaded again.
    pub(in crate::leaders::shards) fn choose_first_copy(&mut self) {
        let me = Some(&self.me);
        let Some(taker) = self.taker() else { return };
        if self.shards.values().any(|shard| shard.standby.as_ref() == me || shard.owner.as_ref() == me) {
            return;
        }
        // If a load may crash the process, only a member that would have to run it anyway takes that risk.
        let may_load = |shard: &Shard| self.suspects.is_none() || shard.target.as_ref() == me;
        let held = self.shards.values().filter(|shard| !shard.is_vacant() && may_load(shard));
        let best = held.max_by_key(|shard| (shard.target.as_ref() == me, score(shard.hash, taker.hash)));
        self.first_copy = best.map(|shard| shard.hash);
    }

    /// Gives a new replica that has loaded nothing another shard to try, because its own may be corrupt, or
    /// may have got another standby. The choice stays the same until that shard fails, and then goes on to the
    /// one that has failed longest ago. `crashes` is as for [`standby_mode`](Self::standby_mode).
    pub(in crate::leaders::shards) fn choose_next_copy(
        &mut self,
        failures: &FailedWarmUps,
        crashes: usize,
        now: Instant,
    ) {
        let me = Some(&self.me);
        let Some(taker) = self.taker() else { return };
        let loadable = self
            .shards
            .iter()
            .filter(|(_, shard)| !shard.is_vacant() && !self.is_suspended(shard, crashes, now));
        let best = loadable.max_by_key(|(name, shard)| {
            let is_own = shard.standby.as_ref() == me;
            (Reverse(failures.get(*name)), is_own, shard.target.as_ref() == me, score(shard.hash, taker.hash))
        });
        self.first_copy = best.map(|(_, shard)| shard.hash);
    }

    pub(in crate::leaders::shards) const fn has_first_copy(&self) -> bool {
        self.first_copy.is_some()
    }

    /// Makes the first copy an unused one, like that of a replaced standby.
    pub(in crate::leaders::shards) const fn end_first_copy(&mut self) {
        self.first_copy = None;
    }

    /// Counts the standbys that have gone without leaving cleanly. A standby that restarts quickly under its
    /// id is never missing from the roster, but returns in quarantine.
    ///
    /// `members` are the new members, and `self.members` must still be the previous ones.
    pub(super) fn record_standby_losses(&mut self, members: &BTreeMap<ReplicaId, Share>, now: Instant) {
        let is_lost = |standby: &ReplicaId| {
            matches!(self.members.get(standby), Some(Share::Active(_)))
                && matches!(members.get(standby), None | Some(Share::Quarantined(_)))
        };
        for shard in self.shards.values_mut() {
            let losses = &mut shard.standby_losses;
            if losses.standby.as_ref().map(|(standby, _)| standby) != shard.standby.as_ref() {
                losses.standby = shard.standby.clone().map(|standby| (standby, now));
            }
            let lost_standby = losses.standby.take_if(|(standby, _)| is_lost(standby));
            if let Some((_, since)) = lost_standby {
                losses.early_losses =
                    if now < since + EARLY_LOSS_WITHIN { losses.early_losses + 1 } else { 0 };
                losses.last_loss_at = Some(now);
            }
        }
    }

    /// Returns whether this replica should warm up for a shard that it campaigns for, given room for a copy.
    /// `crashes` counts the processes with its id that have recently crashed in a row.
    pub(in crate::leaders::shards) fn standby_mode(
        &self,
        shard: &Shard,
        crashes: usize,
        now: Instant,
    ) -> StandbyMode {
        let me = Some(&self.me);
        // A former holder warms up like a standby, because it gets the shard back sooner or later.
        let is_former_holder = shard.owner.as_ref() == me && (shard.target.as_ref() == me || !shard.is_taken);
        if shard.standby.as_ref() != me && !is_former_holder && self.first_copy != Some(shard.hash) {
            return StandbyMode::Off;
        }
        if self.is_suspended(shard, crashes, now) { StandbyMode::Suspended } else { StandbyMode::Warm }
    }

    /// Returns whether a warm-up for this shard might crash the process.
    fn is_suspended(&self, shard: &Shard, crashes: usize, now: Instant) -> bool {
        let losses = &shard.standby_losses;
        let kills_standbys = losses.early_losses >= MAX_EARLY_LOSSES
            && losses.last_loss_at.is_some_and(|at| now < at + WARM_UP_SUSPENSION);
        let may_have_strike = self.suspects.as_ref().is_some_and(|snapshot| snapshot.may_have_strike(shard));
        // This process cannot know which shards its crashed predecessors were loading, so it loads none.
        let is_crash_looping = self.suspects.is_some() && crashes >= MAX_EARLY_LOSSES as usize;
        kills_standbys || is_crash_looping || may_have_strike
    }

    /// Returns whether a copy of this shard is extra, that is, the plan does not assign the shard to this
    /// replica.
    pub(in crate::leaders::shards) fn is_extra_copy(&self, shard: &Shard) -> bool {
        shard.target.as_ref() != Some(&self.me)
    }

    /// Returns whether the holder of a shard gives up all its shards, so that a copy is needed soon.
    pub(in crate::leaders::shards) fn is_holder_leaving(&self, shard: &Shard) -> bool {
        shard.holder().is_some_and(|holder| self.members.get(holder) == Some(&Share::Draining))
    }

    /// Returns how many [extra](Self::is_extra_copy) copies this replica may keep: twice its fair share of
    /// the shards. For example, each of 4 equally weighted members may keep 50 copies in a group of 100
    /// shards.
    pub(in crate::leaders::shards) fn max_copies(&self) -> usize {
        self.taker().map_or(0, self.copy_limits())
    }

    /// Returns a function that gives [`max_copies`](Self::max_copies) for any taker.
    pub(super) fn copy_limits(&self) -> impl Fn(Member) -> usize + use<> {
        let shard_count = self.shards.len();
        let total_weight: usize = self.takers.iter().map(|(_, member)| usize::from(member.weight)).sum();
        move |member| (shard_count * usize::from(member.weight)).div_ceil(total_weight) * COPIES_PER_SHARD
    }
}
