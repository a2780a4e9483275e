//! Starts and stops elections, and moves shards, so that the group approaches its plan.

use super::{Candidate, Group, Settings};
use crate::{observe::measurement::Measurement, presence::Share, shards::view::Role, stopped::Stopped};
use leasehold_core::LeaseName;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// How many shards a replica moves at once for balance.
const MOVES: usize = 8;
/// How many shards all owners together move to one replica at once, roughly. Its inbox holds 256 messages.
const ARRIVALS: usize = 32;
/// How many shards a leaving replica hands over at once, while it has time.
const DEPARTURES: usize = 32;
/// How often the group is steered while something waits for its time.
const TICK: Duration = Duration::from_millis(250);

pub(super) struct Leaving {
    since: Instant,
    until: Instant,
    /// Whether the others can read that this replica leaves.
    pub(super) is_announced: bool,
    /// The shards whose handoffs have begun.
    begun: BTreeSet<LeaseName>,
    pub(super) worst: Stopped,
}

impl Leaving {
    pub(super) fn new(now: Instant, within: Duration) -> Self {
        Self {
            since: now,
            until: now + within,
            is_announced: false,
            begun: BTreeSet::new(),
            worst: Stopped::Clean,
        }
    }

    pub(super) fn hurry(&mut self, until: Instant) {
        self.until = self.until.min(until);
    }
}

impl Group {
    pub(super) fn steer(&mut self, now: Instant) {
        self.alarm.clear();
        let with_standbys = self.standbys_at.take_if(|at| *at <= now).is_some();
        let share = self.announce(now);
        self.view.plan(share, with_standbys, now);
        let vacant = self.view.shards.values().filter(|shard| shard.is_vacant()).count();
        self.measure(vacant, now);
        if with_standbys {
            self.reconciler.publish(&self.view);
        }
        if self.leaving.is_some() {
            self.follow_shards(now);
            return self.leave(now);
        }
        if now < self.settings.begin_at {
            self.standbys_at = Some(self.settings.begin_at);
            return self.steer_at(self.settings.begin_at);
        }
        self.campaign(with_standbys, now);
        self.follow_shards(now);
        if !self.balance(now) || vacant > 0 {
            self.steer_at(now + TICK.max(self.debounce()));
        }
        if let Some(at) = self.standbys_at {
            self.steer_at(at);
        }
    }

    /// Watches the shards that concern this replica, and reads those of the others that may have changed.
    fn follow_shards(&mut self, now: Instant) {
        self.view.choose_watched(&self.settings.watched, |name| self.candidates.contains_key(name), now);
        let digests_at = self.reconciler.read_digests(&self.view, &self.me, now);
        let shards_at = self.reconciler.read_shards(&mut self.view, &self.me, now);
        if let Some(at) = digests_at.into_iter().chain(shards_at).min() {
            self.steer_at(at.max(now + self.debounce()));
        }
    }

    /// Returns this replica's share.
    fn announce(&mut self, now: Instant) -> Share {
        for _ in 0..self.view.take_strikes(now) {
            if let Some(pause) = self.quarantine.strike(now) {
                let group = &self.settings.names.group;
                tracing::warn!(%group, ?pause, "shards fail here that work on other replicas; this one takes no more for a while");
            }
        }
        let weight = if self.leaving.is_some() { 0 } else { self.settings.weight };
        let is_unfit = self.settings.health.as_ref().is_some_and(|health| !health.is_fit());
        let share = Share::new(weight, is_unfit || self.quarantine.is_on(now));
        if let Some(announced) = &self.share {
            announced.send_if_modified(|announced| std::mem::replace(announced, share) != share);
        }
        share
    }

    fn measure(&self, vacant: usize, now: Instant) {
        let Settings { node, names, report, .. } = &self.settings;
        let led = report.borrow().leading.len();
        let count = self.view.shards.len();
        // Without the store, nothing is known of the others.
        let vacant = if self.view.membership.is_stale(now) { count.saturating_sub(led) } else { vacant };
        node.context().meters.record(&Measurement::Shards {
            group: &names.group,
            replica: node.replica(),
            prefix: &names.prefix,
            count,
            led,
            vacant,
            quarantined: self.quarantine.is_on(now),
        });
    }

