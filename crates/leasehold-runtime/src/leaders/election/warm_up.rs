//! The user's type-erased *warm-up*, which prepares a replica to lead, and the reports on its progress.
//!
//! A *group* spreads its elections, the *shards*, over its *members*. It judges the health of this member
//! from the reports.

use crate::{
    health::member::WarmUpProgress,
    support::reply::Callback,
    term::{
        WarmUpOutput, panic_text,
        worker::{BoxError, WorkResult},
    },
};
use futures_util::FutureExt;
use leasehold_core::BoxFuture;
use std::{fmt, panic::AssertUnwindSafe, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The preparation of a replica before it reports that it is ready to lead.
#[derive(Clone)]
pub(crate) struct WarmUp {
    make_future: Arc<WarmUpFn>,
    /// Reports to the group. Set only for a shard.
    pub(crate) observer: Option<WarmUpObserver>,
}

type WarmUpFn = dyn Fn() -> BoxFuture<'static, Result<WarmUpOutput, BoxError>> + Send + Sync;

impl WarmUp {
    pub(crate) fn new<F, Fut>(warm_up: F) -> Self
    where
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output: Send + 'static>> + Send + 'static,
    {
        let make_future: Arc<WarmUpFn> = Arc::new(move || {
            let future = warm_up();
            Box::pin(async move { future.await.into_result().map(WarmUpOutput::new) })
        });
        Self { make_future, observer: None }
    }

    /// Runs the warm-up, and turns an error or a panic into a message.
    pub(super) async fn run(self) -> Result<WarmUpOutput, Arc<str>> {
        // Create the future inside the block, so that a panic in the user's closure is caught too.
        match AssertUnwindSafe(async { (self.make_future)().await }).catch_unwind().await {
            Ok(result) => result.map_err(|error| error.to_string().into()),
            Err(panic) => Err(panic_text("the warm-up", &*panic)),
        }
    }
}

impl fmt::Debug for WarmUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WarmUp")
    }
}

/// Why a warm-up has no result.
#[derive(Debug)]
pub(crate) enum WarmUpError {
    /// The user's code has returned this error, or has panicked.
    Failed(Arc<str>),
    /// The warm-up has reached this time limit.
    TimedOut(Duration),
}

impl fmt::Display for WarmUpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => f.write_str(error),
            Self::TimedOut(limit) => write!(f, "the warm-up has taken too long: {limit:?}"),
        }
    }
}

/// Reports how the warm-ups for the handoffs of one shard begin and end.
#[derive(Clone)]
pub(crate) struct WarmUpObserver {
    report: Callback<WarmUpProgress>,
    overdue_after: Duration,
}

impl WarmUpObserver {
    /// Creates an observer. `move_within` is the group's timeout for moving one shard.
    pub(crate) fn new(move_within: Duration, report: Callback<WarmUpProgress>) -> Self {
        Self { report, overdue_after: Self::overdue_after(move_within) }
    }

    /// Returns the age from which a cancelled warm-up counts as overdue.
    ///
    /// A cancellation alone proves nothing: another member may have been quicker, or a shutdown may have had
    /// a short timeout. A rebalancing move gives a warm-up half of `move_within`, and the warm-up is overdue
    /// once it has used 80% of that half. For example, a `move_within` of 30 s gives 12 s.
    pub(crate) fn overdue_after(move_within: Duration) -> Duration {
        move_within / 5 * 2
    }

    /// Reports that a warm-up has begun, and returns the guard that reports its end.
    pub(super) fn begin(&self) -> Observation {
        self.report.call(WarmUpProgress::Begun);
        Observation { observer: self.clone(), started_at: Instant::now(), outcome: None }
    }
}

/// A guard that reports the end of a warm-up on drop, so that the end is reported even if the election is
/// killed.
pub(super) struct Observation {
    observer: WarmUpObserver,
    started_at: Instant,
    outcome: Option<WarmUpProgress>,
}

impl Observation {
    /// Reports `outcome`, by storing it and dropping the guard.
    pub(super) fn end(mut self, outcome: WarmUpProgress) {
        self.outcome = Some(outcome);
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        let WarmUpObserver { report, overdue_after } = &self.observer;
        if let Some(outcome) = self.outcome.take() {
            report.call(outcome);
        } else if self.started_at.elapsed() >= *overdue_after {
            let error = format!(
                "the warm-up has not ended after {overdue_after:?}; if it needs longer, raise `move_within`"
            );
            report.call(WarmUpProgress::Overdue(error.into()));
        } else {
            report.call(WarmUpProgress::Cancelled);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_warm_up_counts_only_if_it_was_overdue() {
        let (sender, reports) = mpsc::channel();
        let report = Callback::new(move |progress| sender.send(progress).unwrap());
        let observer = WarmUpObserver::new(Duration::from_secs(30), report);
        // The threshold is 40% of 30 s, or 12 s.
        for (seconds, failures) in [(11, 0), (14, 1)] {
            let observation = observer.begin();
            tokio::time::advance(Duration::from_secs(seconds)).await;
            drop(observation);
            assert_eq!(reports.try_iter().filter(|progress| progress.error().is_some()).count(), failures);
        }
    }
}
