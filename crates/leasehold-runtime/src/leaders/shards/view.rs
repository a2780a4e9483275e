//! One replica's view of its group: the members, the state of each shard, and the plan that follows from
//! them.
//!
//! The *plan* gives each shard a *target*, the member that should lead it, and a *standby*, which takes over
//! after a crash. The view does no I/O: the group's actor passes it what the store reports, and acts on the
//! plan.
//!
//! In a large group, a replica watches only some of the shards; see `partial`.
//!
//! The members come from the *roster*, a list in the store whose entries expire. A member in *quarantine*
//! keeps failing, and gets no new shards. A *strike* records that a shard may have crashed its holder;
//! see `pauses`.

mod failed_moves;
mod partial;
mod pauses;
#[cfg(test)]
mod tests;
mod warm_standbys;

use super::{
    assignment::{self, Member, Stickiness, by_load, score},
    layout::hash,
    loads::{Balancing, LoadTable, PublishedLoads},
    membership::Membership,
    suspects::{Pause, is_lost},
};
use crate::{
    health::member::evidence::{Change, Peers, TermEnd, WORKS_AFTER},
    node::presence::Share,
};
use leasehold_core::{
    Candidacy, Ended, Fence, LeaseName, LeaseRecord, LeaseState, Predecessor, ReplicaId, WorkEnd,
};
use pauses::KnownSuspects;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};
use tokio::time::Instant;
use warm_standbys::StandbyLosses;

/// A plan by load is recomputed once no shard has moved for this long, because members that planned at
/// different times may disagree.
const REPLAN_AFTER: Duration = Duration::from_secs(3);
/// A group with at most this many shards is small: each replica watches all of them.
pub(super) const MAX_SMALL_GROUP_SHARDS: usize = 64;
/// Once a shard has failed on this many replicas in a row, the shard is blamed and not the replicas.
const FAILURES_TO_BLAME_SHARD: usize = 2;
/// Caps how often the number of members that campaign for a vacant shard doubles, to avoid an overflow.
const MAX_STEP_IN_DOUBLINGS: u128 = 16;

/// The known state of a group, and the plan for it.
pub(super) struct View {
    group: LeaseName,
    me: ReplicaId,
    /// How long a shard may be vacant before further members campaign for it: half the ttl of a member's
    /// entry.
    step_in_after: Duration,
    pub(super) membership: Membership,
    pub(super) shards: BTreeMap<LeaseName, Shard>,
    /// The living members and their shares.
    pub(super) members: BTreeMap<ReplicaId, Share>,
    /// The *takers*: the members to which the plan may assign shards, sorted by id.
    takers: Vec<(ReplicaId, Member)>,
    /// When each member last acquired a vacant shard. Such a member is still claiming its share, so no other
    /// steps in for it.
    last_claim_at: HashMap<ReplicaId, Instant>,
    /// The published loads; `None` without the setting `balance_by_load`.
    loads: Option<LoadTable>,
    /// The stored strikes and pauses; `None` without the setting `pause_after_crashes`.
    suspects: Option<KnownSuspects>,
    /// Whether the plan weighs the shards, or counts them.
    is_by_load: bool,
    /// Whether standbys warm up in advance (the setting `keep_warm`).
    keeps_warm: bool,
    /// The hash of the shard that this replica [loads only because it is new](Self::choose_first_copy).
    first_copy: Option<u64>,
    /// When a shard last changed, if one has since the last plan by load.
    changed_at: Option<Instant>,
    /// Whether the targets are up to date. Clearing this makes the next call of `plan` recompute them.
    are_targets_current: bool,
    /// Whether the standbys are up to date.
    are_standbys_current: bool,
    /// The members that have published no *digest*, the checksum of the shards that a member holds.
    without_digest: BTreeSet<ReplicaId>,
    digest_phase: DigestPhase,
}

/// Whether the takers have changed since the published digests were first compared with the view.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DigestPhase {
    /// No digests have been compared yet.
    NotCompared,
    /// The takers are the same as at the first comparison.
    FirstPlan,
    /// The takers have changed since the first comparison.
    Replanned,
}

