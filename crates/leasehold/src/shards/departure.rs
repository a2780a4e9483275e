//! How a replica leaves its group: it moves its shards away, and stops a worker without a successor only if it must (I31).

use super::{candidate::Candidate, invitation::Invitations, message::MoveError, view::View};
use crate::{
    handoff::{Ending, Kept},
    stopped::Stopped,
};
use leasehold_core::{LeaseName, ReplicaId};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::time::Instant;

/// How many shards a leaving replica hands over at once, while it has time.
const AT_ONCE: usize = 32;
/// A shard is given up when its moves to all members have failed, and at least so many. A fault that all share must not delay each shutdown.
const MIN_ATTEMPTS: usize = 3;
/// The least time between two moves of a shard, which may be refused at once.
const RETRY: Duration = Duration::from_millis(100);
/// The longest wait until the others can read that this replica leaves.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(1);

type Candidates = BTreeMap<LeaseName, Candidate>;

pub(super) struct Departure {
    since: Instant,
    /// The end of the search for successors. The workers have the rest of the time.
    halfway: Instant,
    until: Instant,
    reason: String,
    /// Whether the others can read that this replica leaves.
    pub(super) is_announced: bool,
    searches: BTreeMap<LeaseName, Search>,
    /// The shards that wait for their first move.
    waiting: VecDeque<LeaseName>,
    pub(super) worst: Stopped,
}

/// The search for the successor of one shard.
struct Search {
    /// The member of each move that has failed.
    failed: Vec<ReplicaId>,
    /// When it began, or a move last failed.
    since: Instant,
    retry_at: Instant,
}

impl Departure {
    pub(super) fn new(trigger: &str, now: Instant, within: Duration) -> Self {
        Self {
            since: now,
            halfway: now + within / 2,
            until: now + within,
            reason: format!("this replica gives the shard up: {trigger}"),
            is_announced: false,
            searches: BTreeMap::new(),
            waiting: VecDeque::new(),
            worst: Stopped::Clean,
        }
    }

    pub(super) fn hurry(&mut self, within: Duration, now: Instant) {
        self.halfway = self.halfway.min(now + within / 2);
        self.until = self.until.min(now + within);
    }

    /// All moves begin within this time, so that slow workers do not use up the time of others.
    fn ramp(&self) -> Duration {
        (self.halfway - self.since) / 2
    }

    /// Begins the moves and the stops that are due. Returns within which time it must be called again, unless all are stopping.
    pub(super) fn advance(
        &mut self,
        candidates: &mut Candidates,
        view: &View,
        invitations: &mut Invitations,
        now: Instant,
    ) -> Option<Duration> {
        self.waiting.clear();
        if now >= self.halfway {
            let reason = format!("{}; half of its time is gone", self.reason);
            candidates.values_mut().for_each(|candidate| candidate.stop(self.until - now, &reason));
            return None;
        }
        // A member that has only just joined shows in the same read of the roster.
        if !self.is_announced && now < self.since + (self.ramp() / 2).min(ANNOUNCED_WITHIN) {
            return Some(self.ramp() / 8);
        }
        let mut under_way = 0;
        for (name, candidate) in candidates.iter_mut() {
            if !view.has_takers() && !candidate.is_movable() {
                candidate.stop(self.until - now, &self.reason);
            } else if candidate.is_movable() && self.searches.contains_key(name) {
                self.hand_over(name, candidate, view, invitations, now);
            } else if candidate.is_movable() {
                self.waiting.push_back(name.clone());
            }
            under_way += usize::from(candidate.leads && !candidate.is_movable());
        }
        let progress = (now - self.since).div_duration_f64(self.ramp()).min(1.0);
        let due = ((self.searches.len() + self.waiting.len()) as f64 * progress) as usize;
        for _ in 0..AT_ONCE.saturating_sub(under_way).max(due.saturating_sub(self.searches.len())) {
            self.begin_next(candidates, view, invitations, now);
        }
        Some((self.ramp() / 8).min(self.halfway - now))
    }

    /// Also called when a shard has gone, so that the next one need not wait for a visit of all shards.
    pub(super) fn begin_next(
        &mut self,
        candidates: &mut Candidates,
        view: &View,
        invitations: &mut Invitations,
        now: Instant,
    ) {
        if let Some(name) = self.waiting.pop_front()
            && let Some(candidate) = candidates.get_mut(&name)
            && candidate.is_movable()
        {
            self.hand_over(&name, candidate, view, invitations, now);
        }
    }

    pub(super) fn has_begun(&self, name: &LeaseName) -> bool {
        self.searches.contains_key(name)
    }

    /// A move counts against a member only if that was asked, or has had time to follow its invitation.
    pub(super) fn on_move_failed(
        &mut self,
        name: &LeaseName,
        error: MoveError,
        invitations: &Invitations,
        now: Instant,
    ) {
        // A move looks for its member for a quarter of the time that is left, and that must be enough.
        let patience = invitations.valid_for.min((self.until - now) / 4);
        if let Some(search) = self.searches.get_mut(name)
            && let MoveError::Failed { to, ending } = error
            && (ending != Ending::Aborted(Kept::NotACandidate) || now >= search.since + patience)
        {
            search.failed.push(to);
            search.since = now;
        }
    }

    fn hand_over(
        &mut self,
        name: &LeaseName,
        candidate: &mut Candidate,
        view: &View,
        invitations: &mut Invitations,
        now: Instant,
    ) {
        let search = self.searches.entry(name.clone()).or_insert_with(|| Search {
            failed: Vec::new(),
            since: now,
            retry_at: now,
        });
        if now < search.retry_at {
            return;
        }
        search.retry_at = now + RETRY;
        search.failed.retain(|member| view.is_taker(member));
        let is_worth_asking = |to| !search.failed.contains(to) || search.failed.len() < MIN_ATTEMPTS;
        match view.successor(name, &search.failed) {
            Some(to) if is_worth_asking(to) => {
                invitations.add(to, name);
                candidate.move_to(to.clone(), self.until - now, self.reason.clone());
            }
            _ => candidate.stop(self.until - now, &format!("{}; no other member takes it", self.reason)),
        }
    }
}
