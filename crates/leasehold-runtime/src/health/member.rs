//! Decides from failures, expired terms and warm-ups whether this replica is in quarantine. It does no I/O.
//!
//! A member in *quarantine* keeps its shards, but normally gets no new ones. Each replica judges only itself,
//! and announces its verdict in the roster, so that all members compute the same assignment. About another
//! member, it decides only whether moves to that member should wait.
//!
//! | file | its question |
//! |---|---|
//! | `failures` | do workers fail on this replica that work elsewhere? |
//! | `expiries` | do terms expire on this replica, and not elsewhere? |
//! | `warm_ups` | is this replica the cause of failed warm-ups? |
//! | `leaving_peers` | does a member that leaves need this one? |
//! | `quarantine` | how long does the penalty last? |

pub(crate) mod evidence;
mod expiries;
mod failures;
mod leaving_peers;
mod quarantine;
#[cfg(test)]
mod tests;
mod warm_ups;

pub(crate) use warm_ups::WarmUpProgress;

use crate::health::fitness::{
    Verdict,
    times::{MIN_PENALTY, PROBATION},
};
use evidence::{Change, Peers, TermEnd};
use expiries::Expiries;
use failures::Failures;
use leasehold_core::{AttemptId, LeaseName, ReplicaId};
use leaving_peers::LeavingPeers;
use quarantine::{Fault, Quarantine};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use warm_ups::WarmUps;

/// How long no shard is moved to a member after a worker failed there. The member finds out meanwhile whether
/// it is the cause.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// How long no shard is moved to a member after it gave up or refused a shard that it should lead.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(1);

/// A new quarantine, with what the warning about it needs.
pub(crate) enum Penalty {
    /// Workers have failed or leases have expired repeatedly on this replica.
    Faults { length: Duration, cause: Arc<str> },
    /// The warm-ups of several shards have failed in a row.
    WarmUps { length: Duration, error: Arc<str> },
}

/// The finding that this replica cannot warm up. Its quarantine never grows, because a failed warm-up
/// interrupts no worker.
///
/// Only a move tests the replica again, so the quarantine must end. The replica is then on *probation*: it gets
/// moves, but leaves vacant shards to the others, because a worker that hangs in its load would keep them.
struct WarmUpFinding {
    /// When the quarantine ends, and the probation begins.
    until: Instant,
    cause: Arc<str>,
}

/// The evidence about this replica, and its current penalties.
pub(crate) struct MemberHealth {
    me: ReplicaId,
    /// The ttl of a member's roster entry.
    ttl: Duration,
    /// The time that a move for balance gives a warm-up: half of the move's time limit.
    warm_up_within: Duration,
    failures: Failures,
    expiries: Expiries,
    warm_ups: WarmUps,
    leaving_peers: LeavingPeers,
    quarantine: Quarantine,
    warm_up_finding: Option<WarmUpFinding>,
    /// Whether the quarantine for warm-ups is back in force, because shards are vacant during the probation.
    avoids_vacancies: bool,
    /// The members to which balancing moves are paused, and when each pause ends.
    avoided_until: HashMap<ReplicaId, Instant>,
}

impl MemberHealth {
    /// Creates the state of a new process. `crashes` counts the processes with this replica id that have
    /// crashed in a row before it.
    pub(crate) fn new(
        me: ReplicaId,
        ttl: Duration,
        move_within: Duration,
        crashes: usize,
        now: Instant,
    ) -> Self {
        Self {
            me,
            ttl,
            warm_up_within: move_within / 2,
            failures: Failures::default(),
            expiries: Expiries::new(ttl),
            warm_ups: WarmUps::default(),
            leaving_peers: LeavingPeers::default(),
            quarantine: Quarantine::after_crashes(crashes, now),
            warm_up_finding: None,
            avoids_vacancies: false,
            avoided_until: HashMap::new(),
        }
    }

    /// Collects the evidence from a change of a shard's lease. If a term has ended, this may also pause the
    /// moves to its holder.
    pub(crate) fn on_change(&mut self, change: &Change, now: Instant) {
        if let Some(old_holder) = &change.expired_on
            && change.is_current
        {
            self.expiries.on_expiry(old_holder, now);
            if let Some(new_holder) = &change.holder
                && *old_holder == self.me
                && *new_holder != self.me
            {
                self.expiries.on_loss(new_holder, now);
            }
        }
        self.failures.on_change(change, &self.me, now);
        if let Some(end) = &change.end
            && let Some(pause) = self.pause_after(end, change.expired_on.is_some())
        {
            self.avoided_until.insert(end.replica.clone(), now + pause);
        }
    }

    /// Returns for how long no shard is moved to the member whose term has ended. A member that loses shards
    /// against the plan may be dead or leaving, which the roster shows only later.
    const fn pause_after(&self, end: &TermEnd, has_expired: bool) -> Option<Duration> {
        if end.has_failed_early {
            Some(PAUSE_AFTER_FAILURE)
        } else if !end.is_against_plan {
            None
        } else if has_expired {
            Some(self.ttl)
        } else {
            Some(PAUSE_AFTER_REFUSAL)
        }
    }

    pub(crate) fn on_shard_removed(&mut self, shard: &LeaseName) {
        self.failures.forget(shard);
    }

    /// Takes the roster entries of the other members that are draining.
    pub(crate) fn on_draining(&mut self, entries: Vec<AttemptId>, now: Instant) {
        self.leaving_peers.on_draining(entries, now);
    }

