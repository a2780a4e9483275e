//! Applies the strikes and pauses of `suspects` to the plan.
//!
//! This replica does not campaign for a paused shard, nor for one that its holder's death would pause, unless
//! that holder is draining. After its pause, a shard is placed apart from other suspects.
//!
//! A *suspect* is a shard that may kill its holders. Its holder stores a *strike* before the worker starts,
//! and from the second strike on also a *pause*. Both stay in the store if the holder dies. A shard with such
//! a repeated strike is then *abandoned*, and stays vacant until the pause expires.

use super::{Role, Shard, View, score};
use crate::{
    leaders::shards::suspects::{Entry, Pause, STORED_WITHIN, Suspects},
    node::presence::Share,
};
use leasehold_core::LeaseName;
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};
use tokio::time::Instant;

/// A snapshot of the stored strikes and pauses, with the times of the latest reads.
pub(super) struct KnownSuspects {
    suspects: Arc<Suspects>,
    /// When the last successful read began.
    read_at: Instant,
    /// When the last read began, even if it has failed. Campaigns wait only for an attempt, so that failing
    /// reads cannot keep a shard vacant.
    attempted_at: Instant,
}

impl KnownSuspects {
    /// Returns the entries of the shard's current term, or of its last term if that was lost.
    fn latest_entries(&self, shard: &Shard) -> impl Iterator<Item = Entry> {
        self.suspects.of(shard.hash).iter().copied().filter(|entry| {
            let is_lost =
                Some(entry.fence) == shard.last_ended_fence && shard.follows_loss && !shard.is_taken;
            is_lost || Some(entry.fence) > shard.last_ended_fence
        })
    }

    /// Returns the stored pause of a shard. While reads fail, the pause is assumed to end after its length.
    fn pause(&self, shard: &Shard, now: Instant) -> Option<Entry> {
        // The two times are equal if the latest read succeeded.
        let may_still_apply = |length| self.attempted_at == self.read_at || now < self.read_at + length;
        self.latest_entries(shard).find(|entry| entry.pause().is_some_and(may_still_apply))
    }

    /// Returns when to read the suspects, if the shard may have a pause that no read has shown yet.
    fn read_due(&self, shard: &Shard) -> Option<Instant> {
        // A new holder needs time to store its entries.
        let at = if shard.is_taken { shard.changed_at + STORED_WITHIN } else { shard.changed_at };
        let needs_read = self.attempted_at < at && (shard.follows_loss || self.has_entries(shard));
        if needs_read { Some(at) } else { None }
    }

    /// Returns whether the shard has a strike, or a pending read may still show one.
    pub(super) fn may_have_strike(&self, shard: &Shard) -> bool {
        self.has_entries(shard) || self.read_due(shard).is_some()
    }

    fn has_entries(&self, shard: &Shard) -> bool {
        !self.suspects.of(shard.hash).is_empty()
    }
}

/// The numbers of shards that a member would lose in a crash. Ordered by `suspects` first.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct HeldCounts {
    /// The shards that one more crash would pause.
    suspects: usize,
    shards: usize,
}

impl View {
    /// Applies a read of the suspects, which is `None` if it has failed. The first successful read enables
    /// pauses in this view.
    pub(in crate::leaders::shards) fn on_suspects(
        &mut self,
        read: Option<Arc<Suspects>>,
        started_at: Instant,
    ) {
        if let Some(suspects) = read {
            self.suspects = Some(KnownSuspects { suspects, read_at: started_at, attempted_at: started_at });
        } else if let Some(snapshot) = &mut self.suspects {
            snapshot.attempted_at = started_at;
        }
    }

    /// Returns when the suspects must be read in addition to the periodic reads.
    pub(in crate::leaders::shards) fn next_read_of_suspects(&self) -> Option<Instant> {
        let snapshot = self.suspects.as_ref()?;
        self.shards.values().filter_map(|shard| snapshot.read_due(shard)).min()
    }