/// What this replica knows and plans for one shard.
pub(super) struct Shard {
    hash: u64,
    /// The holder, or the successor for which the lease is reserved. A vacant shard keeps its last owner, so
    /// that its standby does not change just when it is needed.
    owner: Option<ReplicaId>,
    /// Whether the lease is held or reserved.
    is_taken: bool,
    /// How strongly the planner prefers to leave the shard with its owner.
    stickiness: Stickiness,
    /// The fencing token of the last term that has ended.
    last_ended_fence: Option<Fence>,
    /// Whether the last term has expired or crashed, so that its holder may have died.
    follows_loss: bool,
    /// Whether the holder is gone, and has left a repeated strike. A new process with the same replica id
    /// does not count as the holder.
    is_abandoned: bool,
    /// Whether a strike is stored for the shard.
    is_suspect: bool,
    /// The pause that keeps the shard vacant after repeated strikes, if one is in effect.
    pause: Option<Pause>,
    /// When the lease was last seen to change.
    changed_at: Instant,
    /// Since when no living member holds the shard.
    vacant_since: Option<Instant>,
    /// The replicas on which the shard has failed since it last worked; at most two.
    failed_on: Vec<ReplicaId>,
    /// Whether the last worker has failed, and the current one has not yet run for `stay`.
    must_stay: bool,
    stay: Duration,
    target: Option<ReplicaId>,
    standby: Option<ReplicaId>,
    standby_losses: StandbyLosses,
    /// How many moves of the shard from this replica have failed in the current term.
    failed_moves: u32,
    /// The time spent on attempts to move the shard that `failed_moves` does not count yet.
    move_attempt_time: Duration,
    /// Whether this replica has chosen to move this shard in place of another, in the current term.
    is_substitute: bool,
    is_watched: bool,
    /// When the state of the lease was last known. This matters only while the shard is not watched.
    known_at: Instant,
    /// Since when the lease needs to be read again, if it does.
    outdated_since: Option<Instant>,
    /// Whether the watch has reported the lease since its last read began. The result of that read may then
    /// be older than the view.
    has_event_since_read: bool,
    /// Whether any member has held the shard since this replica joined.
    was_led: bool,
}

/// What a replica should do about the election of a shard that it does not lead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Campaign at once.
    Claim,
    /// Campaign from the next update of the standbys on.
    Standby,
    /// Keep a running election, but do not start one.
    Stay,
    /// Do not campaign.
    None,
}

impl Shard {
    fn new(name: &LeaseName, now: Instant) -> Self {
        Self {
            hash: hash(name.as_str()),
            owner: None,
            is_taken: false,
            stickiness: Stickiness::Full,
            last_ended_fence: None,
            follows_loss: false,
            is_abandoned: false,
            is_suspect: false,
            pause: None,
            changed_at: now,
            vacant_since: Some(now),
            failed_on: Vec::new(),
            must_stay: false,
            stay: WORKS_AFTER,
            target: None,
            standby: None,
            standby_losses: StandbyLosses::default(),
            failed_moves: 0,
            move_attempt_time: Duration::ZERO,
            is_substitute: false,
            is_watched: false,
            known_at: now,
            outdated_since: None,
            has_event_since_read: false,
            was_led: false,
        }
    }

    /// Returns the owner while the lease is held or reserved. That replica may have died.
    fn holder(&self) -> Option<&ReplicaId> {
        if self.is_taken { self.owner.as_ref() } else { None }
    }

    /// Converts the shard to the planner's input. `index_of` finds a replica among the takers.
    fn for_plan(&self, index_of: impl Fn(&ReplicaId) -> Option<usize>) -> assignment::Shard {
        assignment::Shard {
            hash: self.hash,
            owner: self.owner.as_ref().and_then(index_of),
            stickiness: self.stickiness,
        }
    }

    /// Returns whether the shard is vacant because its holder may have died.
    const fn is_lost(&self) -> bool {
        self.is_vacant() && (self.is_taken || self.follows_loss)
    }

    /// Returns the owner according to `record`. A vacant shard keeps its last owner.
    fn owner_in(&self, record: &LeaseRecord) -> Option<ReplicaId> {
        match &record.state {
            LeaseState::Held { claim, .. } => Some(claim.replica.clone()),
            LeaseState::Reserved { successor, .. } => Some(successor.clone()),
            LeaseState::Vacant => match record.predecessor.ended() {
                Some(ended) => Some(ended.replica.clone()),
                None => self.owner.clone(),
            },
        }
    }

