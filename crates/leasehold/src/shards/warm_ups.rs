//! Tells a replica that cannot warm up from a shard that no replica can warm up for.

use crate::{term::panic_text, worker::BoxError};
use futures_util::FutureExt;
use leasehold_core::LeaseName;
use std::{
    collections::{BTreeMap, VecDeque},
    panic::{AssertUnwindSafe, resume_unwind},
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

pub(super) enum Progress {
    Begun,
    Succeeded,
    Failed(Arc<str>),
    /// Cancelled after most of the time that a move for balance gives it.
    Overdue(Arc<str>),
    Cancelled,
}

/// Reports how the warm-ups for one shard begin and end.
#[derive(Clone)]
pub(super) struct Observer {
    report: Arc<dyn Fn(Progress) + Send + Sync>,
    overdue_after: Duration,
}

impl Observer {
    /// A warm-up is also cancelled if another member is quicker, or if a shutdown is short. So it is overdue only when it has used most of
    /// the time that a move for balance gives it, which is half of `move_within`.
    pub(super) fn new(move_within: Duration, report: impl Fn(Progress) + Send + Sync + 'static) -> Self {
        Self { report: Arc::new(report), overdue_after: move_within / 5 * 2 }
    }

    pub(super) async fn observe<T>(
        self,
        warm_up: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<T, BoxError> {
        (self.report)(Progress::Begun);
        let mut attempt = Attempt { observer: self, begun: Instant::now(), outcome: None };
        let ended = AssertUnwindSafe(warm_up).catch_unwind().await;
        attempt.end(match &ended {
            Ok(Ok(_)) => Progress::Succeeded,
            Ok(Err(error)) => Progress::Failed(error.to_string().into()),
            Err(panic) => Progress::Failed(panic_text("the warm-up", &**panic)),
        });
        ended.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// It reports when it is dropped, because that is how a warm-up is cancelled.
struct Attempt {
    observer: Observer,
    begun: Instant,
    outcome: Option<Progress>,
}

impl Attempt {
    fn end(&mut self, outcome: Progress) {
        self.outcome = Some(outcome);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let Observer { report, overdue_after } = &self.observer;
        if let Some(outcome) = self.outcome.take() {
            report(outcome);
        } else if self.begun.elapsed() >= *overdue_after {
            report(Progress::Overdue(format!(
                "the warm-up has not ended after {overdue_after:?}; if it needs longer, raise `move_within`"
            )
            .into()));
        } else {
            report(Progress::Cancelled);
        }
    }
}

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
    pub(super) fn on_progress(&mut self, shard: &LeaseName, progress: Progress, now: Instant) {
        match progress {
            Progress::Begun => {
                self.running += 1;
                return;
            }
            Progress::Succeeded => self.on_success(shard, now),
            Progress::Failed(error) | Progress::Overdue(error) => {
                if self.on_failure(shard, now) {
                    self.blame.get_or_insert((now, error));
                }
            }
            Progress::Cancelled => {}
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
    use std::{future::pending, sync::mpsc};
    use tokio::time::timeout;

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

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_warm_up_counts_only_if_it_was_overdue() {
        let (sender, outcomes) = mpsc::channel();
        let observer = Observer::new(30 * SECOND, move |outcome| sender.send(outcome).unwrap());
        for (seconds, failures) in [(11, 0), (14, 1)] {
            timeout(seconds * SECOND, observer.clone().observe::<()>(pending())).await.unwrap_err();
            assert_eq!(
                outcomes.try_iter().filter(|step| matches!(step, Progress::Overdue(_))).count(),
                failures
            );
        }
    }
}
