//! Logs one line when the shards of this replica change, in place of several for each shard.

use crate::observe::subscriber::catch_subscriber_panic;
use leasehold_core::{
    LeaseName, ReplicaId,
    sync::{AbortOnDrop, lock, spawn},
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// Users filter logs by it, so it does not follow the path of this module.
const TARGET: &str = "leasehold::shards";
/// A change is over when no shard has come or gone for so long. Its moves follow each other much faster.
const QUIET: Duration = Duration::from_secs(1);
/// A change that does not end is logged at this interval, so that the log is never far behind.
const LONGEST: Duration = Duration::from_secs(30);

/// Dropping it logs the change that is under way.
pub(super) struct ChangeLog {
    shared: Arc<Shared>,
    task: Option<AbortOnDrop>,
}

struct Shared {
    group: LeaseName,
    replica: ReplicaId,
    change: Mutex<Option<Change>>,
}

struct Change {
    gained: usize,
    given_up: usize,
    leading: usize,
    begun_at: Instant,
    log_at: Instant,
}

impl ChangeLog {
    pub(super) fn new(group: LeaseName, replica: ReplicaId) -> Self {
        Self { shared: Arc::new(Shared { group, replica, change: Mutex::default() }), task: None }
    }

    /// This replica led `before` shards, and now leads `after`.
    pub(super) fn record(&mut self, before: usize, after: usize, now: Instant) {
        if before == after {
            return;
        }
        let mut change = lock(&self.shared.change);
        if change.is_none() {
            self.task = Some(spawn(log_when_over(self.shared.clone())).into());
        }
        let change =
            change.get_or_insert(Change { gained: 0, given_up: 0, leading: 0, begun_at: now, log_at: now });
        change.gained += after.saturating_sub(before);
        change.given_up += before.saturating_sub(after);
        change.leading = after;
        change.log_at = (now + QUIET).min(change.begun_at + LONGEST);
    }
}

impl Drop for ChangeLog {
    fn drop(&mut self) {
        self.shared.log();
    }
}

impl Shared {
    fn log_at(&self) -> Option<Instant> {
        lock(&self.change).as_ref().map(|change| change.log_at)
    }

    fn log(&self) {
        let Some(Change { gained, given_up, leading, .. }) = lock(&self.change).take() else { return };
        let Self { group, replica, .. } = self;
        catch_subscriber_panic(
            || tracing::info!(target: TARGET, %group, %replica, gained, given_up, leading, "the shards of this replica have changed"),
        );
    }
}

async fn log_when_over(shared: Arc<Shared>) {
    while let Some(at) = shared.log_at() {
        if at <= Instant::now() {
            return shared.log();
        }
        sleep_until(at).await;
    }
}