    /// Stores the new state of the lease, and forgets the attempts to move it in its previous state.
    fn apply(&mut self, record: &LeaseRecord, owner: Option<ReplicaId>, now: Instant) {
        self.owner = owner;
        self.is_taken = record.state != LeaseState::Vacant;
        self.last_ended_fence = record.predecessor.fence();
        self.follows_loss = is_lost(&record.predecessor);
        self.stickiness = stickiness_after(&record.predecessor);
        self.changed_at = now;
        self.vacant_since = None;
        self.failed_moves = 0;
        self.move_attempt_time = Duration::ZERO;
        self.is_substitute = false;
    }

    /// Updates `failed_on` and `stay` for a term that has ended, and returns the evidence about its holder.
    fn record_end(&mut self, ended: &Ended, has_failed: bool, now: Instant) -> TermEnd {
        let lasted =
            if self.holder() == Some(&ended.replica) { now - self.changed_at } else { Duration::ZERO };
        let has_failed_early = has_failed && lasted < WORKS_AFTER;
        if !has_failed_early {
            self.failed_on.clear();
        }
        if has_failed
            && self.failed_on.len() < FAILURES_TO_BLAME_SHARD
            && !self.failed_on.contains(&ended.replica)
        {
            self.failed_on.push(ended.replica.clone());
        }
        let end = TermEnd {
            replica: ended.replica.clone(),
            lasted,
            has_failed_early,
            has_failed_alone: self.failed_on.len() == 1,
            is_against_plan: self.target.as_ref() == Some(&ended.replica),
        };
        self.stay = end.next_stay();
        end
    }

    /// Returns whether the shard has just failed on several replicas. Such a shard passes from member to
    /// member, so its load counts for none of them.
    const fn keeps_failing(&self) -> bool {
        self.must_stay && self.failed_on.len() >= FAILURES_TO_BLAME_SHARD
    }

    /// Returns whether no living member holds the shard. The store may still show a dead member as holder.
    pub(super) const fn is_vacant(&self) -> bool {
        self.vacant_since.is_some()
    }
}

impl View {
    pub(super) fn new(
        group: LeaseName,
        me: ReplicaId,
        membership: Membership,
        step_in_after: Duration,
    ) -> Self {
        Self {
            group,
            me,
            step_in_after,
            membership,
            shards: BTreeMap::new(),
            members: BTreeMap::new(),
            takers: Vec::new(),
            last_claim_at: HashMap::new(),
            loads: None,
            suspects: None,
            is_by_load: false,
            keeps_warm: false,
            first_copy: None,
            changed_at: None,
            are_targets_current: false,
            are_standbys_current: false,
            without_digest: BTreeSet::new(),
            digest_phase: DigestPhase::NotCompared,
        }
    }

    /// Enables balancing by load. Call this before the first [`on_roster`](Self::on_roster).
    pub(super) fn balance_by_load(&mut self) {
        self.loads = Some(LoadTable::new(self.member_ttl()));
    }

    /// Returns the ttl of a member's roster entry.
    fn member_ttl(&self) -> Duration {
        self.step_in_after * 2
    }

    /// Applies a read of the roster. Returns whether it differs from the known members.
    pub(super) fn on_roster(&mut self, roster: &[Candidacy], now: Instant) -> bool {
        let has_changed = self.membership.on_roster(roster, &self.me, now);
        if let Some(loads) = &mut self.loads {
            loads.set_members(self.membership.processes().map(|(_, process)| process), now);
        }
        has_changed
    }

    /// Applies a read of the published loads.
    pub(super) fn on_loads(&mut self, published: &PublishedLoads, started_at: Instant) {
        let has_changed = self.loads.as_mut().is_some_and(|loads| loads.on_read(published, started_at));
        if has_changed && self.is_by_load {
            self.are_targets_current = false;
        }
    }

    /// Replaces the set of shards, at the start or when the partitions have changed.
    pub(super) fn set_leases(&mut self, leases: BTreeSet<LeaseName>, now: Instant) {
        if leases.iter().eq(self.shards.keys()) {
            return;
        }
        let old_count = self.shards.len();
        self.shards.retain(|name, _| leases.contains(name));
        let changed_count = old_count.max(leases.len()) - self.shards.len();
        // A partition that is added after the start must be read, because another replica may lead it
        // already.
        let outdated_since = if self.members.is_empty() { None } else { Some(now) };
        for name in leases {
            self.shards
                .entry(name)
                .or_insert_with_key(|name| Shard { outdated_since, ..Shard::new(name, now) });
        }
        let trigger = "the partitions have changed".into();
        let quarter_of_shards = old_count.div_ceil(4);
        if changed_count <= quarter_of_shards {
            self.membership.record_small_change(trigger, now);
        } else {
            self.membership.record_change(trigger, now);
        }
        self.are_targets_current = false;
    }

