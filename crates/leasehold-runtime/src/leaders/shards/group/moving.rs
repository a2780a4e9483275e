//! The part of a group's actor that moves shards to other members, and leaves the group.
//!
//! [`Moves`](crate::shards::moves::Moves) decides when each move begins. When this replica leaves, each
//! election searches for its successor and keeps its own deadlines. The group only tells it when to begin,
//! and which members to ask.
//!
//! A *move* is the handoff of one shard. A *taker* is a member to which the group's plan may assign shards.
//! The *roster* is the list of members in the store.

use super::{DEBOUNCE, Group, TICK};
use crate::{
    handoff::{Ending, Kept},
    health::NextSuccessor,
    leaders::{
        election::WarmUpObserver,
        shards::{
            local_shard::LocalShard,
            message::{GroupMsg, MoveError},
            moves::{Destination, Purpose},
        },
    },
    locks::departure::{Departure, Hedging, Inviter, Successors},
    log_or_count,
    node::stop_plan::StopPlan,
    support::reply::Callback,
    term::stopped::Stopped,
};
use leasehold_core::{LeaseName, ReplicaId};
use std::time::Duration;
use tokio::time::Instant;

/// The log target. Users filter by it, so it does not follow the path of this module.
const TARGET: &str = "leasehold::shards::group";

/// The state of a replica that is leaving its group.
pub(super) struct Leaving {
    departure: Departure,
    /// Limits how often the elections ask a further successor while the first is still warming up. `None`
    /// with `keep_warm`.
    hedging: Option<Hedging>,
    /// Whether the roster shows that this replica is leaving.
    pub(super) is_announced: bool,
    /// Whether a quarantined member may start to take shards, because a quarantine for failed warm-ups is
    /// suspended while any member leaves. If so, the moves wait for that member to become a standby.
    /// Otherwise the existing standbys would win all shards that are released without a handoff.
    expects_new_taker: bool,
    /// The worst result of the elections that have stopped so far.
    pub(super) worst_result: Stopped,
}

impl Group {
    /// Returns the shards that this replica leads, each with the other member that should lead it, if any.
    fn destinations(&self) -> Vec<(LeaseName, Destination)> {
        let led_shards = self.local_shards.iter().filter(|(_, shard)| shard.leads());
        led_shards.map(|(name, _)| (name.clone(), self.destination(name).cloned())).collect()
    }

    fn destination(&self, name: &LeaseName) -> Option<&ReplicaId> {
        self.view.destination(self.view.shards.get(name)?)
    }

    /// Begins the moves that are due. Returns `true` if none of this replica's shards needs to move.
    pub(super) fn balance(&mut self, now: Instant) -> bool {
        let mut due = self.destinations();
        due.retain(|(_, to)| to.is_some());
        if self.settings.weight == 0 {
            for (name, to) in &mut due {
                *to = self.view.next_receiver(name);
            }
        }

        let is_balanced = due.is_empty();
        let is_settled = self.view.membership.update_settled(now, is_balanced);
        // Moves for balance wait until the membership is stable. A draining replica hands over at once.
        if !is_settled && self.settings.weight > 0 {
            due.clear();
        }
        self.moves.set_due(due);
        self.begin_moves(now);
        is_balanced
    }

    /// Begins as many due moves as the limits allow. This also runs when a move has ended, so that the next
    /// move need not wait for a reconciliation.
    fn begin_moves(&mut self, now: Instant) {
        let Some(purpose) = self.purpose_of_moves() else { return };
        let may_begin = |name: &LeaseName, to: Option<&ReplicaId>| {
            let is_allowed = match (purpose, to) {
                (Purpose::Balance { .. }, Some(to)) => {
                    !self.member_health.avoids(to) && self.view.may_move(&self.view.shards[name], to, now)
                }
                _ => true,
            };
            is_allowed && self.local_shards.get(name).is_some_and(LocalShard::leads)
        };
        for (name, to) in self.moves.begin(purpose, now, may_begin) {
            match (purpose, to) {
                (Purpose::Balance { .. } | Purpose::Drain, Some(to)) => self.move_to(&name, to),
                // This replica is leaving, so the election searches for the successor itself.
                _ => self.update_successors(&name),
            }
        }
    }

