//! What one replica knows of its group, and what follows from that for each shard. It does no I/O.
//!
//! The plan needs the owner of every shard, but a replica of a large group must not hear of every move. So its view is *partial*:
//!
//! * It watches the shards that it leads, should lead or stands by for, and one shard of each other member, which shows a crash.
//! * Each member publishes a digest of the shards that it holds. A digest that matches the plan proves that the member's moves are
//!   done. Only one that matches neither the view nor the plan makes this replica read that member's shards.
//! * It reads the shards of a member that has crashed, and those that stay vacant.
//!
//! Releases up to 0.1.3 publish no digest, so all their shards are watched. The plan is the same in all releases.

use super::{
    assignment::{self, Member, Stickiness, score},
    layout::hash,
    membership::Membership,
};
use crate::presence::Share;
use leasehold_core::{
    Candidacy, Fence, LeaseName, LeaseRecord, LeaseState, NameSet, Predecessor, ReplicaId, WorkEnd,
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};
use tokio::time::Instant;

/// A shard whose worker failed is not moved for balance until it has worked for this long.
const PROBATION: Duration = Duration::from_secs(30);
/// A shard that failed here works elsewhere if it runs there twice as long, and this much longer.
const PROOF: Duration = Duration::from_secs(2);
/// How long no shard is moved to a replica after a worker failed there. It finds out meanwhile whether it is the cause.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// The same after it gave up a shard that it should keep.
const PAUSE_AFTER_RELEASE: Duration = Duration::from_secs(1);
/// A group with at most so many shards is small: each replica watches all of them.
pub(super) const SMALL: usize = 64;
/// So it does with at most so many members, because it leads or stands by for half of the shards anyway.
const FEW_MEMBERS: usize = 4;
/// How soon a shard that is not watched is read again after it has lost its holder. The pause doubles.
const FIRST_POLL: Duration = Duration::from_millis(20);

pub(super) struct View {
    group: LeaseName,
    me: ReplicaId,
    /// How long a shard may be vacant before further members campaign for it.
    patience: Duration,
    pub(super) membership: Membership,
    pub(super) shards: BTreeMap<LeaseName, Shard>,
    /// The living members and their shares.
    pub(super) members: BTreeMap<ReplicaId, Share>,
    /// The members that take shards, in the order of their ids.
    takers: Vec<(ReplicaId, Member)>,
    /// Until when no shard is moved to these members for balance.
    avoided: HashMap<ReplicaId, Instant>,
    /// When these members last won a vacant shard. They are working through their share, and need no help.
    claiming: HashMap<ReplicaId, Instant>,
    /// When a worker last failed on these members, of a shard that had not failed elsewhere.
    failures: HashMap<ReplicaId, Instant>,
    has_targets: bool,
    has_standbys: bool,
    /// The members that have published no digest.
    without_digest: BTreeSet<ReplicaId>,
    /// Whether the members have changed since digests were first compared; `None` before that.
    has_replanned: Option<bool>,
}

pub(super) struct Shard {
    hash: u64,
    /// The holder or successor. A vacant shard keeps its last, so that its standby does not change when it is needed.
    owner: Option<ReplicaId>,
    is_taken: bool,
    stickiness: Stickiness,
    /// The last term that has ended.
    ended: Option<Fence>,
    /// Since when it has this state.
    since: Instant,
    /// Since when no member holds it.
    vacant_since: Option<Instant>,
    /// Set if it last failed here alone: how long it must run elsewhere to show that this replica is the cause.
    trial: Option<Duration>,
    /// The replicas on which it has failed since it last worked; at most two.
    failed_on: Vec<ReplicaId>,
    target: Option<ReplicaId>,
    standby: Option<ReplicaId>,
    is_watched: bool,
    /// When its state was last known, if it is not watched.
    known_at: Instant,
    /// Set if it must be read: since when.
    outdated_since: Option<Instant>,
    /// Whether the watch has reported it since it was last taken for a read. The answer may then be the older state.
    has_event: bool,
    /// Whether a member has held it since this replica joined.
    was_led: bool,
}

/// What a replica should do about the election of a shard that it does not lead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Campaign at once.
    Claim,
    /// Campaign, without hurry.
    Standby,
    /// Go on campaigning, but do not begin to.
    Stay,
    None,
}

