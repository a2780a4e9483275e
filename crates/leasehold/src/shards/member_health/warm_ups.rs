//! Tells a replica that cannot warm up from a shard that no replica can warm up for.

use crate::election::WarmUpProgress;
use leasehold_core::LeaseName;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Failures of so many different shards in a row show that the replica is the cause.
const SHARDS: usize = 3;
/// How long a failure counts.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(30);

/// The latest outcomes on this replica.
#[derive(Default)]
pub(super) struct WarmUps {
    failing: BTreeMap<LeaseName, FailingShard>,
    running: usize,
    blame: Option<Blame>,
}

/// A shard whose last warm-up here has failed.
struct FailingShard {
    failed_at: Instant,
    /// Whether another shard has warmed up since this one began to fail.
    is_the_cause: bool,
}

/// Enough warm-ups have failed.
pub(super) struct Blame {
    since: Instant,
    pub(super) error: Arc<str>,
    /// Whether the last of them has only run out of time.
    pub(super) is_slow: bool,
}

impl WarmUps {
    pub(super) fn on_progress(&mut self, shard: &LeaseName, progress: WarmUpProgress, now: Instant) {
        let is_slow = matches!(progress, WarmUpProgress::Overdue(_));
        match progress {
            WarmUpProgress::Begun => {
                self.running += 1;
                return;
            }
            WarmUpProgress::Succeeded => self.on_success(shard),
            WarmUpProgress::Failed(error) | WarmUpProgress::Overdue(error) => {
                if self.on_failure(shard, now) {
                    self.blame.get_or_insert(Blame { since: now, error, is_slow });
                }
            }
            WarmUpProgress::Cancelled => {}
        }
        self.running = self.running.saturating_sub(1);
    }

    pub(super) const fn is_running(&self) -> bool {
        self.running > 0
    }

    /// Failures are often quicker than successes, so running warm-ups get `patience` to end.
    pub(super) fn take_blame(&mut self, patience: Duration, now: Instant) -> Option<Blame> {
        self.blame.take_if(|blame| self.running == 0 || now >= blame.since + patience)
    }

    fn on_success(&mut self, shard: &LeaseName) {
        self.blame = None;
        self.failing.remove(shard);
        self.failing.values_mut().for_each(|other| other.is_the_cause = true);
    }

    /// Returns whether enough have failed.
    fn on_failure(&mut self, shard: &LeaseName, now: Instant) -> bool {
        self.failing.retain(|_, other| now < other.failed_at + FORGOTTEN_AFTER);
        let is_the_cause = self.failing.get(shard).is_some_and(|known| known.is_the_cause);
        self.failing.insert(shard.clone(), FailingShard { failed_at: now, is_the_cause });
        !is_the_cause && self.failing.values().filter(|other| !other.is_the_cause).count() >= SHARDS
    }
}