    /// Returns why shards should move now, or `None` while no move may begin.
    fn purpose_of_moves(&self) -> Option<Purpose> {
        if let Some(leaving) = &self.leaving {
            return Some(Purpose::Leave(leaving.departure.plan));
        }
        if !self.view.is_planned() {
            return None;
        }
        if self.settings.weight == 0 {
            return Some(Purpose::Drain);
        }
        // The plan gives an unfit replica a share only if no member is active, and then the others decline too.
        if self.settings.health.verdict().is_unfit() {
            return None;
        }
        // Wait for the moves of an earlier plan. The current plan does not expect them, and would move too
        // many shards.
        let has_outdated_moves = self.moves.under_way().any(|(name, to)| self.destination(name) != to);
        if has_outdated_moves {
            return None;
        }
        Some(Purpose::Balance { members: self.view.members.len() })
    }

    /// Starts the handoff of a shard, and invites the receiver if it might not campaign by itself.
    fn move_to(&mut self, name: &LeaseName, to: ReplicaId) {
        if self.view.needs_invitation(name) {
            self.invite(&to, name);
        }
        let reason = self.view.reason_to_move(&to);
        self.local_shards[name].move_to(to, self.settings.move_within, reason);
    }

    /// Queues an invitation. Those that are queued before `SendInvitations` is handled share one message to
    /// each member.
    pub(super) fn invite(&mut self, member: &ReplicaId, shard: &LeaseName) {
        if !self.invitations.has_unsent() {
            let _ = self.me.cast(GroupMsg::SendInvitations);
        }
        self.invitations.add(member, shard);
    }

    /// Invites a further member to a shard that this replica keeps although it is unfit. One that drains or
    /// leaves invites none, because its moves ask the members in turn already.
    pub(super) fn invite_next(&mut self, shard: &LeaseName, request: NextSuccessor) {
        let is_staying = self.leaving.is_none() && self.settings.weight > 0;
        let member = if is_staying { self.view.further_successor(shard, &request.asked) } else { None };
        if let Some(member) = &member {
            self.invite(member, shard);
        }
        request.reply.send(member);
    }

    /// Tells the election of each moving shard which of its possible successors no longer take shards.
    pub(super) fn check_destinations(&self) {
        for (name, to) in self.moves.under_way() {
            let shard = &self.local_shards[name];
            let candidates = match (&shard.successors, to) {
                (Some(successors), _) => successors.as_slice(),
                (None, Some(to)) => std::slice::from_ref(to),
                (None, None) => continue,
            };
            for member in candidates.iter().filter(|member| !self.view.is_taker(member)) {
                shard.on_member_gone(member.clone());
            }
        }
    }

    /// Records the result of a move, and begins the next ones.
    pub(super) fn on_move_ended(&mut self, name: &LeaseName, result: Result<(), MoveError>, now: Instant) {
        match result {
            Ok(()) => drop(self.moves.on_ended(name)),
            Err(error) => self.on_move_failed(name, &error, now),
        }
        self.begin_moves(now);
    }

    /// Backs off after a failed move. An unexpected failure is also logged, and may change the plan.
    fn on_move_failed(&mut self, name: &LeaseName, error: &MoveError, now: Instant) {
        let Some(to) = self.moves.on_failed(name, now) else { return };
        // A member that is leaving is right to decline, so that does not count against it.
        if self.leaving.is_some() || !self.view.is_taker(&to) {
            return;
        }
        if let MoveError::Failed { ending: Ending::Aborted(Kept::NobodyReady), took, .. } = *error {
            self.view.on_move_failed(name, took, self.retry_budget(took));
            self.member_health.on_move_failed(&to, now);
        }
        let why = error.to_string();
        let incidents = self.settings.node.store_handle().incidents();
        log_or_count!(
            warn, target: TARGET, incidents, name, cause: why,
            "a shard was not moved; if this repeats, check the log and the warm-up of its destination, \
             that this replica can reach it, \
             and that all members have the same partitions and different replica ids",
            why
        );
    }

    /// Returns how long to retry a move before it counts as failed. `took` is the duration of the last
    /// attempt.
    ///
    /// With `keep_warm`, the receiver continues a slow warm-up after the attempt, so a retry may succeed. Any
    /// other failure counts at once. So does that of a drain, which next asks the standby.
    fn retry_budget(&self, took: Duration) -> Duration {
        let is_slow = took >= WarmUpObserver::overdue_after(self.settings.move_within);
        match &self.settings.warm_up_pool {
            Some(pool) if is_slow && self.settings.weight > 0 => pool.time_limit,
            _ => Duration::ZERO,
        }
    }

