//! Distinguishes a replica that cannot warm up from a shard for which no replica can warm up.
//!
//! A *warm-up* is the user's code that prepares a replica to lead a shard. The replica is blamed if the
//! warm-ups of several different shards fail with no success in between. A success shifts the blame to the
//! shards that have failed, and their further failures no longer count.

use leasehold_core::{LeaseName, internal::name::masked};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The progress of a warm-up that a leader is waiting for.
pub(crate) enum WarmUpProgress {
    Begun,
    Succeeded,
    Failed(Arc<str>),
    /// The warm-up was cancelled after it had run for so long that it counts as failed.
    Overdue(Arc<str>),
    /// The leader stopped waiting, for a reason that does not count against this member.
    Cancelled,
}

impl WarmUpProgress {
    /// Creates `Failed`, with any secrets in `error` masked.
    pub(crate) fn failed(error: &str) -> Self {
        Self::Failed(masked(error).into())
    }

    /// Returns the error if this report counts as a failure.
    pub(crate) const fn error(&self) -> Option<&Arc<str>> {
        if let Self::Failed(error) | Self::Overdue(error) = self { Some(error) } else { None }
    }
}

/// Failures of this many different shards in a row show that the replica is the cause.
const STREAK_LENGTH: usize = 3;
/// How long a failure counts towards a streak.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(30);

/// The latest outcomes of the warm-ups on this replica.
#[derive(Default)]
pub(super) struct WarmUps {
    failing_shards: BTreeMap<LeaseName, FailingShard>,
    running_count: usize,
    /// The streak that has not been taken yet. A success clears it.
    streak: Option<FailureStreak>,
}

/// A shard whose last warm-up on this replica has failed.
struct FailingShard {
    failed_at: Instant,
    /// Whether another shard has warmed up since this one began to fail, which shows that the replica is not
    /// at fault.
    is_shard_at_fault: bool,
}

/// Enough failed warm-ups in a row to show that this replica is the cause.
pub(super) struct FailureStreak {
    /// When the streak became long enough.
    since: Instant,
    /// The error of the warm-up that completed the streak.
    pub(super) error: Arc<str>,
}

impl WarmUps {
    /// Records that a warm-up for `shard` has begun or ended.
    pub(super) fn on_progress(&mut self, shard: &LeaseName, progress: WarmUpProgress, now: Instant) {
        match progress {
            WarmUpProgress::Begun => {
                self.running_count += 1;
                return;
            }
            WarmUpProgress::Succeeded => self.on_success(shard),
            WarmUpProgress::Failed(error) | WarmUpProgress::Overdue(error) => {
                let is_replica_at_fault = self.on_failure(shard, now);
                if is_replica_at_fault {
                    self.streak.get_or_insert(FailureStreak { since: now, error });
                }
            }
            WarmUpProgress::Cancelled => {}
        }
        self.running_count = self.running_count.saturating_sub(1);
    }

    pub(super) const fn is_running(&self) -> bool {
        self.running_count > 0
    }

    /// Takes the streak of failures, if there is one. Failures are often quicker than successes, so running
    /// warm-ups first get `grace` to succeed.
    pub(super) fn take_streak(&mut self, grace: Duration, now: Instant) -> Option<FailureStreak> {
        self.streak.take_if(|streak| self.running_count == 0 || now >= streak.since + grace)
    }

    /// Ends the streak, and shifts the blame to the other shards that have failed.
    fn on_success(&mut self, shard: &LeaseName) {
        self.streak = None;
        self.failing_shards.remove(shard);
        for other in self.failing_shards.values_mut() {
            other.is_shard_at_fault = true;
        }
    }

    /// Records a failure. Returns whether enough different shards have failed to blame this replica.
    fn on_failure(&mut self, shard: &LeaseName, now: Instant) -> bool {
        self.failing_shards.retain(|_, other| now < other.failed_at + FORGOTTEN_AFTER);
        let is_shard_at_fault = self.failing_shards.get(shard).is_some_and(|entry| entry.is_shard_at_fault);
        self.failing_shards.insert(shard.clone(), FailingShard { failed_at: now, is_shard_at_fault });
        !is_shard_at_fault
            && self.failing_shards.values().filter(|other| !other.is_shard_at_fault).count() >= STREAK_LENGTH
    }
}
