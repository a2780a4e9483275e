//! Decides which shards a replica watches, and when it reads the others.
//!
//! The *plan* gives each shard a *target*, the member that should lead it. Planning needs the owner of every
//! shard, but notifying each replica of each move is too costly in a large group. So the view is *partial*:
//!
//! * A replica watches the shards that it leads, should lead or stands by for, and one shard of every
//!   other member, in order to notice when that member crashes.
//! * Each member publishes a *digest*, a checksum of the shards that it holds. A digest that matches the plan
//!   proves that the member's moves are done. Only one that matches neither the view nor the plan makes this
//!   replica read that member's shards.
//! * A replica reads the shards of a member that has crashed, and those that stay vacant.
//!
//! A digest is a 32-bit sum over the shards. It is stored as the priority of an entry in the list
//! `holdings~HASH`, where `HASH` is the first eight bytes of the SHA-256 of the group's name. A member
//! publishes its digest within half a second of a change, and reads the others' together with the list of
//! members, three times in a ttl. A wrong view only costs time, because each shard's lease still has one
//! holder.
//!
//! Two costs still grow with the number of all shards: a replica lists them once when it joins, and it keeps
//! a row for each, which it visits whenever it plans. It reads at most 1,000 shards of other members in a
//! second.
//!
//! All shards of a member are watched until it has published a digest.

use super::{DigestPhase, MAX_SMALL_GROUP_SHARDS, Shard, View};
use crate::{
    leaders::shards::{
        assignment::{self, Stickiness, score},
        layout::hash,
    },
    node::presence::Share,
};
use leasehold_core::{Candidacy, LeaseName, NameSet, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};
use tokio::time::Instant;

/// With at most this many members, a replica watches all shards, because it leads or stands by for half of
/// them anyway.
const FEW_MEMBERS: usize = 4;
/// How soon a shard that is not watched is read again after it has lost its holder. The interval doubles.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The assignment of shards from which digests are computed.
#[derive(Clone, Copy)]
enum Holdings {
    /// The holders that the view shows now.
    Current,
    /// The holders once all planned moves are done.
    Planned,
}

/// Ranks the shards of one member as candidates for watching. Fields compare in order, and the greatest wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WatchRank {
    is_taken: bool,
    is_watched_anyway: bool,
    score: u64,
    index: usize,
}

impl Shard {
    /// Returns the stickiness that the shard will have once its target holds it.
    fn planned_stickiness(&self, members: &BTreeMap<ReplicaId, Share>) -> Stickiness {
        match self.holder() {
            Some(holder) if self.target.as_ref() == Some(holder) => self.stickiness,
            // A living holder will release the shard, whereas the term of a dead one is lost.
            Some(holder) if members.contains_key(holder) => Stickiness::Released,
            Some(_) => Stickiness::Full,
            None => self.stickiness,
        }
    }

    /// Returns when the lease should be read next, or `None` if it needs no read. A shard that never had a
    /// leader is polled only every `step_in_after`, because the digests will reveal its first holder.
    fn read_due(&self, step_in_after: Duration) -> Option<Instant> {
        if self.outdated_since.is_some() || self.is_watched {
            return self.outdated_since;
        }
        // Only vacant shards are polled. Pausing for as long as the vacancy has lasted doubles the interval.
        let vacant_for = self.known_at - self.vacant_since?;
        let interval = if self.was_led {
            vacant_for.max(MIN_POLL_INTERVAL).min(step_in_after / 2)
        } else {
            step_in_after
        };
        Some(self.known_at + interval)
    }
}

impl View {
    /// Returns whether only some of the shards are watched.
    pub(in crate::leaders::shards) fn is_partial(&self) -> bool {
        self.shards.len() > MAX_SMALL_GROUP_SHARDS && self.members.len() > FEW_MEMBERS
    }