    /// Applies a record from the watch. Returns the change, if the record shows one.
    pub(super) fn on_event(&mut self, record: &LeaseRecord, now: Instant) -> Option<Change> {
        self.shards.get_mut(&record.name)?.has_event_since_read = true;
        self.observe(record, now)
    }

    /// Applies a record that was read, unless the watch has overtaken the read. Returns the change, if any.
    pub(super) fn on_read(&mut self, record: &LeaseRecord, now: Instant) -> Option<Change> {
        if self.shards.get(&record.name)?.has_event_since_read { None } else { self.observe(record, now) }
    }

    /// Applies a lease record, and invalidates the plan if the record contradicts it. Returns `None` if the
    /// record shows nothing new, or belongs to no shard.
    ///
    /// Also reports a crash of the previous holder to `membership`, and schedules a read of its other shards.
    fn observe(&mut self, record: &LeaseRecord, now: Instant) -> Option<Change> {
        let shard = self.shards.get_mut(&record.name)?;
        shard.known_at = now;
        let owner = shard.owner_in(record);
        let is_taken = record.state != LeaseState::Vacant;
        let stickiness = stickiness_after(&record.predecessor);
        let has_term_ended = record.predecessor.fence() != shard.last_ended_fence;
        let is_same_state =
            owner == shard.owner && is_taken == shard.is_taken && stickiness == shard.stickiness;
        if is_same_state && !has_term_ended {
            return None;
        }

        // Collect the evidence about the term that has ended.
        let mut change = Change {
            shard: record.name.clone(),
            holder: if is_taken { owner.clone() } else { None },
            expired_on: expired_on(&record.predecessor).cloned(),
            end: None,
            is_current: shard.target.is_some(),
        };
        let mut crashed_member = None;
        if let Some(ended) = record.predecessor.ended()
            && has_term_ended
        {
            change.end = Some(shard.record_end(ended, stickiness == Stickiness::Failed, now));
            // After an unplanned takeover, delay balancing by load. The shard may soon move again, so its
            // load must not push other shards off its new holder yet.
            let is_handed_off = matches!(record.predecessor, Predecessor::HandedOff(_));
            if self.is_by_load && !is_handed_off && shard.failed_on.len() < FAILURES_TO_BLAME_SHARD {
                self.membership
                    .record_small_change(format!("{} has lost {}", ended.replica, record.name), now);
            }
            let is_recent = shard.holder() == Some(&ended.replica) || (!is_taken && ended.replica != self.me);
            let has_crashed = matches!(record.predecessor, Predecessor::Crashed(_));
            if has_crashed && is_recent {
                let is_new_crash = self.membership.record_crash(&ended.replica, now);
                if is_new_crash {
                    crashed_member = Some(&ended.replica);
                }
            }
        }
        let was_vacant = record.predecessor == Predecessor::None || is_lost(&record.predecessor);
        if was_vacant && let Some(holder) = &change.holder {
            self.last_claim_at.insert(holder.clone(), now);
        }

        // A move that follows the plan leaves the plan valid.
        self.are_targets_current &= is_taken && owner == shard.target && stickiness >= shard.stickiness;
        // The move of a substitute follows only this replica's plan. The other members plan again, so this
        // one must too. A plan by load is recomputed anyway, after `REPLAN_AFTER`.
        if shard.is_substitute && !self.is_by_load {
            self.are_targets_current = false;
        }
        if self.keeps_warm {
            // The standby depends on the owner, and it is the target of a lost shard only until it has taken
            // over.
            self.are_standbys_current = false;
            self.are_targets_current &= !is_lost(&record.predecessor);
        }

        shard.apply(record, owner, now);
        self.changed_at = Some(now);
        if crashed_member.is_some() {
            self.mark_outdated(now, |shard| shard.holder() == crashed_member);
        }
        Some(change)
    }

