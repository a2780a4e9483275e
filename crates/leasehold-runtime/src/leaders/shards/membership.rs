//! Tracks the members of a group, from its roster and from observed crashes.
//!
//! This module also decides when the membership has *settled*: when it has been stable for long enough that
//! shards may move for balance.
//!
//! The *roster* is the list of members in the store. An entry expires unless its member refreshes it.
//!
//! A replica that starts after another has crashed counts that one as a member until its entry expires. If a
//! second replica crashes in that time, the takeover can take up to the ttl, even with fast crash detection.

use crate::node::presence::Share;
use leasehold_core::{AttemptId, Candidacy, ReplicaId};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// How long membership must be unchanged in a group that has just started.
const SETTLE_AT_START: Duration = Duration::from_secs(1);
/// Changes delay balancing by at most this many settle times.
const MAX_DELAY_FACTOR: u32 = 10;

/// A member's entry in the roster.
#[derive(PartialEq, Eq)]
struct Entry {
    /// The id of the entry, which changes when the member restarts.
    process: AttemptId,
    share: Share,
}

/// The times of a series of changes, between which the membership has not settled.
#[derive(Clone, Copy)]
struct ChangeSeries {
    first: Instant,
    last: Instant,
}

/// The known members of a group, and their recent changes.
pub(super) struct Membership {
    /// The ttl of the roster's entries.
    ttl: Duration,
    /// The *settle time*: how long balancing waits after a change.
    settle: Duration,
    entries: BTreeMap<ReplicaId, Entry>,
    /// When a term of each member was seen to crash. The roster still lists such a member until its entry
    /// expires.
    crashed_at: BTreeMap<ReplicaId, Instant>,
    /// When the roster was last read successfully.
    read_at: Instant,
    /// Until this time, a member that is missing from the roster is kept. After an outage, members need time
    /// to announce themselves again.
    unreliable_until: Instant,
    /// Whether the roster says that the group has just started.
    is_starting: bool,
    /// The changes that currently delay all balancing.
    changes: Option<ChangeSeries>,
    /// The time of the [small change](Self::record_small_change) that delays balancing.
    small_change_at: Option<Instant>,
    /// Whether this replica had shards to give away at the last call of `update_settled`.
    has_moves: bool,
    /// When each new member began to take shards. Each has its own settle time, so that later joins do not
    /// delay its share.
    newcomers: BTreeMap<ReplicaId, Instant>,
    /// A description of the last change, kept until this replica has made the moves that follow from it.
    trigger: Option<String>,
}

impl Membership {
    pub(super) const fn new(ttl: Duration, settle: Duration, now: Instant) -> Self {
        Self {
            ttl,
            settle,
            entries: BTreeMap::new(),
            crashed_at: BTreeMap::new(),
            read_at: now,
            unreliable_until: now,
            is_starting: false,
            changes: None,
            small_change_at: None,
            has_moves: false,
            newcomers: BTreeMap::new(),
            trigger: None,
        }
    }

    /// Applies a read of the roster. Returns whether it differs from the known members. Members that it lacks
    /// are kept while the roster is unreliable, as after an outage.
    ///
    /// Also forgets outdated crashes, and records the restart of an active member as a change.
    pub(super) fn on_roster(&mut self, roster: &[Candidacy], me: &ReplicaId, now: Instant) -> bool {
        self.is_starting = roster.iter().any(Share::is_starting);
        // Iterate in reverse, so that the first entry wins if a replica has several.
        let mut entries = BTreeMap::new();
        for entry in roster.iter().rev() {
            if let Some(share) = Share::of(entry) {
                entries.insert(entry.replica.clone(), Entry { process: entry.id, share });
            }
        }
        if self.is_stale(now) || !entries.contains_key(me) {
            self.unreliable_until = now + self.ttl;
        }
        self.read_at = now;

        self.forget_old_crashes(&entries, now);

        // A restarted member may soon go down again, so balancing waits as after any other change.
        let restarted_member = entries.iter().find(|&(replica, entry)| {
            matches!(entry.share, Share::Active(_))
                && self.entries.get(replica).is_some_and(|old| old.process != entry.process)
        });
        if let Some((replica, _)) = restarted_member {
            self.record_change(format!("{replica} has restarted"), now);
        }

        let differs = entries != self.entries;
        if now >= self.unreliable_until {
            self.entries.clear();
        }
        self.entries.extend(entries);
        differs
    }

    /// Forgets a crash once the member has restarted, or its entry is gone or must have expired.
    fn forget_old_crashes(&mut self, new_entries: &BTreeMap<ReplicaId, Entry>, now: Instant) {
        // On a store without a clock, an entry is seen to expire later than its ttl.
        let max_entry_lifetime = self.ttl * 2;
        self.crashed_at.retain(|replica, at| {
            let Some(old) = self.entries.get(replica) else { return false };
            let has_restarted = new_entries.get(replica).is_some_and(|new| new.process != old.process);
            !has_restarted && now < *at + max_entry_lifetime
        });
    }