impl Shard {
    fn new(name: &LeaseName, now: Instant) -> Self {
        Self {
            hash: hash(name.as_str()),
            owner: None,
            is_taken: false,
            stickiness: Stickiness::Full,
            ended: None,
            since: now,
            vacant_since: Some(now),
            trial: None,
            failed_on: Vec::new(),
            target: None,
            standby: None,
            is_watched: false,
            known_at: now,
            outdated_since: None,
            has_event: false,
            was_led: false,
        }
    }

    fn holder(&self) -> Option<&ReplicaId> {
        self.owner.as_ref().filter(|_| self.is_taken)
    }

    pub(super) const fn is_vacant(&self) -> bool {
        self.vacant_since.is_some()
    }

    /// Its stickiness once its target has it.
    fn planned_stickiness(&self, members: &BTreeMap<ReplicaId, Share>) -> Stickiness {
        match self.holder() {
            Some(holder) if self.target.as_ref() == Some(holder) => self.stickiness,
            Some(holder) if members.contains_key(holder) => Stickiness::Released,
            Some(_) => Stickiness::Full,
            None => self.stickiness,
        }
    }

    /// When it should be read. The first terms of a group are shown by digests, so those shards are read late.
    fn read_due(&self, patience: Duration) -> Option<Instant> {
        let poll = self.vacant_since.filter(|_| !self.is_watched).map(|since| match self.was_led {
            true => self.known_at + (self.known_at - since).max(FIRST_POLL).min(patience / 2),
            false => self.known_at + patience,
        });
        self.outdated_since.or(poll)
    }
}

impl View {
    pub(super) fn new(group: LeaseName, me: ReplicaId, membership: Membership, patience: Duration) -> Self {
        Self {
            group,
            me,
            patience,
            membership,
            shards: BTreeMap::new(),
            members: BTreeMap::new(),
            takers: Vec::new(),
            avoided: HashMap::new(),
            claiming: HashMap::new(),
            failures: HashMap::new(),
            has_targets: false,
            has_standbys: false,
            without_digest: BTreeSet::new(),
            has_replanned: None,
        }
    }

    pub(super) fn set_leases(&mut self, leases: BTreeSet<LeaseName>, now: Instant) {
        if leases.iter().eq(self.shards.keys()) {
            return;
        }
        self.shards.retain(|name, _| leases.contains(name));
        // Other replicas may have known a new partition for a while.
        let outdated_since = (!self.members.is_empty()).then_some(now);
        for name in leases {
            self.shards
                .entry(name)
                .or_insert_with_key(|name| Shard { outdated_since, ..Shard::new(name, now) });
        }
        self.membership.record_change(now);
        self.has_targets = false;
    }

    /// Applies a record from the watch. Returns whether it is news.
    pub(super) fn on_event(&mut self, record: &LeaseRecord, now: Instant) -> bool {
        let Some(shard) = self.shards.get_mut(&record.name) else { return false };
        shard.has_event = true;
        self.observe(record, now)
    }

    /// Applies a record that was read. Returns whether it is news.
    pub(super) fn on_read(&mut self, record: &LeaseRecord, now: Instant) -> bool {
        self.shards.get(&record.name).is_some_and(|shard| !shard.has_event) && self.observe(record, now)
    }