    /// Brings the members, pauses, vacancies and stays up to date, and invalidates the plan if
    /// necessary. `share` is this replica's own share.
    pub(super) fn update(&mut self, share: Share, now: Instant) {
        let holds = |replica: &_| self.shards.values().any(|shard| shard.holder() == Some(replica));
        let mut members = self.membership.living_members(&self.me, holds);
        members.insert(self.me.clone(), share);
        if self.keeps_warm && self.suspects.is_some() {
            self.record_standby_losses(&members, now);
        }
        if members != self.members {
            self.set_members(members, now);
        }

        self.update_pauses(now);
        self.last_claim_at.retain(|_, at| now < *at + self.step_in_after);
        for shard in self.shards.values_mut() {
            let is_led =
                !shard.is_abandoned && shard.holder().is_some_and(|holder| self.members.contains_key(holder));
            if is_led {
                shard.vacant_since = None;
            } else {
                shard.vacant_since.get_or_insert(now);
            }
            shard.was_led |= is_led;
            let had_to_stay = shard.must_stay;
            shard.must_stay = shard.stickiness == Stickiness::Failed && now < shard.changed_at + shard.stay;
            if self.is_by_load && shard.must_stay != had_to_stay {
                self.are_targets_current = false;
            }
        }
        self.choose_plan(now);
    }

    /// Switches between planning by count and by load, and invalidates a plan by load after [`REPLAN_AFTER`].
    fn choose_plan(&mut self, now: Instant) {
        let is_by_load = match self.loads.as_ref().map(LoadTable::balancing) {
            Some(Balancing::ByLoad) => true,
            Some(Balancing::ByCount) => false,
            Some(Balancing::Undecided) | None => self.is_by_load,
        };
        if is_by_load != self.is_by_load {
            let trigger = if is_by_load { "loads count from now on" } else { "loads no longer count" };
            self.membership.record_small_change(trigger.into(), now);
            self.is_by_load = is_by_load;
            self.are_targets_current = false;
        }
        if self.is_by_load && self.changed_at.is_some_and(|at| now >= at + REPLAN_AFTER) {
            self.are_targets_current = false;
        }
    }

    /// Brings the targets up to date, and the standbys if they are asked for.
    pub(super) fn plan(&mut self, with_standbys: bool) {
        if !self.are_targets_current || (with_standbys && !self.are_standbys_current) {
            self.assign(with_standbys);
        }
    }

    /// Returns those of `members` to which the plan may assign shards.
    fn takers_among(&self, members: &BTreeMap<ReplicaId, Share>) -> Vec<(ReplicaId, Member)> {
        // If no member is active, those in quarantine take the shards, which would otherwise stay vacant.
        let has_active = members.values().any(|share| matches!(share, Share::Active(_)));
        let mut takers = Vec::new();
        for (replica, share) in members {
            let weight = match *share {
                Share::Active(weight) => weight,
                Share::Quarantined(weight) if !has_active => weight,
                Share::Quarantined(_) | Share::Draining => continue,
            };
            let member_hash = hash(format!("{}\n{}", self.group.as_str(), replica.as_str()));
            takers.push((replica.clone(), Member { hash: member_hash, weight }));
        }
        takers
    }

    /// Replaces the members, and invalidates the plan. A change of the takers may also delay balancing.
    fn set_members(&mut self, members: BTreeMap<ReplicaId, Share>, now: Instant) {
        let takers = self.takers_among(&members);
        if takers != self.takers {
            self.record_taker_changes(&members, &takers, now);
            if self.digest_phase == DigestPhase::FirstPlan {
                self.digest_phase = DigestPhase::Replanned;
            }
            // Read the shards with pending moves again, because the new plan depends on which have moved.
            self.mark_outdated(now, |shard| {
                shard.is_taken && shard.target.is_some() && shard.owner != shard.target
            });
        }
        self.members = members;
        self.takers = takers;
        self.are_targets_current = false;
    }

    /// Tells `membership` how the takers have changed, so that balancing waits for the settle time.
    fn record_taker_changes(
        &mut self,
        members: &BTreeMap<ReplicaId, Share>,
        takers: &[(ReplicaId, Member)],
        now: Instant,
    ) {
        if self.members.is_empty() {
            return self.membership.record_change(format!("{} has joined", self.me), now);
        }
        for (replica, before) in &self.takers {
            match takers.iter().find(|(taker, _)| taker == replica) {
                Some((_, member)) if member == before => {}
                Some((_, member)) => {
                    self.membership
                        .record_small_change(format!("{replica} has got the weight {}", member.weight), now);
                }
                None => {
                    let trigger = format!("{replica} takes no more shards");
                    // A quarantine, or a member that leaves before it had a shard, is not part of a rolling
                    // restart. A faulty replica causes both repeatedly, so they must not delay all moves.
                    let is_quarantined = matches!(members.get(replica), Some(Share::Quarantined(_)));
                    let was_short_lived = !self.membership.has_settled(replica, now)
                        && self.shards.values().all(|shard| shard.owner.as_ref() != Some(replica));
                    if is_quarantined || was_short_lived {
                        self.membership.record_small_change(trigger, now);
                    } else {
                        self.membership.record_change(trigger, now);
                    }
                }
            }
        }
        for (replica, _) in takers {
            if !self.is_taker(replica) {
                self.membership.record_join(replica, now);
            }
        }
    }

