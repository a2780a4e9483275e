//! Limits the *hedges* of a member that leaves its group. A hedge is a handoff proposal to a further member
//! while an earlier proposal for the same shard is still open.
//!
//! A member that gets a proposal runs a *warm-up*, the user's code that prepares it to lead. Warm-ups often
//! read from the same source, so hedging every shard would slow down the very warm-ups that are awaited. Only
//! one hedge at a time may therefore be a *guess*, which is sent without evidence that another member is
//! quicker. All other hedges need such evidence.
//!
//! A group with `keep_warm` has no such limits, because a *standby*, which has warmed up in advance, is ready
//! without a load. Its shards leave as elections do.
//!
//! There, the planned target gets a third of the search before the standby is asked as well. Asking the
//! standby first would pile the shards up on the old members of a deploy, even if warm-ups are quick.

use leasehold_core::{ReplicaId, internal::sync::lock};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The difference in warm-up time below which two members count as equally quick.
const TOLERANCE: Duration = Duration::from_millis(100);
/// The number of warm-up durations to reserve for a hedge before the deadline. One is not enough, because
/// concurrent hedges slow each other down. With warm-ups of 4 s, a hedge is due 14 s before the deadline: 3 ×
/// 4 s plus [`RESERVED_TIME`].
const RESERVED_WARM_UPS: u32 = 3;
/// The additional time that is reserved for asking a member to campaign, and for the messages of the hedge.
const RESERVED_TIME: Duration = Duration::from_secs(2);
/// The age from which a late proposal is hedged however much time is left, so that a hung member cannot use
/// up a generous stop timeout.
const MAX_HEDGE_DELAY: Duration = Duration::from_secs(30);

/// A member counts as busy while such a guard exists. Only the reference count matters.
pub(crate) type BusyGuard = Arc<()>;

/// The observed warm-up times of the other members. The elections of a group share them while their replica
/// leaves.
#[derive(Debug, Clone)]
pub(crate) struct Hedging {
    members: Arc<Mutex<BTreeMap<ReplicaId, Member>>>,
    /// The single permit for a hedge without evidence.
    guess_permit: Arc<Semaphore>,
    /// Whether the recipient of any hedge was ready before a member that was asked earlier.
    has_hedge_won: Arc<AtomicBool>,
}

/// What the leaving replica has observed of one other member.
#[derive(Debug, Default)]
struct Member {
    /// Counts the open proposals to this member that are not hedges: each holds a clone.
    first_choices: BusyGuard,
    /// The longest time from a proposal until this member was ready.
    slowest_warm_up: Option<Duration>,
}

impl Member {
    const fn has_warmed_up(&self) -> bool {
        self.slowest_warm_up.is_some()
    }

    /// Returns whether any proposal holds a guard. `self` accounts for one reference.
    fn is_busy(&self) -> bool {
        Arc::strong_count(&self.first_choices) > 1
    }
}

impl Default for Hedging {
    fn default() -> Self {
        Self {
            members: Arc::default(),
            guess_permit: Arc::new(Semaphore::new(1)),
            has_hedge_won: Arc::default(),
        }
    }
}

impl Hedging {
    /// Records that `member` is the first to be asked for a shard. It is [busy](Self::is_busy) until the
    /// guard is dropped.
    pub(crate) fn add_first_choice(&self, member: &ReplicaId) -> BusyGuard {
        lock(&self.members).entry(member.clone()).or_default().first_choices.clone()
    }

    /// Returns whether the member is warming up for shards that were planned for it. A busy member gets no
    /// hedge, which could delay all of those shards.
    pub(crate) fn is_busy(&self, member: &ReplicaId) -> bool {
        lock(&self.members).get(member).is_some_and(Member::is_busy)
    }

    /// Records that `member` became ready to take over. `warm_up_time` is measured from the proposal.
    pub(crate) fn on_ready(&self, member: &ReplicaId, warm_up_time: Duration) {
        let mut members = lock(&self.members);
        let observed = members.entry(member.clone()).or_default();
        observed.slowest_warm_up = observed.slowest_warm_up.max(Some(warm_up_time));
    }

    /// Records that a member was ready before another that was asked earlier for the same shard.
    pub(crate) fn on_hedge_won(&self) {
        self.has_hedge_won.store(true, Relaxed);
    }

    /// Returns whether a proposal is late by comparison: a member that is not busy has finished even its
    /// slowest warm-up in less than `proposal_age`, by more than [`TOLERANCE`].
    fn is_late(&self, proposal_age: Duration) -> bool {
        let is_quicker = |member: &Member| {
            member.slowest_warm_up.is_some_and(|warm_up_time| warm_up_time + TOLERANCE < proposal_age)
        };
        lock(&self.members).values().any(|member| !member.is_busy() && is_quicker(member))
    }

    /// Returns whether a proposal that has been open for `proposal_age` should be hedged now. `time_left` is
    /// the time until the deadline for finding a successor. Hedges are sent as late as possible, because the
    /// planned member is often a new process, and slower than members with full caches.
    pub(crate) fn is_due(&self, proposal_age: Duration, time_left: Duration) -> bool {
        let is_urgent = |warm_up_time| {
            time_left <= warm_up_time * RESERVED_WARM_UPS + RESERVED_TIME || proposal_age >= MAX_HEDGE_DELAY
        };
        let max_warm_up_time = lock(&self.members).values().filter_map(|member| member.slowest_warm_up).max();
        self.is_late(proposal_age) && max_warm_up_time.is_some_and(is_urgent)
    }

    /// Returns whether `member` appears hung. All of the following must hold:
    ///
    /// * The proposal is [late](Self::is_late).
    /// * The member has not warmed up for any shard.
    /// * At least half of the observed members have warmed up, or a hedge has won. Without that evidence, the
    ///   quick members may just have had small shards.
    pub(crate) fn appears_hung(&self, member: &ReplicaId, proposal_age: Duration) -> bool {
        let is_late = self.is_late(proposal_age);
        let members = lock(&self.members);
        let warmed_up_count = members.values().filter(|member| member.has_warmed_up()).count();
        let never_warmed_up_count = members.len() - warmed_up_count;
        let has_warmed_up = members.get(member).is_some_and(Member::has_warmed_up);
        let is_outlier = never_warmed_up_count <= warmed_up_count || self.has_hedge_won.load(Relaxed);
        is_late && is_outlier && !has_warmed_up
    }

    /// Takes the permit to hedge without evidence. Returns `None` if another shard has it, or if a hedge has
    /// already won.
    pub(crate) fn try_guess(&self) -> Option<OwnedSemaphorePermit> {
        if self.has_hedge_won.load(Relaxed) {
            return None;
        }
        self.guess_permit.clone().try_acquire_owned().ok()
    }
}
