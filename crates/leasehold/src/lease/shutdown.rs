//! When the shutdown of its node reaches a hold: at once, or together with the elected worker that has made it.

use crate::{
    context::{Context, HoldsStop},
    term::ElectedWorker,
};
use std::{future::pending, time::Duration};
use tokio::sync::watch;

/// A shutdown waits until this is dropped.
pub(super) struct ShutdownWatch {
    stop: watch::Receiver<Option<HoldsStop>>,
    /// Whether a shutdown has begun that has not reached the hold yet.
    is_pending: bool,
    pub(super) worker: Option<ElectedWorker>,
}

impl ShutdownWatch {
    /// `None` if a shutdown refuses the hold. A worker that is asked to stop is refused too, because its loop may end only by that error.
    pub(super) fn open(ctx: &Context, worker: Option<ElectedWorker>) -> Option<Self> {
        let mut stop = ctx.stop_holds.subscribe();
        let is_pending = stop.borrow_and_update().is_some();
        let is_open = !is_pending || worker.as_ref().is_some_and(ElectedWorker::is_working);
        is_open.then_some(Self { stop, is_pending, worker })
    }

    /// Resolves when a shutdown reaches the hold, with the time that its work has to finish. Cancel safe.
    pub(super) async fn next(&mut self) -> Duration {
        if !self.is_pending && self.stop.changed().await.is_err() {
            return pending().await;
        }
        self.is_pending = true;
        if let Some(worker) = &self.worker {
            // It is boxed, because each idle hold would have room for it.
            Box::pin(worker.wait_for_stop()).await;
        }
        self.is_pending = false;
        self.time_left()
    }

    fn time_left(&mut self) -> Duration {
        let Some(stop) = *self.stop.borrow_and_update() else { return Duration::ZERO };
        let Some(worker) = &self.worker else { return stop.within };
        let left = stop.within.saturating_sub(stop.since.elapsed());
        worker.time_to_stop().map_or(left, |time| time.min(left))
    }
}