    /// Chooses the shards to watch, and updates `watched`. Those that `is_needed` selects are always watched.
    /// If the view is not partial, this also cancels the scheduled reads, because all shards are watched.
    pub(in crate::leaders::shards) fn choose_watched(
        &mut self,
        watched: &NameSet,
        is_needed: impl Fn(&LeaseName) -> bool,
        now: Instant,
    ) {
        let is_partial = self.is_partial();
        let selection = self.select_watched(is_needed);
        for ((name, shard), should_watch) in self.shards.iter_mut().zip(selection) {
            if should_watch && !shard.is_watched {
                let _ = watched.insert(name.clone());
            } else if !should_watch && shard.is_watched {
                watched.remove(name);
                shard.known_at = now;
            }
            shard.is_watched = should_watch;
            if !is_partial {
                shard.outdated_since = None;
            }
        }
    }

    /// Returns for each shard, in order, whether it should be watched.
    fn select_watched(&self, is_needed: impl Fn(&LeaseName) -> bool) -> Vec<bool> {
        let is_partial = self.is_partial();
        let me = Some(&self.me);
        let salt = hash(self.me.as_str());
        let mut selection = Vec::with_capacity(self.shards.len());
        // Watch one shard of each member, to notice its crash. Prefer a shard that is watched anyway.
        // Otherwise, the salt makes each replica choose a different one.
        let mut best_ranks: HashMap<&ReplicaId, WatchRank> = HashMap::new();
        for (index, (name, shard)) in self.shards.iter().enumerate() {
            let is_watched_anyway = !is_partial
                || [shard.holder(), shard.target.as_ref(), shard.standby.as_ref()].contains(&me)
                || shard.holder().is_some_and(|holder| self.without_digest.contains(holder))
                || is_needed(name);
            selection.push(is_watched_anyway);
            if let Some(member) = shard.holder().or(shard.target.as_ref()) {
                let rank = WatchRank {
                    is_taken: shard.is_taken,
                    is_watched_anyway,
                    score: score(shard.hash, salt),
                    index,
                };
                let best = best_ranks.entry(member).or_insert(rank);
                *best = rank.max(*best);
            }
        }
        for rank in best_ranks.into_values() {
            selection[rank.index] = true;
        }
        selection
    }

    /// Returns the digest of the shards that this replica holds.
    pub(in crate::leaders::shards) fn own_digest(&self) -> i32 {
        let held = self.shards.values().filter(|shard| shard.holder() == Some(&self.me));
        held.map(|shard| assignment::digest(shard.hash, shard.stickiness)).fold(0, i32::wrapping_add)
    }

    /// Compares the published digests with the view. Returns whether the group must reconcile.
    ///
    /// Records the planned moves that the digests confirm, and schedules reads for the remaining mismatches.
    pub(in crate::leaders::shards) fn on_digests(&mut self, entries: &[Candidacy], now: Instant) -> bool {
        // A digest is stored in the `priority` field of an entry.
        let by_process: HashMap<_, _> = entries.iter().map(|entry| (entry.id, entry.priority)).collect();
        let mut published_digests = Vec::new();
        let mut without_digest = BTreeSet::new();
        for (replica, process) in self.membership.processes().filter(|(replica, _)| **replica != self.me) {
            match by_process.get(&process) {
                Some(digest) => published_digests.push((replica.clone(), *digest)),
                None => {
                    without_digest.insert(replica.clone());
                }
            }
        }

        if self.digest_phase == DigestPhase::NotCompared {
            self.digest_phase = DigestPhase::FirstPlan;
        }
        let changed_members = self.mismatches(&published_digests, Holdings::Current);
        if !changed_members.is_empty() {
            let off_plan_members = self.mismatches(&published_digests, Holdings::Planned);
            // A member that differs from the view but matches the plan has completed its moves.
            self.complete_moves(&(&changed_members - &off_plan_members), now);
            let unexplained_members = self.mismatches(&published_digests, Holdings::Current);
            let has_replanned = self.digest_phase == DigestPhase::Replanned;
            // While a new group carries out its first plan, shards are read only if they stay vacant.
            self.mark_outdated(now, |shard| {
                let mut members = [&shard.owner, &shard.target].into_iter().flatten();
                (shard.was_led || has_replanned) && members.any(|member| unexplained_members.contains(member))
            });
        }

        let must_reconcile = without_digest != self.without_digest || !changed_members.is_empty();
        self.without_digest = without_digest;
        must_reconcile
    }