    fn campaign(&mut self, with_standbys: bool, now: Instant) {
        let (view, taker) = (&self.view, self.view.taker());
        let role = |shard| taker.map_or(Role::None, |taker| view.role(shard, taker, now));
        for (name, candidate) in &mut self.candidates {
            let is_needless = view.shards.get(name).is_none_or(|shard| {
                let is_due = taker.is_none() || with_standbys && !candidate.is_kept(now);
                is_due && !candidate.leads && !candidate.is_moving && role(shard) == Role::None
            });
            if is_needless {
                candidate.stop(None, self.settings.move_within);
            }
        }
        for (name, shard) in &view.shards {
            let role = role(shard);
            if (role == Role::Claim || role == Role::Standby && with_standbys)
                && !self.candidates.contains_key(name)
            {
                let starting = (self.settings.elect)(name, self.me.get_cell());
                self.candidates
                    .insert(name.clone(), Candidate::start(name.clone(), starting, self.me.clone(), now));
            }
        }
    }

    /// Begins the moves that are due. Returns whether this replica leads only shards that it should.
    fn balance(&mut self, now: Instant) -> bool {
        self.due.clear();
        for (name, _) in self.candidates.iter().filter(|(_, candidate)| candidate.leads) {
            if let Some(to) = self.view.shards.get(name).and_then(|shard| self.view.destination(shard)) {
                self.due.entry(to.clone()).or_default().push_back(name.clone());
            }
        }
        let is_balanced = self.due.is_empty();
        if !self.view.membership.is_settled(now, is_balanced) && self.settings.weight > 0 {
            self.due.clear();
        }
        self.begin_moves(now);
        is_balanced
    }

    /// Also called when a move has ended, so that the next one need not wait for a visit of all shards.
    pub(super) fn begin_moves(&mut self, now: Instant) {
        let (view, drains) = (&self.view, self.settings.weight == 0);
        if self.leaving.is_some() || !view.is_planned() {
            return;
        }
        let to_each = if drains { MOVES } else { (ARRIVALS / view.members.len()).max(1) };
        for (to, names) in &mut self.due {
            while self.moving.len() < MOVES
                && self.moving.values().filter(|other| *other == to).count() < to_each
                && let Some(name) = names.pop_front()
            {
                if let Some(candidate) = self.candidates.get_mut(&name)
                    && candidate.leads
                    && candidate.can_move(now)
                    && (drains || view.may_move(&view.shards[&name], to, now))
                {
                    candidate.move_to(to.clone(), self.settings.move_within);
                    self.moving.insert(name, to.clone());
                }
            }
        }
    }

    /// An election of a leaving replica has ended. If it has handed over, the next one begins to.
    pub(super) fn departed(&mut self, name: &LeaseName, now: Instant) {
        let Some(leaving) = &mut self.leaving else { return };
        if self.candidates.is_empty() {
            self.leave(now);
        } else if leaving.begun.contains(name)
            && let Some(last) = leaving.begun.last()
            && let Some((next, candidate)) =
                self.candidates.range_mut::<LeaseName, _>(last..).find(|(_, next)| !next.is_stopping)
        {
            let successor = self.view.shards.get(next).and_then(|shard| self.view.destination(shard));
            candidate.stop(successor.cloned(), leaving.until - now);
            leaving.begun.insert(next.clone());
        }
    }

    /// Hands over a few shards at a time. But all handoffs begin in the first quarter of the time, so that slow workers do
    /// not use up the time of others.
    fn leave(&mut self, now: Instant) {
        let Some(leaving) = &mut self.leaving else { return };
        if self.candidates.is_empty() {
            self.settings.report.send_modify(|report| report.stopped = Some(leaving.worst));
            self.share = None;
            return;
        }
        let (ramp, elapsed) = ((leaving.until - leaving.since) / 4, now - leaving.since);
        let led = self.candidates.values().filter(|candidate| candidate.leads);
        let under_way = led.clone().filter(|candidate| candidate.is_stopping).count();
        let waiting = led.count() - under_way;
        let mut allowed = if elapsed >= ramp {
            waiting
        } else if leaving.is_announced || elapsed >= (ramp / 2).min(Duration::from_secs(1)) {
            let due = ((leaving.begun.len() + waiting) as f64 * elapsed.div_duration_f64(ramp)) as usize;
            DEPARTURES.saturating_sub(under_way).max(due.saturating_sub(leaving.begun.len()))
        } else {
            0
        };
        for (name, candidate) in self.candidates.iter_mut().filter(|(_, candidate)| !candidate.is_stopping) {
            if candidate.leads {
                let Some(left) = allowed.checked_sub(1) else { continue };
                allowed = left;
                leaving.begun.insert(name.clone());
            }
            let successor = self.view.shards.get(name).and_then(|shard| self.view.destination(shard));
            candidate.stop(successor.cloned(), leaving.until - now);
        }
        if elapsed < ramp {
            self.steer_at(now + (ramp / 8).min(TICK));
        }
    }
}