    /// Computes the target of each shard, and its standby if `with_standbys` is set.
    fn assign(&mut self, with_standbys: bool) {
        let max_copies = self.copy_limits();
        let takers = &self.takers;
        let index_of = |replica: &ReplicaId| takers.binary_search_by(|(taker, _)| taker.cmp(replica)).ok();
        let replica_at = |position: Option<usize>| {
            let (replica, _) = &takers[position?];
            Some(replica.clone())
        };

        // A member in quarantine keeps the shards that work there.
        let is_quarantined = |holder: &_| {
            matches!(self.members.get(holder), Some(Share::Quarantined(_))) && index_of(holder).is_none()
        };
        let (mut quarantined_shards, mut planned_shards): (Vec<_>, Vec<_>) =
            self.shards.values_mut().partition(|shard| shard.holder().is_some_and(is_quarantined));
        let members: Vec<_> = takers.iter().map(|(_, member)| *member).collect();
        for shard in &mut quarantined_shards {
            shard.target = shard.owner.clone();
            if !self.keeps_warm {
                shard.standby =
                    replica_at((0..takers.len()).max_by_key(|&at| score(shard.hash, members[at].hash)));
            }
        }

        let mut inputs: Vec<_> = planned_shards.iter().map(|shard| shard.for_plan(index_of)).collect();
        let lost_indices = if self.keeps_warm {
            promote_warm_standbys(&planned_shards, &mut inputs, &members)
        } else {
            Vec::new()
        };

        let costs = match &self.loads {
            Some(loads) if self.is_by_load => {
                Some(costs_of(planned_shards.iter().map(|shard| &**shard), loads))
            }
            _ => None,
        };
        let targets = match &costs {
            // Keep the targets: unlike a plan by count, a plan by load may change when a part of it is
            // carried out.
            Some(_) if self.are_targets_current => {
                planned_shards.iter().map(|shard| shard.target.as_ref().and_then(index_of)).collect()
            }
            Some(costs) => {
                self.changed_at = None;
                by_load::targets(&members, &inputs, costs)
            }
            None => assignment::targets(&members, &inputs),
        };
        for (shard, target) in planned_shards.iter_mut().zip(&targets) {
            shard.target = replica_at(*target);
        }
        // A lost shard goes to its warm standby, even if the planner chose another target.
        for at in lost_indices {
            planned_shards[at].target = replica_at(inputs[at].owner);
        }

        if with_standbys && self.keeps_warm {
            let shards: Vec<_> = planned_shards.iter_mut().chain(&mut quarantined_shards).collect();
            let inputs: Vec<_> = shards.iter().map(|shard| shard.for_plan(index_of)).collect();
            for (shard, standby) in
                shards.into_iter().zip(assignment::warm_standbys(&members, &inputs, max_copies))
            {
                shard.standby = replica_at(standby);
            }
        } else if with_standbys {
            let standbys = match &costs {
                Some(costs) => by_load::standbys(&members, &inputs, costs, &targets),
                None => assignment::standbys(&members, &inputs, &targets),
            };
            for (shard, standby) in planned_shards.iter_mut().zip(standbys) {
                shard.standby = replica_at(standby);
            }
        }

        failed_moves::offer_substitutes(&mut planned_shards, &self.me, &members, costs.as_deref());
        self.separate_suspects();
        self.are_targets_current = true;
        self.are_standbys_current = with_standbys;
    }

    /// Returns this replica as a member of the plan, if it takes shards.
    pub(super) fn taker(&self) -> Option<Member> {
        self.takers.iter().find(|(taker, _)| *taker == self.me).map(|(_, member)| *member)
    }

    pub(super) fn is_taker(&self, replica: &ReplicaId) -> bool {
        self.takers.iter().any(|(taker, _)| taker == replica)
    }

    pub(super) const fn has_takers(&self) -> bool {
        !self.takers.is_empty()
    }