    fn observe(&mut self, record: &LeaseRecord, now: Instant) -> bool {
        let Some(shard) = self.shards.get_mut(&record.name) else { return false };
        shard.known_at = now;
        let ended = record.predecessor.ended();
        let (owner, is_taken) = match &record.state {
            LeaseState::Held { claim, .. } => (Some(&claim.replica), true),
            LeaseState::Reserved { successor, .. } => (Some(successor), true),
            LeaseState::Vacant => (ended.map(|ended| &ended.replica).or(shard.owner.as_ref()), false),
        };
        let (owner, fence) = (owner.cloned(), record.predecessor.fence());
        let stickiness = match &record.predecessor {
            Predecessor::Released(ended) if ended.work == WorkEnd::Failed => Stickiness::Failed,
            Predecessor::Released(_) => Stickiness::Released,
            _ => Stickiness::Full,
        };
        if (&owner, is_taken, fence, stickiness)
            == (&shard.owner, shard.is_taken, shard.ended, shard.stickiness)
        {
            return false;
        }
        let mut crashed = None;
        if let Some(ended) = ended.filter(|_| fence != shard.ended) {
            let was_held = shard.holder() == Some(&ended.replica);
            let lasted = if was_held { now - shard.since } else { Duration::ZERO };
            let has_failed = stickiness == Stickiness::Failed && lasted < PROBATION;
            // Terms before the first plan are those of an earlier process.
            let was_here = ended.replica == self.me && shard.target.is_some();
            if !has_failed {
                shard.failed_on.clear();
            }
            if stickiness == Stickiness::Failed
                && shard.failed_on.len() < 2
                && !shard.failed_on.contains(&ended.replica)
            {
                shard.failed_on.push(ended.replica.clone());
            }
            // A shard that fails on several replicas says nothing about any of them.
            let is_alone = shard.failed_on.len() == 1;
            self.failures.extend(is_alone.then(|| (ended.replica.clone(), now)));
            shard.trial = (has_failed && was_here && is_alone).then(|| lasted * 2 + PROOF);
            // A member that loses shards against the plan may be dead or leaving, which the roster shows later.
            let pause = match record.predecessor {
                _ if has_failed => Some(PAUSE_AFTER_FAILURE),
                _ if shard.target.as_ref() != Some(&ended.replica) => None,
                Predecessor::Expired(_) => Some(self.patience * 2),
                _ => Some(PAUSE_AFTER_RELEASE),
            };
            self.avoided.extend(pause.map(|pause| (ended.replica.clone(), now + pause)));
            let is_recent = was_held || !is_taken && ended.replica != self.me;
            if matches!(record.predecessor, Predecessor::Crashed(_)) && is_recent {
                crashed = self.membership.record_crash(&ended.replica, now).then_some(&ended.replica);
            }
        }
        if is_taken
            && matches!(
                record.predecessor,
                Predecessor::None | Predecessor::Expired(_) | Predecessor::Crashed(_)
            )
        {
            self.claiming.extend(owner.clone().map(|owner| (owner, now)));
        }
        // A move that follows the plan does not change it.
        self.has_targets &= is_taken && owner == shard.target && stickiness >= shard.stickiness;
        (shard.owner, shard.is_taken, shard.ended) = (owner, is_taken, fence);
        (shard.stickiness, shard.since, shard.vacant_since) = (stickiness, now, None);
        if crashed.is_some() {
            self.mark_outdated(now, |shard| shard.holder() == crashed);
        }
        true
    }

    /// Counts the shards that failed here, and have worked since the last call on a replica that had no failures of its own.
    pub(super) fn take_strikes(&mut self, now: Instant) -> usize {
        let proven = self.shards.values_mut().filter(|shard| {
            shard.trial.is_some_and(|trial| now >= shard.since + trial)
                && shard.holder().is_some_and(|holder| *holder != self.me)
        });
        self.failures.retain(|_, at| now < *at + PROBATION);
        let is_shared =
            |shard: &Shard| shard.holder().is_some_and(|holder| self.failures.contains_key(holder));
        proven.filter_map(|shard| shard.trial.take().filter(|_| !is_shared(shard))).count()
    }

    /// Brings the members and the vacancies up to date. `share` is this replica's.
    pub(super) fn update(&mut self, share: Share, now: Instant) {
        let holds = |replica: &_| self.shards.values().any(|shard| shard.holder() == Some(replica));
        let mut members = self.membership.living_members(&self.me, holds);
        members.insert(self.me.clone(), share);
        if members != self.members {
            self.set_members(members, now);
        }
        self.avoided.retain(|_, until| now < *until);
        self.claiming.retain(|_, at| now < *at + self.patience);
        for shard in self.shards.values_mut() {
            let is_led = shard.holder().is_some_and(|holder| self.members.contains_key(holder));
            shard.vacant_since = (!is_led).then(|| shard.vacant_since.unwrap_or(now));
            shard.was_led |= is_led;
        }
    }

