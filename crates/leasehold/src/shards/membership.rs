//! The members of a group, by its roster and by the crashes that were seen.

use crate::presence::Share;
use leasehold_core::{AttemptId, Candidacy, ReplicaId};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// How long membership must be unchanged in a group that has just started.
const SETTLE_AT_START: Duration = Duration::from_secs(1);
/// Changes delay balancing by at most this many settle times.
const LONGEST_DELAY: u32 = 10;

pub(super) struct Membership {
    /// The ttl of the entries.
    ttl: Duration,
    settle: Duration,
    entries: BTreeMap<ReplicaId, (AttemptId, Share)>,
    /// Members whose terms crashed. Their entries outlive them.
    crashed: BTreeMap<ReplicaId, Instant>,
    read_at: Instant,
    /// After an outage, others need time to announce themselves again. Until then, their absence means nothing.
    doubt_until: Instant,
    is_starting: bool,
    /// The first and the last of the changes that delay balancing.
    changes: Option<(Instant, Instant)>,
    /// The small change that delays balancing.
    small_change: Option<Instant>,
    /// Whether this replica had shards to give away when it last looked.
    has_moves: bool,
    /// Since when these members take shards. Each waits for the settle time alone, so that a growing group is relieved early.
    newcomers: BTreeMap<ReplicaId, Instant>,
    /// The last change in words, until this replica has made the moves that follow from it.
    trigger: Option<String>,
}

impl Membership {
    pub(super) const fn new(ttl: Duration, settle: Duration, now: Instant) -> Self {
        Self {
            ttl,
            settle,
            entries: BTreeMap::new(),
            crashed: BTreeMap::new(),
            read_at: now,
            doubt_until: now,
            is_starting: false,
            changes: None,
            small_change: None,
            has_moves: false,
            newcomers: BTreeMap::new(),
            trigger: None,
        }
    }

    /// Returns whether the roster differs from the known members.
    pub(super) fn on_roster(&mut self, roster: &[Candidacy], me: &ReplicaId, now: Instant) -> bool {
        self.is_starting = roster.iter().any(Share::is_starting);
        let member = |entry: &Candidacy| Some((entry.replica.clone(), (entry.id, Share::of(entry)?)));
        let entries: BTreeMap<_, _> = roster.iter().rev().filter_map(member).collect();
        if self.is_stale(now) || !entries.contains_key(me) {
            self.doubt_until = now + self.ttl;
        }
        self.read_at = now;
        self.crashed.retain(|replica, at| {
            let ids = entries.get(replica).zip(self.entries.get(replica));
            let has_restarted = ids.is_some_and(|(new, old)| new.0 != old.0);
            // Where the store has no clock, an entry is seen to expire later than its ttl.
            !has_restarted && self.entries.contains_key(replica) && now < *at + self.ttl * 2
        });
        // A process that replaces another under its id is a new member, which may not last.
        let is_new = |(replica, (id, share)): (&ReplicaId, &(AttemptId, Share))| {
            matches!(share, Share::Active(_)) && self.entries.get(replica).is_some_and(|(old, _)| old != id)
        };
        if let Some((replica, _)) = entries.iter().find(|entry| is_new(*entry)) {
            self.record_change(format!("{replica} has restarted"), now);
        }
        let differs = entries != self.entries;
        if now >= self.doubt_until {
            self.entries.clear();
        }
        self.entries.extend(entries);
        differs
    }

    pub(super) fn is_stale(&self, now: Instant) -> bool {
        now > self.read_at + self.ttl * 2 / 3
    }

    /// Since when the roster is reliable; `None` if it is not.
    pub(super) fn reliable_since(&self, now: Instant) -> Option<Instant> {
        (!self.is_stale(now) && now >= self.doubt_until).then_some(self.doubt_until)
    }

    /// Returns whether this is news.
    pub(super) fn record_crash(&mut self, replica: &ReplicaId, now: Instant) -> bool {
        self.crashed.insert(replica.clone(), now).is_none()
    }

    /// The members, with the ids of their entries.
    pub(super) fn processes(&self) -> impl Iterator<Item = (&ReplicaId, AttemptId)> {
        self.entries.iter().map(|(replica, (id, _))| (replica, *id))
    }

    /// The living members and their shares. `holds` tells whether a replica holds a shard, which shows that it lives.
    pub(super) fn living_members(
        &self,
        me: &ReplicaId,
        holds: impl Fn(&ReplicaId) -> bool,
    ) -> BTreeMap<ReplicaId, Share> {
        // A store that takes this replica for crashed has lost its connections, and is wrong about the others too.
        let is_witness_sound = !self.crashed.contains_key(me);
        let is_dead = |replica| is_witness_sound && self.crashed.contains_key(replica) && !holds(replica);
        let living = self.entries.iter().filter(|(replica, _)| !is_dead(*replica));
        living.map(|(replica, (_, share))| (replica.clone(), *share)).collect()
    }

    /// Delays all moves for balance.
    pub(super) fn record_change(&mut self, trigger: String, now: Instant) {
        self.changes = Some((self.changes.map_or(now, |(first, _)| first), now));
        self.trigger = Some(trigger);
    }

    /// Delays the moves that follow from a change, which may soon be undone. Such changes may never stop. So it counts only if
    /// no move is waiting already.
    pub(super) fn record_small_change(&mut self, trigger: String, now: Instant) {
        if !self.has_moves {
            self.small_change = Some(now);
            self.trigger = Some(trigger);
        }
    }

    /// Delays the moves to this member. The members of a group that has just started wait for each other.
    pub(super) fn record_join(&mut self, replica: &ReplicaId, now: Instant) {
        if self.is_starting {
            self.record_change(format!("{replica} has joined"), now);
        } else {
            self.newcomers.insert(replica.clone(), now);
        }
    }

    /// Whether this member has taken part for long enough to get shards for balance.
    pub(super) fn has_settled(&self, replica: &ReplicaId, now: Instant) -> bool {
        self.newcomers.get(replica).is_none_or(|since| now >= *since + self.settle)
    }

    /// The change that makes shards move to this member, if one does.
    pub(super) fn trigger(&self, to: &ReplicaId) -> Option<String> {
        if self.newcomers.contains_key(to) { Some(format!("{to} has joined")) } else { self.trigger.clone() }
    }

    /// Whether shards may be moved for balance. `is_balanced` says that this replica has none to move.
    pub(super) fn is_settled(&mut self, now: Instant, is_balanced: bool) -> bool {
        self.has_moves = !is_balanced;
        let settle = if self.is_starting { self.settle.min(SETTLE_AT_START) } else { self.settle };
        self.small_change.take_if(|at| now >= *at + settle);
        self.are_members_settled(settle, now, is_balanced) && self.small_change.is_none()
    }

    fn are_members_settled(&mut self, settle: Duration, now: Instant, is_balanced: bool) -> bool {
        let Some((first, last)) = self.changes else {
            if is_balanced {
                self.newcomers.retain(|_, since| now < *since + self.settle);
                if self.small_change.is_none() {
                    self.trigger = None;
                }
            }
            return true;
        };
        let is_quiet = now >= last + settle;
        let is_overdue = now >= first + self.settle * LONGEST_DELAY;
        if is_quiet || is_overdue && is_balanced {
            self.changes = None;
        }
        is_quiet || is_overdue
    }
}