    /// Returns whether the last successful read of the roster is too old to rely on.
    pub(super) fn is_stale(&self, now: Instant) -> bool {
        // The roster is read three times per ttl, so this is the time of two reads.
        now > self.read_at + self.ttl * 2 / 3
    }

    /// Returns since when the roster has been reliable, or `None` if it is not.
    pub(super) fn reliable_since(&self, now: Instant) -> Option<Instant> {
        if self.is_stale(now) || now < self.unreliable_until {
            return None;
        }
        Some(self.unreliable_until)
    }

    /// Records the crash of a member. Returns `false` if it was known already.
    pub(super) fn record_crash(&mut self, replica: &ReplicaId, now: Instant) -> bool {
        self.crashed_at.insert(replica.clone(), now).is_none()
    }

    /// Returns the members, with the ids of their roster entries.
    pub(super) fn processes(&self) -> impl Iterator<Item = (&ReplicaId, AttemptId)> {
        self.entries.iter().map(|(replica, entry)| (replica, entry.process))
    }

    /// Returns the living members and their shares. `holds_shard` tells whether a replica holds a shard,
    /// which shows that it is alive.
    pub(super) fn living_members(
        &self,
        me: &ReplicaId,
        holds_shard: impl Fn(&ReplicaId) -> bool,
    ) -> BTreeMap<ReplicaId, Share> {
        // A store that reports this replica as crashed has lost its connections, and is wrong about the
        // others too.
        let are_crash_reports_reliable = !self.crashed_at.contains_key(me);
        let is_dead = |replica| {
            are_crash_reports_reliable && self.crashed_at.contains_key(replica) && !holds_shard(replica)
        };
        let living = self.entries.iter().filter(|(replica, _)| !is_dead(*replica));
        living.map(|(replica, entry)| (replica.clone(), entry.share)).collect()
    }

    /// Records a change that delays all moves for balance by the settle time.
    pub(super) fn record_change(&mut self, trigger: String, now: Instant) {
        let first = self.changes.map_or(now, |series| series.first);
        self.changes = Some(ChangeSeries { first, last: now });
        self.trigger = Some(trigger);
    }

    /// Records a change that delays only the moves that follow from it, in case it is soon undone.
    ///
    /// The change is ignored if a move is already waiting. Otherwise a steady stream of small changes could
    /// delay that move forever.
    pub(super) fn record_small_change(&mut self, trigger: String, now: Instant) {
        if !self.has_moves {
            self.small_change_at = Some(now);
            self.trigger = Some(trigger);
        }
    }

    /// Delays moves to a new member by the settle time. In a group that has just started, a join briefly
    /// delays all balancing instead.
    pub(super) fn record_join(&mut self, replica: &ReplicaId, now: Instant) {
        if self.is_starting {
            self.record_change(format!("{replica} has joined"), now);
        } else {
            self.newcomers.insert(replica.clone(), now);
        }
    }

    /// Returns whether this member has taken part for long enough to get shards for balance.
    pub(super) fn has_settled(&self, replica: &ReplicaId, now: Instant) -> bool {
        self.newcomers.get(replica).is_none_or(|since| now >= *since + self.settle)
    }

    /// Describes the change that makes shards move to the member `to`, if there is one.
    pub(super) fn trigger(&self, to: &ReplicaId) -> Option<String> {
        if self.newcomers.contains_key(to) { Some(format!("{to} has joined")) } else { self.trigger.clone() }
    }

    /// Returns whether shards may move for balance, and forgets the changes that have settled. `is_balanced`
    /// says that this replica has no shard to move.
    pub(super) fn update_settled(&mut self, now: Instant, is_balanced: bool) -> bool {
        self.has_moves = !is_balanced;
        let settle = if self.is_starting { self.settle.min(SETTLE_AT_START) } else { self.settle };
        self.small_change_at.take_if(|at| now >= *at + settle);
        let has_series_settled = self.update_change_series(settle, now, is_balanced);
        has_series_settled && self.small_change_at.is_none()
    }

    /// Returns whether the last change is older than `settle`, or changes have delayed balancing for too
    /// long. Forgets the changes that no longer delay or explain a move.
    fn update_change_series(&mut self, settle: Duration, now: Instant, is_balanced: bool) -> bool {
        let Some(ChangeSeries { first, last }) = self.changes else {
            if is_balanced {
                self.newcomers.retain(|_, since| now < *since + self.settle);
                if self.small_change_at.is_none() {
                    self.trigger = None;
                }
            }
            return true;
        };
        let is_quiet = now >= last + settle;
        let is_overdue = now >= first + self.settle * MAX_DELAY_FACTOR;
        // Keep an overdue series until its moves are done, so that a further change cannot delay them again.
        if is_quiet || (is_overdue && is_balanced) {
            self.changes = None;
        }
        is_quiet || is_overdue
    }
}