    /// Returns the members whose published digest differs from the digest of their `holdings`.
    fn mismatches(&self, published: &[(ReplicaId, i32)], holdings: Holdings) -> BTreeSet<ReplicaId> {
        let expected = self.digests(holdings);
        published
            .iter()
            .filter(|(replica, digest)| expected.get(replica).unwrap_or(&0) != digest)
            .map(|(replica, _)| replica.clone())
            .collect()
    }

    /// Computes each member's digest. Members without shards, whose digest is 0, are left out.
    fn digests(&self, holdings: Holdings) -> HashMap<&ReplicaId, i32> {
        let mut digests = HashMap::<_, i32>::new();
        for shard in self.shards.values() {
            let (member, stickiness) = match holdings {
                Holdings::Current => (shard.holder(), shard.stickiness),
                Holdings::Planned => (shard.target.as_ref(), shard.planned_stickiness(&self.members)),
            };
            if let Some(member) = member {
                let digest = digests.entry(member).or_default();
                *digest = digest.wrapping_add(assignment::digest(shard.hash, stickiness));
            }
        }
        digests
    }

    /// Records that these members hold the unwatched shards that the plan gives them, and invalidates the
    /// plan if that changes a holder. Watched shards are updated by their events.
    fn complete_moves(&mut self, members: &BTreeSet<ReplicaId>, now: Instant) {
        for shard in self.shards.values_mut().filter(|shard| !shard.is_watched) {
            if let Some(target) = shard.target.as_ref().filter(|target| members.contains(target))
                && shard.holder() != Some(target)
            {
                shard.stickiness = shard.planned_stickiness(&self.members);
                shard.owner = Some(target.clone());
                shard.is_taken = true;
                shard.changed_at = now;
                shard.known_at = now;
                shard.vacant_since = None;
                self.are_targets_current = false;
            }
        }
    }

    /// Schedules a read of the shards that `is_outdated` selects.
    pub(super) fn mark_outdated(&mut self, now: Instant, is_outdated: impl Fn(&Shard) -> bool) {
        for shard in self.shards.values_mut().filter(|shard| is_outdated(shard)) {
            shard.outdated_since.get_or_insert(now);
        }
    }

    /// Returns when the next shard should be read.
    pub(in crate::leaders::shards) fn next_read(&self) -> Option<Instant> {
        self.shards.values().filter_map(|shard| shard.read_due(self.step_in_after)).min()
    }

    /// Returns at most `limit` shards whose read is due, longest overdue first, and records that their reads
    /// have begun.
    pub(in crate::leaders::shards) fn take_reads(&mut self, limit: usize, now: Instant) -> Vec<LeaseName> {
        let mut due = Vec::new();
        for (name, shard) in &mut self.shards {
            if let Some(due_at) = shard.read_due(self.step_in_after)
                && due_at <= now
            {
                due.push((due_at, name, shard));
            }
        }
        due.sort_by_key(|(due_at, ..)| *due_at);
        due.truncate(limit);

        let mut names = Vec::with_capacity(due.len());
        for (_, name, shard) in due {
            shard.outdated_since = None;
            shard.has_event_since_read = false;
            names.push(name.clone());
        }
        names
    }

    /// Schedules another read of a shard whose read has failed.
    pub(in crate::leaders::shards) fn on_read_failed(&mut self, name: &LeaseName, now: Instant) {
        if let Some(shard) = self.shards.get_mut(name) {
            shard.outdated_since.get_or_insert(now);
        }
    }
}