    /// Brings the targets up to date, and the standbys if they are asked for.
    pub(super) fn plan(&mut self, with_standbys: bool) {
        if !self.has_targets || with_standbys && !self.has_standbys {
            self.assign(with_standbys);
        }
    }

    fn set_members(&mut self, members: BTreeMap<ReplicaId, Share>, now: Instant) {
        // A member in quarantine is better than none.
        let has_active = members.values().any(|share| matches!(share, Share::Active(_)));
        let takers = members.iter().filter_map(|(replica, share)| {
            let weight = match *share {
                Share::Active(weight) => weight,
                Share::Quarantined(weight) if !has_active => weight,
                Share::Quarantined(_) | Share::Draining => return None,
            };
            Some((
                replica.clone(),
                Member { hash: hash(format!("{}\n{}", self.group.as_str(), replica.as_str())), weight },
            ))
        });
        let takers: Vec<_> = takers.collect();
        if takers != self.takers {
            self.membership.record_change(now);
            self.has_replanned = self.has_replanned.map(|_| true);
            // It did not matter for the old plan which of its moves were done, but it does for the new one.
            self.mark_outdated(now, |shard| {
                shard.is_taken && shard.target.is_some() && shard.owner != shard.target
            });
        }
        (self.members, self.takers, self.has_targets) = (members, takers, false);
    }

    fn assign(&mut self, with_standbys: bool) {
        let takers = &self.takers;
        let index = |replica: &ReplicaId| takers.binary_search_by(|(taker, _)| taker.cmp(replica)).ok();
        let id = |index: Option<usize>| index.map(|index| takers[index].0.clone());
        // A member in quarantine keeps the shards that work there.
        let is_quarantined = |holder: &_| {
            matches!(self.members.get(holder), Some(Share::Quarantined(_))) && index(holder).is_none()
        };
        let (kept, mut assigned): (Vec<_>, Vec<_>) =
            self.shards.values_mut().partition(|shard| shard.holder().is_some_and(is_quarantined));
        for shard in kept {
            let best = (0..takers.len()).max_by_key(|&at| score(shard.hash, takers[at].1.hash));
            (shard.target, shard.standby) = (shard.owner.clone(), id(best));
        }
        let members: Vec<_> = takers.iter().map(|(_, member)| *member).collect();
        let shards = assigned.iter().map(|shard| assignment::Shard {
            hash: shard.hash,
            owner: shard.owner.as_ref().and_then(index),
            stickiness: shard.stickiness,
        });
        let shards: Vec<_> = shards.collect();
        let targets = assignment::targets(&members, &shards);
        assigned.iter_mut().zip(&targets).for_each(|(shard, target)| shard.target = id(*target));
        if with_standbys {
            let standbys = assignment::standbys(&members, &shards, &targets);
            assigned.iter_mut().zip(standbys).for_each(|(shard, standby)| shard.standby = id(standby));
        }
        (self.has_targets, self.has_standbys) = (true, with_standbys);
    }

    /// This replica, if it takes shards.
    pub(super) fn taker(&self) -> Option<Member> {
        self.takers.iter().find(|(taker, _)| *taker == self.me).map(|(_, member)| *member)
    }

    pub(super) fn role(&self, shard: &Shard, taker: Member, now: Instant) -> Role {
        let me = Some(&self.me);
        let stands_by = shard.standby.as_ref() == me;
        match shard.vacant_since {
            _ if shard.target.as_ref() == me || shard.holder() == me => Role::Claim,
            // Until a shard has moved, its target stands by.
            None if stands_by && shard.owner == shard.target => Role::Standby,
            None => Role::None,
            Some(_) if stands_by && shard.stickiness == Stickiness::Failed => Role::Standby,
            Some(since) if self.should_step_in(shard, taker, since, now) => Role::Claim,
            Some(_) => Role::Stay,
        }
    }