    /// Updates which shards are suspects, abandoned or paused. A stored pause takes effect when the process
    /// that wrote it is gone. A change invalidates the plan.
    pub(super) fn update_pauses(&mut self, now: Instant) {
        let Some(snapshot) = &self.suspects else { return };
        let is_writer_gone = |entry: &Entry| {
            !self
                .membership
                .processes()
                .any(|(replica, id)| id == entry.member && self.members.contains_key(replica))
        };
        for shard in self.shards.values_mut() {
            let pause = snapshot
                .pause(shard, now)
                .filter(is_writer_gone)
                .and_then(|entry| snapshot.suspects.describe(&entry));
            if shard.pause.is_some() && pause.is_none() {
                // Make `update` restart the vacancy timer. If the pause counted as part of the vacancy, all
                // members would step in at once.
                shard.vacant_since = None;
            }

            let is_abandoned =
                snapshot.latest_entries(shard).filter(is_writer_gone).any(|entry| entry.is_repeated_strike());
            let is_suspect = snapshot.has_entries(shard);
            let has_changed = is_abandoned != shard.is_abandoned
                || is_suspect != shard.is_suspect
                || pause.is_some() != shard.pause.is_some();
            if has_changed {
                self.are_targets_current = false;
            }
            shard.is_suspect = is_suspect;
            shard.is_abandoned = is_abandoned;
            shard.pause = pause;
        }
    }

    /// Gives each shard whose pause is over to the member with the fewest suspects, and then the fewest
    /// shards. Otherwise, shards that crashed together would all go to the same idle member again.
    pub(super) fn separate_suspects(&mut self) {
        let Some(snapshot) = &self.suspects else { return };
        let mut counts: BTreeMap<_, _> =
            self.takers.iter().map(|(taker, _)| (taker.clone(), HeldCounts::default())).collect();
        for shard in self.shards.values().filter(|shard| !shard.is_vacant()) {
            if let Some(held) = shard.holder().and_then(|holder| counts.get_mut(holder)) {
                held.suspects += snapshot.latest_entries(shard).filter(Entry::is_repeated_strike).count();
                held.shards += 1;
            }
        }
        for shard in self.shards.values_mut().filter(|shard| shard.is_abandoned && shard.pause.is_none()) {
            let best = self
                .takers
                .iter()
                .min_by_key(|(taker, member)| (counts[taker], Reverse(score(shard.hash, member.hash))));
            if let Some((taker, _)) = best {
                counts.entry(taker.clone()).or_default().suspects += 1;
                shard.target = Some(taker.clone());
            }
        }
    }

    /// Returns whether a shard is a suspect that must not move for balance.
    ///
    /// A shard with repeated strikes is always pinned. A shard with one strike is pinned too, because a
    /// handoff would clear that strike, and a faulty shard would never be paused. The exception is when all
    /// of this replica's shards are suspects, as after an outage: one strike then singles out none of them.
    pub(super) fn is_pinned(&self, shard: &Shard) -> bool {
        let Some(snapshot) = self.suspects.as_ref().filter(|snapshot| snapshot.has_entries(shard)) else {
            return false;
        };
        snapshot.suspects.of(shard.hash).iter().any(Entry::is_repeated_strike)
            || self.shards.values().any(|other| other.holder() == Some(&self.me) && !other.is_suspect)
    }

    pub(in crate::leaders::shards) fn paused(&self) -> impl Iterator<Item = (&LeaseName, Pause)> {
        self.shards.iter().filter_map(|(name, shard)| Some((name, shard.pause?)))
    }

    /// Returns whether a campaign for the shard must end at once, unless its holder has invited this replica.
    pub(in crate::leaders::shards) fn is_barred(&self, shard: &Shard, now: Instant) -> bool {
        self.role_for_suspect(shard, now) == Some(Role::None)
    }

    /// Returns the role that a known or possible pause imposes, or `None` if the plan decides.
    pub(super) fn role_for_suspect(&self, shard: &Shard, now: Instant) -> Option<Role> {
        let snapshot = self.suspects.as_ref()?;
        // A draining holder needs a successor, so only a pause that is in effect prevents campaigns.
        let is_holder_draining =
            shard.holder().and_then(|holder| self.members.get(holder)) == Some(&Share::Draining);
        if is_holder_draining && shard.pause.is_none() {
            return None;
        }
        if snapshot.pause(shard, now).is_some() {
            return Some(Role::None);
        }

        // No pause is known, so the plan decides unless a read is pending. Until that read, start no
        // election. After an earlier strike, end a running one too, because the holder may have stored a
        // pause.
        snapshot.read_due(shard)?;
        let has_earlier_strike =
            snapshot.suspects.of(shard.hash).iter().any(|entry| Some(entry.fence) <= shard.last_ended_fence);
        let is_held_elsewhere = shard.holder().is_some_and(|holder| *holder != self.me);
        Some(if has_earlier_strike && is_held_elsewhere { Role::None } else { Role::Stay })
    }
}
