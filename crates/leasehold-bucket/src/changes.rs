//! Finds changes by polling, because a bucket sends no notifications.

use crate::{bucket::Bucket, watch_set::WatchSet};
use leasehold_core::{
    driver::{Change, Changes, DriverError, Topic},
    internal::sync::AbortOnDrop,
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Mutex, mpsc},
    time::{MissedTickBehavior, interval},
};

/// How many changes are buffered before the polling task waits for the subscriber.
const CHANNEL_CAPACITY: usize = 64;

/// A subscription to the changes of a store in a bucket.
#[derive(Debug)]
pub struct BucketChanges {
    bucket: Arc<Bucket>,
    watch_set: Arc<Mutex<WatchSet>>,
    changes: mpsc::Receiver<Result<Change, DriverError>>,
    /// Stops the polling task when the subscription is dropped.
    _poller: AbortOnDrop,
}

impl BucketChanges {
    /// Creates a subscription with no topics, and spawns a task that polls `bucket` every `period`.
    pub(crate) fn of(bucket: Arc<Bucket>, period: Duration) -> Self {
        let watch_set = Arc::<Mutex<WatchSet>>::default();
        let (changes_tx, changes) = mpsc::channel(CHANNEL_CAPACITY);
        // Polling runs in a task of its own, because `next` must be cancel safe: the caller drops its future
        // whenever it handles another event.
        let poller = tokio::spawn(run_polls(bucket.clone(), watch_set.clone(), period, changes_tx));
        Self { bucket, watch_set, changes, _poller: poller.into() }
    }
}

impl Changes for BucketChanges {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        let mut watch_set = self.watch_set.lock().await;
        for topic in add {
            watch_set.add(&self.bucket, topic).await?;
        }
        for topic in remove {
            watch_set.remove(topic);
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Change, DriverError> {
        match self.changes.recv().await {
            Some(change) => change,
            None => Err(leasehold_core::StoreErrorKind::Closed.into()),
        }
    }
}

/// Polls once in each `period`, and sends the changes. Ends after an error, or when the receiver is dropped.
async fn run_polls(
    bucket: Arc<Bucket>,
    watch_set: Arc<Mutex<WatchSet>>,
    period: Duration,
    changes_tx: mpsc::Sender<Result<Change, DriverError>>,
) {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick comes at once, before anything is watched.
    ticks.tick().await;
    loop {
        ticks.tick().await;
        let result = watch_set.lock().await.poll(&bucket).await;
        let changes = match result {
            Ok(changes) => changes,
            Err(error) => {
                _ = changes_tx.send(Err(error)).await;
                return;
            }
        };
        for change in changes {
            if changes_tx.send(Ok(change)).await.is_err() {
                return;
            }
        }
    }
}