    /// The target of a shard that stays vacant may be cut off, or may not know the partition. So two more members campaign,
    /// then four, and so on. All at once would overload a store that is only slow.
    fn should_step_in(&self, shard: &Shard, me: Member, vacant_since: Instant, now: Instant) -> bool {
        let Some(reliable) = self.membership.reliable_since(now) else { return false };
        if shard.target.as_ref().is_some_and(|target| self.claiming.contains_key(target)) {
            return false;
        }
        let known_at = if shard.is_watched { now } else { shard.known_at };
        let rounds = (known_at - vacant_since.max(reliable)).as_millis() / self.patience.as_millis();
        let mine = score(shard.hash, me.hash);
        let before = self.takers.iter().filter(|(_, other)| score(shard.hash, other.hash) > mine);
        rounds > 0 && before.count() < 1 << rounds.min(16)
    }

    /// Whether the members that take shards have left this one vacant, so that one in quarantine should try it.
    pub(super) fn is_left_over(&self, shard: &Shard, now: Instant) -> bool {
        let has_failed = shard.stickiness == Stickiness::Failed;
        shard.holder() == Some(&self.me)
            || has_failed && shard.vacant_since.is_some_and(|since| now >= since + self.patience)
    }

    pub(super) fn has_other(&self, with: impl Fn(Share) -> bool) -> bool {
        self.members.iter().any(|(replica, share)| *replica != self.me && with(*share))
    }