    /// Records the progress of a warm-up. A success ends a quarantine for warm-ups. Returns the warm-up's
    /// error if it counts as failed.
    pub(crate) fn on_warm_up(
        &mut self,
        shard: &LeaseName,
        mut progress: WarmUpProgress,
        now: Instant,
    ) -> Option<Arc<str>> {
        // A leaving member asks several others and cancels all but the quickest, so being slower is no fault.
        if matches!(progress, WarmUpProgress::Overdue(_)) && self.leaving_peers.is_under_way() {
            progress = WarmUpProgress::Cancelled;
        }
        if matches!(progress, WarmUpProgress::Succeeded) {
            self.warm_up_finding = None;
        }
        let error = progress.error().cloned();
        self.warm_ups.on_progress(shard, progress, now);
        error
    }

    /// Briefly pauses the moves to a member, so that this replica does not offer it all shards in quick
    /// succession.
    pub(crate) fn on_move_failed(&mut self, to: &ReplicaId, now: Instant) {
        self.avoided_until.entry(to.clone()).or_insert(now + PAUSE_AFTER_REFUSAL);
    }

    /// Evaluates and consumes the collected evidence, which may begin or shorten a quarantine. Returns a penalty
    /// that has just begun.
    pub(crate) fn judge(&mut self, peers: Peers, now: Instant) -> Option<Penalty> {
        self.avoided_until.retain(|_, until| now < *until);
        // Both judgements consume their evidence, so both must run, although only one penalty is reported.
        let warm_up_penalty = self.judge_warm_ups(now);
        let fault_penalty = self.judge_terms(now);
        self.quarantine.on_peers(peers, now);
        fault_penalty.or(warm_up_penalty)
    }

    /// Returns what this evidence alone says about the replica.
    pub(crate) fn verdict(&self, now: Instant) -> Verdict {
        match self.cause(now) {
            Some(cause) if !self.is_quarantined(now) => Verdict::Suspended(cause),
            Some(cause) if self.is_on_probation(now) => Verdict::Abstaining(cause),
            Some(cause) => Verdict::Quarantined(cause),
            None if self.is_on_probation(now) => Verdict::OnProbation,
            None => Verdict::Fit,
        }
    }

    /// Counts the failures and expiries that are now proven. Returns the quarantine that they begin, if any.
    fn judge_terms(&mut self, now: Instant) -> Option<Penalty> {
        let mut faults = vec![Fault::Failure; self.failures.take_proven(now)];
        if self.expiries.take_own_expiry(now) {
            faults.push(Fault::Expiry);
        }
        let mut new_length: Option<Duration> = None;
        for fault in faults {
            new_length = new_length.max(self.quarantine.add_fault(fault, now));
        }
        let length = new_length?;
        let cause = self.cause(now)?;
        Some(Penalty::Faults { length, cause })
    }

    /// Turns a streak of failed warm-ups into a finding. Returns the quarantine that it begins, if any.
    fn judge_warm_ups(&mut self, now: Instant) -> Option<Penalty> {
        self.leaving_peers.update(self.warm_ups.is_running(), now);
        self.warm_up_finding.take_if(|finding| now >= finding.until + PROBATION);
        let streak = self.warm_ups.take_streak(self.warm_up_within, now)?;
        if self.fails_warm_ups(now) {
            return None;
        }
        let length = MIN_PENALTY;
        let cause = format!("its warm-ups fail: {}", streak.error).into();
        self.warm_up_finding = Some(WarmUpFinding { until: now + length, cause });
        Some(Penalty::WarmUps { length, error: streak.error })
    }

    /// Records whether any shard waits for a member to take it. Returns whether that changes the verdict.
    pub(crate) fn on_vacancies(&mut self, has_vacancies: impl FnOnce() -> bool, now: Instant) -> bool {
        let avoids_vacancies = self.is_on_probation(now) && has_vacancies();
        std::mem::replace(&mut self.avoids_vacancies, avoids_vacancies) != avoids_vacancies
    }

    /// Describes the current quarantine for operators, or else the finding about warm-ups.
    fn cause(&self, now: Instant) -> Option<Arc<str>> {
        if let Some(cause) = self.quarantine.cause(now) {
            return Some(Arc::from(cause));
        }
        let finding = self.warm_up_finding.as_ref()?;
        if now < finding.until || self.avoids_vacancies { Some(finding.cause.clone()) } else { None }
    }

    fn is_quarantined(&self, now: Instant) -> bool {
        // A quarantine for warm-ups is suspended while another member leaves and needs successors.
        self.quarantine.is_active(now)
            || ((self.fails_warm_ups(now) || self.avoids_vacancies) && !self.leaving_peers.is_under_way())
    }

    /// Returns whether this replica was recently found unable to warm up, and is being tested again.
    fn is_on_probation(&self, now: Instant) -> bool {
        self.warm_up_finding.is_some() && !self.fails_warm_ups(now) && !self.leaving_peers.is_under_way()
    }

    /// Returns whether this replica has a quarantine for warm-ups, even if that is suspended.
    pub(crate) fn fails_warm_ups(&self, now: Instant) -> bool {
        self.warm_up_finding.as_ref().is_some_and(|finding| now < finding.until)
    }

    /// Returns whether moves for balance to this member should wait.
    pub(crate) fn avoids(&self, member: &ReplicaId) -> bool {
        self.avoided_until.contains_key(member)
    }

    /// Returns whether the shard must be watched, to learn whether it also fails on its next holder.
    pub(crate) fn follows(&self, shard: &LeaseName) -> bool {
        self.failures.follows(shard)
    }
}