    /// Returns this replica's role for a shard. `taker` is the result of [`taker`](Self::taker).
    pub(super) fn role(&self, shard: &Shard, taker: Member, now: Instant) -> Role {
        if let Some(role) = self.role_for_suspect(shard, now) {
            return role;
        }
        let me = Some(&self.me);
        let stands_by = shard.standby.as_ref() == me;
        let is_holder = shard.holder() == me && !shard.is_abandoned;
        if shard.target.as_ref() == me || is_holder {
            return Role::Claim;
        }
        match shard.vacant_since {
            // During a pending move, the target already campaigns, so a cold standby is not needed. A warm
            // standby keeps its role, because the target has not warmed up.
            None if stands_by && (self.keeps_warm || shard.owner == shard.target) => Role::Standby,
            None if self.first_copy == Some(shard.hash) => Role::Standby,
            None => Role::None,
            Some(_) if stands_by && shard.stickiness == Stickiness::Failed => Role::Standby,
            Some(since) if self.should_step_in(shard, taker, since, now) => Role::Claim,
            Some(_) => Role::Stay,
        }
    }

    /// Returns whether this replica should campaign for a shard that its target has left vacant.
    ///
    /// The target may be disconnected, or may not know the partition. After `step_in_after`, the two
    /// highest-ranked members therefore campaign too. Their number doubles with each further `step_in_after`.
    /// If all members campaigned at once, they would overload a store that is only slow.
    fn should_step_in(&self, shard: &Shard, me: Member, vacant_since: Instant, now: Instant) -> bool {
        let Some(reliable_since) = self.membership.reliable_since(now) else { return false };
        if shard.target.as_ref().is_some_and(|target| self.last_claim_at.contains_key(target)) {
            return false;
        }
        let known_at = if shard.is_watched { now } else { shard.known_at };
        let rounds =
            (known_at - vacant_since.max(reliable_since)).as_millis() / self.step_in_after.as_millis();
        let own_score = score(shard.hash, me.hash);
        let higher_ranked_takers =
            self.takers.iter().filter(|(_, other)| score(shard.hash, other.hash) > own_score);
        let max_candidates = 1_usize << rounds.min(MAX_STEP_IN_DOUBLINGS);
        rounds > 0 && higher_ranked_takers.count() < max_candidates
    }

    /// Returns whether this replica should campaign for a shard despite being in quarantine: it holds the
    /// shard already, or the shard has failed and has then been vacant for `step_in_after`.
    pub(super) fn is_left_over(&self, shard: &Shard, now: Instant) -> bool {
        if shard.is_abandoned || self.is_barred(shard, now) {
            return false;
        }
        let has_failed = shard.stickiness == Stickiness::Failed;
        let is_overdue = shard.vacant_since.is_some_and(|since| now >= since + self.step_in_after);
        shard.holder() == Some(&self.me) || (has_failed && is_overdue)
    }

    /// Returns whether any shard waits for a member to take it.
    pub(super) fn has_vacancies(&self) -> bool {
        self.shards.values().any(|shard| shard.is_vacant() && shard.pause.is_none())
    }

    /// Counts the other members that are active or in quarantine.
    pub(super) fn peers(&self) -> Peers {
        let mut peers = Peers::default();
        for (_, share) in self.members.iter().filter(|(replica, _)| **replica != self.me) {
            match share {
                Share::Active(_) => peers.active += 1,
                Share::Quarantined(_) => peers.quarantined += 1,
                Share::Draining => {}
            }
        }
        peers
    }