    /// The other replica that should lead a shard.
    pub(super) fn destination<'a>(&self, shard: &'a Shard) -> Option<&'a ReplicaId> {
        shard.target.as_ref().filter(|target| **target != self.me)
    }

    /// Whether the plan still follows from what is known.
    pub(super) const fn is_planned(&self) -> bool {
        self.has_targets
    }

    /// Whether a move for balance is worth it now.
    pub(super) fn may_move(&self, shard: &Shard, to: &ReplicaId, now: Instant) -> bool {
        shard.holder() == Some(&self.me)
            && (shard.stickiness != Stickiness::Failed || now >= shard.since + PROBATION)
            && !self.avoided.contains_key(to)
            && self.membership.reliable_since(now).is_some()
    }

    /// No member has begun to claim shards, so their vacancy so far means nothing.
    pub(super) fn restart_vacancies(&mut self, now: Instant) {
        for shard in self.shards.values_mut().filter(|shard| shard.is_vacant()) {
            (shard.vacant_since, shard.known_at) = (Some(now), now);
        }
    }

    /// Whether only some of the shards are watched.
    pub(super) fn is_partial(&self) -> bool {
        self.shards.len() > SMALL && self.members.len() > FEW_MEMBERS
    }

    /// Chooses the shards to watch, and updates `watched`.
    pub(super) fn choose_watched(
        &mut self,
        watched: &NameSet,
        has_election: impl Fn(&LeaseName) -> bool,
        now: Instant,
    ) {
        let (is_partial, me, salt) = (self.is_partial(), Some(&self.me), hash(self.me.as_str()));
        let mut wanted = Vec::with_capacity(self.shards.len());
        // The shard by which each member is watched: one that is watched anyway, or else another on each replica.
        let mut samples = HashMap::new();
        for (at, (name, shard)) in self.shards.iter().enumerate() {
            wanted.push(
                !is_partial
                    || [shard.holder(), shard.target.as_ref(), shard.standby.as_ref()].contains(&me)
                    || shard.trial.is_some()
                    || shard.holder().is_some_and(|holder| self.without_digest.contains(holder))
                    || has_election(name),
            );
            if let Some(member) = shard.holder().or(shard.target.as_ref()) {
                let sample = (shard.is_taken, wanted[at], score(shard.hash, salt), at);
                samples.entry(member).and_modify(|best| *best = sample.max(*best)).or_insert(sample);
            }
        }
        samples.into_values().for_each(|(.., at)| wanted[at] = true);
        for ((name, shard), is_wanted) in self.shards.iter_mut().zip(wanted) {
            match (std::mem::replace(&mut shard.is_watched, is_wanted), is_wanted) {
                (false, true) => _ = watched.insert(name.clone()),
                (true, false) => {
                    watched.remove(name);
                    shard.known_at = now;
                }
                _ => {}
            }
            shard.outdated_since.take_if(|_| !is_partial);
        }
    }

    /// The digest of the shards that this replica holds.
    pub(super) fn own_digest(&self) -> i32 {
        let held = self.shards.values().filter(|shard| shard.holder() == Some(&self.me));
        held.map(|shard| assignment::digest(shard.hash, shard.stickiness)).fold(0, i32::wrapping_add)
    }

    /// Compares the published digests with the view. Returns whether the group must be steered.
    pub(super) fn on_digests(&mut self, entries: &[Candidacy], now: Instant) -> bool {
        let by_process: HashMap<_, _> = entries.iter().map(|entry| (entry.id, entry.priority)).collect();
        let (mut published, mut without_digest) = (Vec::new(), BTreeSet::new());
        for (replica, process) in self.membership.processes().filter(|(replica, _)| **replica != self.me) {
            match by_process.get(&process) {
                Some(digest) => published.push((replica.clone(), *digest)),
                None => _ = without_digest.insert(replica.clone()),
            }
        }
        let differing = |view: &Self, is_planned| {
            let digests = view.digests(is_planned);
            let differs =
                |(replica, digest): &&(ReplicaId, i32)| digests.get(replica).unwrap_or(&0) != digest;
            published.iter().filter(differs).map(|(replica, _)| replica.clone()).collect::<BTreeSet<_>>()
        };
        let (changed, has_replanned) = (differing(self, false), *self.has_replanned.get_or_insert(false));
        if !changed.is_empty() {
            self.complete_moves(&(&changed - &differing(self, true)), now);
            let unexplained = differing(self, false);
            // While a new group carries out its first plan, shards are read only if they stay vacant.
            self.mark_outdated(now, |shard| {
                let mut members = [&shard.owner, &shard.target].into_iter().flatten();
                (shard.was_led || has_replanned) && members.any(|member| unexplained.contains(member))
            });
        }
        std::mem::replace(&mut self.without_digest, without_digest) != self.without_digest
            || !changed.is_empty()
    }

    /// The digest of each member: now, or once the plan is carried out.
    fn digests(&self, is_planned: bool) -> HashMap<&ReplicaId, i32> {
        let mut digests = HashMap::<_, i32>::new();
        for shard in self.shards.values() {
            let (member, stickiness) = match is_planned {
                true => (shard.target.as_ref(), shard.planned_stickiness(&self.members)),
                false => (shard.holder(), shard.stickiness),
            };
            if let Some(digest) = member.map(|member| digests.entry(member).or_default()) {
                *digest = digest.wrapping_add(assignment::digest(shard.hash, stickiness));
            }
        }
        digests
    }

    /// These members have all shards that the plan gives them.
    fn complete_moves(&mut self, members: &BTreeSet<ReplicaId>, now: Instant) {
        for shard in self.shards.values_mut().filter(|shard| !shard.is_watched) {
            if let Some(target) = shard.target.as_ref().filter(|target| members.contains(target))
                && shard.holder() != Some(target)
            {
                shard.stickiness = shard.planned_stickiness(&self.members);
                (shard.owner, shard.is_taken) = (Some(target.clone()), true);
                (shard.since, shard.known_at, shard.vacant_since) = (now, now, None);
                self.has_targets = false;
            }
        }
    }

    fn mark_outdated(&mut self, now: Instant, is_outdated: impl Fn(&Shard) -> bool) {
        for shard in self.shards.values_mut().filter(|shard| is_outdated(shard)) {
            shard.outdated_since.get_or_insert(now);
        }
    }

    /// When the next shard should be read.
    pub(super) fn next_read(&self) -> Option<Instant> {
        self.shards.values().filter_map(|shard| shard.read_due(self.patience)).min()
    }

    /// At most `limit` shards to read now, beginning with those that have waited longest.
    pub(super) fn take_reads(&mut self, limit: usize, now: Instant) -> Vec<LeaseName> {
        let due = self.shards.iter_mut().filter_map(|(name, shard)| {
            shard.read_due(self.patience).filter(|at| *at <= now).map(|at| (at, name, shard))
        });
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(at, ..)| *at);
        let taken = due.into_iter().take(limit).map(|(_, name, shard)| {
            (shard.outdated_since, shard.has_event) = (None, false);
            name.clone()
        });
        taken.collect()
    }

    pub(super) fn on_read_failed(&mut self, name: &LeaseName, now: Instant) {
        if let Some(shard) = self.shards.get_mut(name) {
            shard.outdated_since.get_or_insert(now);
        }
    }
}
