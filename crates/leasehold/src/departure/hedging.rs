//! Limits the *hedges* of a member that leaves: the proposals that it makes beside one that is still open.
//!
//! Warm-ups often read from one source, so hedges for all shards would slow down the warm-ups that they wait for.
//! Only one hedge may rest on a guess. The others need evidence that another member is quicker.

use leasehold_core::{ReplicaId, sync::lock};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Members that are equally quick still report at slightly different times.
const TOLERANCE: Duration = Duration::from_millis(100);
/// Hedges get the time of so many warm-ups, because they compete with each other.
const RESERVED_WARM_UPS: u32 = 3;
/// They also get this time for their invitations and messages.
const RESERVED_TIME: Duration = Duration::from_secs(2);
/// A generous limit must not lengthen a stop beside a member that hangs beyond this.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The elections of a group share this while their replica leaves.
#[derive(Debug, Clone)]
pub(crate) struct Hedging {
    members: Arc<Mutex<BTreeMap<ReplicaId, Member>>>,
    guess: Arc<Semaphore>,
    has_hedge_won: Arc<AtomicBool>,
    /// Set if the group keeps warm: when a proposal is late, by the warm-ups of this replica.
    late_after: Option<Duration>,
}

#[derive(Debug, Default)]
struct Member {
    /// Each open proposal that is not a hedge has a clone.
    first_choices: Arc<()>,
    /// The longest time from a proposal until this member was ready.
    slowest_warm_up: Option<Duration>,
}

impl Member {
    const fn was_ready(&self) -> bool {
        self.slowest_warm_up.is_some()
    }

    fn is_busy(&self) -> bool {
        Arc::strong_count(&self.first_choices) > 1
    }
}

impl Default for Hedging {
    fn default() -> Self {
        Self {
            members: Arc::default(),
            guess: Arc::new(Semaphore::new(1)),
            has_hedge_won: Arc::default(),
            late_after: None,
        }
    }
}

impl Hedging {
    /// A warm standby wins every race, so in a deploy the shards would pile up on the old members. Its speed is
    /// therefore no evidence, and nothing is guessed.
    pub(crate) fn beside_warm_standbys(late_after: Duration) -> Self {
        Self { late_after: Some(late_after + TOLERANCE), ..Self::default() }
    }

    /// The member is [busy](Self::is_busy) until the result is dropped.
    pub(crate) fn add_first_choice(&self, member: &ReplicaId) -> Arc<()> {
        lock(&self.members).entry(member.clone()).or_default().first_choices.clone()
    }

    /// Whether the member warms up for its own share. It gets no hedge, which could make that whole share late.
    pub(crate) fn is_busy(&self, member: &ReplicaId) -> bool {
        lock(&self.members).get(member).is_some_and(Member::is_busy)
    }

    pub(crate) fn on_ready(&self, member: &ReplicaId, took: Duration) {
        let mut members = lock(&self.members);
        let member = members.entry(member.clone()).or_default();
        member.slowest_warm_up = member.slowest_warm_up.max(Some(took));
    }

    /// A member was ready before another that was asked earlier for the same shard.
    pub(crate) fn on_hedge_won(&self) {
        self.has_hedge_won.store(true, Relaxed);
    }

    /// Whether some member has warmed up for its whole share in less time than a proposal has `waited`.
    fn is_late(&self, waited: Duration) -> bool {
        let is_quicker =
            |member: &Member| member.slowest_warm_up.is_some_and(|took| took + TOLERANCE < waited);
        lock(&self.members).values().any(|member| !member.is_busy() && is_quicker(member))
    }

    /// Whether a proposal needs a hedge by now, with so much of the search `left`. The planned member gets the time
    /// that a quicker one does not need, because a new process is often slower than those with full caches.
    pub(crate) fn is_due(&self, waited: Duration, left: Duration) -> bool {
        let is_urgent = |took| left <= took * RESERVED_WARM_UPS + RESERVED_TIME || waited >= LONGEST_WAIT;
        if let Some(late_after) = self.late_after {
            return waited > late_after && is_urgent(Duration::ZERO);
        }
        let slowest = lock(&self.members).values().filter_map(|member| member.slowest_warm_up).max();
        self.is_late(waited) && slowest.is_some_and(is_urgent)
    }

    /// Whether the member is late, and has not warmed up for any shard. If that is true of most members, the quick
    /// ones have probably had small shards, unless a hedge has won.
    pub(crate) fn may_hang(&self, member: &ReplicaId, waited: Duration) -> bool {
        if let Some(late_after) = self.late_after {
            return waited > late_after;
        }
        let is_late = self.is_late(waited);
        let members = lock(&self.members);
        let proven = members.values().filter(|member| member.was_ready()).count();
        let unproven = members.len() - proven;
        let known = members.get(member);
        let is_outlier = unproven <= proven || self.has_hedge_won.load(Relaxed);
        is_late && is_outlier && !known.is_some_and(Member::was_ready)
    }

    /// The right to hedge without evidence, unless another shard has it, or has already brought the evidence.
    pub(crate) fn try_guess(&self) -> Option<OwnedSemaphorePermit> {
        if self.has_hedge_won.load(Relaxed) || self.late_after.is_some() {
            return None;
        }
        self.guess.clone().try_acquire_owned().ok()
    }
}