    /// Returns the target of a shard, unless that is this replica.
    pub(super) fn destination<'a>(&self, shard: &'a Shard) -> Option<&'a ReplicaId> {
        shard.target.as_ref().filter(|target| **target != self.me)
    }

    /// Returns the members that a leaving replica asks to take a shard, beginning with the target.
    pub(super) fn successors(&self, name: &LeaseName) -> Vec<ReplicaId> {
        let Some(shard) = self.shards.get(name) else { return Vec::new() };
        let mut takers: Vec<_> = self.takers.iter().collect();
        takers.sort_by_cached_key(|(taker, member)| {
            let is_warm = self.keeps_warm && shard.standby.as_ref() == Some(taker);
            Reverse((shard.target.as_ref() == Some(taker), is_warm, score(shard.hash, member.hash)))
        });
        takers.into_iter().map(|(taker, _)| taker.clone()).collect()
    }

    /// Returns the sum of the published loads of a member's shards; `None` without `balance_by_load`.
    pub(super) fn load_of(&self, member: &ReplicaId) -> Option<f64> {
        let loads = self.loads.as_ref()?;
        let held = self.shards.values().filter(|shard| shard.holder() == Some(member));
        Some(held.filter_map(|shard| loads.load_of(shard.hash)).fold(0.0, |sum, load| sum + load))
    }

    /// Explains why a shard moves to the member `to`. The text becomes the reason of the handoff.
    pub(super) fn reason_to_move(&self, to: &ReplicaId) -> String {
        let mut causes = Vec::from_iter(self.membership.trigger(to));
        if self.members.get(&self.me) == Some(&Share::Draining) {
            causes = vec![format!("{} has the weight 0", self.me)];
        } else if self.is_by_load
            && let Some(own_load) = self.load_of(&self.me)
            && let Some(their_load) = self.load_of(to)
        {
            causes.push(format!(
                "the load is {} on {}, and {} on {to}",
                own_load as f32, self.me, their_load as f32
            ));
        } else if causes.is_empty() {
            causes.push(format!("{} has more than its share", self.me));
        }
        format!("the group is being balanced: {}", causes.join("; "))
    }

    /// Returns whether the targets are up to date. The standbys may still be stale.
    pub(super) const fn is_planned(&self) -> bool {
        self.are_targets_current
    }

    /// Returns whether a shard may move to the member `to` for balance now.
    pub(super) fn may_move(&self, shard: &Shard, to: &ReplicaId, now: Instant) -> bool {
        // A shard that has just arrived stays until both members have read the same loads.
        let are_loads_known =
            |loads: &LoadTable| !loads.is_stale(now) && now >= shard.changed_at + self.member_ttl();
        shard.holder() == Some(&self.me)
            && !shard.must_stay
            && (!self.is_by_load || self.loads.as_ref().is_some_and(are_loads_known))
            && self.membership.has_settled(to, now)
            && self.membership.reliable_since(now).is_some()
            && !self.is_pinned(shard)
    }

    /// Restarts the timer of each vacant shard at `now`. The time before the members begin to claim shards
    /// must not count, because a vacancy is normal then.
    pub(super) fn restart_vacancies(&mut self, now: Instant) {
        for shard in self.shards.values_mut().filter(|shard| shard.is_vacant()) {
            shard.vacant_since = Some(now);
            shard.known_at = now;
        }
    }
}

/// Makes the warm standby of each lost shard its owner in the planner's `inputs`, and returns the indices of
/// those shards. They go to their standbys whatever the quotas say, and later moves restore the balance.
fn promote_warm_standbys(
    shards: &[&mut Shard],
    inputs: &mut [assignment::Shard],
    members: &[Member],
) -> Vec<usize> {
    let mut lost_indices = Vec::new();
    for (index, (shard, input)) in shards.iter().zip(inputs).enumerate() {
        if shard.is_lost()
            && let Some(standby) = assignment::warm_standby(members, input)
        {
            input.owner = Some(standby);
            lost_indices.push(index);
        }
    }
    lost_indices
}

/// Returns how strongly a shard stays with its owner after this previous term.
fn stickiness_after(term: &Predecessor) -> Stickiness {
    match term {
        Predecessor::Released(ended) if ended.work == WorkEnd::Failed => Stickiness::Failed,
        Predecessor::Released(_) => Stickiness::Released,
        _ => Stickiness::Full,
    }
}

/// Returns the holder of a term that has ended because it was not renewed in time.
fn expired_on(term: &Predecessor) -> Option<&ReplicaId> {
    match term {
        Predecessor::Expired(ended) => Some(&ended.replica),
        // A paused holder may resume after its local deadline, but before the lease expires in the store. It
        // then kills the worker and releases the lease, which also counts as a missed renewal.
        Predecessor::Released(ended) if ended.work == WorkEnd::Killed => Some(&ended.replica),
        _ => None,
    }
}

/// Returns the cost of each shard for a plan by load.
fn costs_of<'a>(shards: impl Iterator<Item = &'a Shard> + Clone, table: &LoadTable) -> Vec<u64> {
    let loads: Vec<_> = shards.clone().map(|shard| table.load_of(shard.hash)).collect();
    let costs = by_load::costs(&loads).into_iter().zip(shards);
    costs.map(|(cost, shard)| if shard.keeps_failing() { 0 } else { cost }).collect()
}
