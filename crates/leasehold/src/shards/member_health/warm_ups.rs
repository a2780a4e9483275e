//! Tells a replica that cannot warm up from a shard that no replica can warm up for.

use crate::election::WarmUpProgress;
use leasehold_core::LeaseName;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// So many failures in a row show that the replica is the cause.
const FAILURES: usize = 3;
/// A leaving member asks for one shard again and again. That counts once in this time.
const REPEATED_AFTER: Duration = Duration::from_secs(10);
/// How long a success excuses the repeated failures of a shard.
const EXCUSED_FOR: Duration = Duration::from_mins(10);
/// How long a failure counts. That is longer than any quarantine.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(30);

/// The latest outcomes on this replica. It does no I/O.
#[derive(Default)]
pub(super) struct WarmUps {
    succeeded_at: Option<Instant>,
    /// The last failures since then that count.
    failures: VecDeque<(LeaseName, Instant)>,
    failing: BTreeMap<LeaseName, FailingShard>,
    running: usize,
    /// Since when enough have failed, and with which error.
    blame: Option<(Instant, Arc<str>)>,
}

/// A shard whose last warm-up here has failed.
struct FailingShard {
    failed_at: Instant,
    /// Whether another shard has warmed up since this one began to fail.
    is_the_cause: bool,
}

impl WarmUps {
    pub(super) fn on_progress(&mut self, shard: &LeaseName, progress: WarmUpProgress, now: Instant) {
        match progress {
            WarmUpProgress::Begun => {
                self.running += 1;
                return;
            }
            WarmUpProgress::Succeeded => self.on_success(shard, now),
            WarmUpProgress::Failed(error) | WarmUpProgress::Overdue(error) => {
                if self.on_failure(shard, now) {
                    self.blame.get_or_insert((now, error));
                }
            }
            WarmUpProgress::Cancelled => {}
        }
        self.running = self.running.saturating_sub(1);
    }

    pub(super) const fn is_running(&self) -> bool {
        self.running > 0
    }

    /// The error, if this replica is to blame. Failures are often quicker than successes, so running warm-ups get `patience` to end.
    pub(super) fn take_blame(&mut self, patience: Duration, now: Instant) -> Option<Arc<str>> {
        let (_, error) = self.blame.take_if(|(since, _)| self.running == 0 || now >= *since + patience)?;
        Some(error)
    }

    fn on_success(&mut self, shard: &LeaseName, now: Instant) {
        self.succeeded_at = Some(now);
        self.failures.clear();
        self.blame = None;
        self.failing.remove(shard);
        self.failing.values_mut().for_each(|other| other.is_the_cause = true);
    }

    /// Returns whether enough have failed.
    fn on_failure(&mut self, shard: &LeaseName, now: Instant) -> bool {
        self.failing.retain(|_, other| now < other.failed_at + FORGOTTEN_AFTER);
        let is_the_cause = self.failing.get(shard).is_some_and(|known| known.is_the_cause);
        self.failing.insert(shard.clone(), FailingShard { failed_at: now, is_the_cause });
        if is_the_cause {
            return false;
        }
        self.failures.retain(|(_, at)| now < *at + FORGOTTEN_AFTER);
        let is_excused = self.succeeded_at.is_some_and(|at| now < at + EXCUSED_FOR);
        let is_repeated = self
            .failures
            .iter()
            .any(|(other, at)| other == shard && (is_excused || now < *at + REPEATED_AFTER));
        if !is_repeated {
            self.failures.push_front((shard.clone(), now));
            self.failures.truncate(FAILURES);
        }
        self.failures.len() == FAILURES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn one_shard_counts_against_a_replica_only_slowly_and_not_after_a_success() {
        let start = Instant::now();
        let shard = LeaseName::new("g/shard/0").unwrap();
        let blamed_after =
            |warm_ups: &mut WarmUps| (0..1000).find(|at| warm_ups.on_failure(&shard, start + *at * SECOND));
        let mut warm_ups = WarmUps::default();
        assert_eq!(blamed_after(&mut warm_ups), Some(20));
        warm_ups.on_success(&shard, start);
        assert_eq!(blamed_after(&mut warm_ups), Some(610));
    }
}