    /// Forgets the shard's move. If this replica is leaving, also records the result and takes the next step.
    pub(super) fn on_election_ended(&mut self, name: &LeaseName, stopped: Stopped, now: Instant) {
        self.moves.on_ended(name);
        let Some(leaving) = &mut self.leaving else { return };
        leaving.worst_result = leaving.worst_result.max(stopped);
        if self.local_shards.is_empty() { self.continue_leaving(now) } else { self.begin_moves(now) }
    }

    /// Creates a request to give up a shard because of `trigger`. It names no successors yet.
    pub(super) fn departure(&self, trigger: &str, stop_plan: StopPlan) -> Departure {
        let reason = format!("this replica gives the shard up: {trigger}");
        Departure::new(stop_plan, Successors::Undecided, self.settings.node.replica().as_str(), &reason)
    }

    /// Begins to leave the group, and clears this replica's crash history, because the stop is orderly. A
    /// repeated call can only shorten the deadlines.
    pub(super) fn leave(&mut self, trigger: &str, stop_plan: StopPlan, now: Instant) {
        if let Some(crash_history) = self.crash_history.take() {
            crash_history.clear();
        }
        let departure = self.departure(trigger, stop_plan);
        for shard in self.local_shards.values() {
            shard.leave(departure.clone());
        }

        let leaving = self.leaving.get_or_insert(Leaving {
            departure,
            hedging: self.settings.warm_up_pool.is_none().then(Hedging::default),
            is_announced: false,
            expects_new_taker: self.settings.warms_up && self.view.peers().quarantined > 0,
            worst_result: Stopped::Clean,
        });
        leaving.departure.plan = leaving.departure.plan.min(stop_plan);
        self.moves.set_due([]);
        self.reconcile(now);
    }

    /// Takes the next step of leaving: waits for the roster, hands shards over, or ends the group when no
    /// election is left.
    pub(super) fn continue_leaving(&mut self, now: Instant) {
        let Some(leaving) = &self.leaving else { return };
        if self.local_shards.is_empty() {
            if let Some(group_hold) = &mut self.group_hold {
                return group_hold.leave();
            }
            self.settings.report.send_modify(|report| report.stopped = Some(leaving.worst_result));
            // Dropping the sender withdraws this replica from the roster, and then stops the actor.
            self.share_tx = None;
            return;
        }

        let stop_plan = leaving.departure.plan;
        // Wait until the roster shows the departure. That read also shows members that have only just joined.
        let awaits_roster = !leaving.is_announced || leaving.expects_new_taker;
        if awaits_roster && now < stop_plan.announce_until {
            return self.reconcile_at(stop_plan.announce_until);
        }

        // Keep the successors of running moves current. If no taker is left, also tell the elections that do
        // not lead: one may be about to take over, and must know that it would have no successor.
        let mut affected_shards = Vec::new();
        for (name, shard) in &self.local_shards {
            if self.moves.is_moving(name) || (!shard.leads() && !self.view.has_takers()) {
                affected_shards.push(name.clone());
            }
        }
        for name in affected_shards {
            self.update_successors(&name);
        }

        self.moves.set_due(self.destinations());
        self.begin_moves(now);
        if let Some(at) = self.moves.next_step(&stop_plan, now) {
            self.reconcile_at(at.clamp(now + DEBOUNCE, now + TICK));
        }
    }

    /// Tells the election of a shard which members to ask to take over, if that list has changed.
    fn update_successors(&mut self, name: &LeaseName) {
        let (Some(leaving), Some(shard)) = (&self.leaving, self.local_shards.get_mut(name)) else { return };
        let members = self.view.successors(name);
        if shard.successors.as_ref() == Some(&members) {
            return;
        }
        shard.successors = Some(members.clone());
        let group = self.me.clone();
        let name = name.clone();
        let invite = Callback::new(move |member| drop(group.cast(GroupMsg::Invite(name.clone(), member))));
        let successors = Successors::Named(
            members,
            Inviter { invite, timeout: self.invitations.valid_for, hedging: leaving.hedging.clone() },
        );
        shard.leave(Departure { successors, ..leaving.departure.clone() });
    }
}
