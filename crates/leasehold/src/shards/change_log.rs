//! Logs one summary line per burst of shard moves on this replica, instead of several lines per shard.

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

/// The log target. Users filter by it, so it does not follow the path of this module.
const TARGET: &str = "leasehold::shards";
/// A change is over when no shard was gained or given up for this long. The moves of one change follow each
/// other much faster.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// A change that does not end is logged at this interval, so that the log is never far behind.
const MAX_LOG_DELAY: Duration = Duration::from_secs(30);

/// Counts the shards that this replica gains and gives up. Dropping it logs the change that is under way.
pub(super) struct ChangeLog {
    shared: Arc<Shared>,
    /// The task that logs the pending change.
    task: Option<AbortOnDrop>,
}

struct Shared {
    group: LeaseName,
    replica: ReplicaId,
    change: Mutex<Option<Change>>,
}

/// A burst of moves that has not been logged yet.
struct Change {
    gained: usize,
    given_up: usize,
    /// How many shards this replica leads after the latest move.
    leading: usize,
    begun_at: Instant,
    log_at: Instant,
}

impl ChangeLog {
    pub(super) fn new(group: LeaseName, replica: ReplicaId) -> Self {
        Self { shared: Arc::new(Shared { group, replica, change: Mutex::default() }), task: None }
    }

    /// Records that the number of shards that this replica leads has gone from `before` to `after`.
    pub(super) fn record(&mut self, before: usize, after: usize, now: Instant) {
        if before == after {
            return;
        }
        let mut pending = lock(&self.shared.change);
        if pending.is_none() {
            self.task = Some(spawn(log_at_deadline(self.shared.clone())).into());
        }
        let change =
            pending.get_or_insert(Change { gained: 0, given_up: 0, leading: 0, begun_at: now, log_at: now });
        change.gained += after.saturating_sub(before);
        change.given_up += before.saturating_sub(after);
        change.leading = after;
        change.log_at = (now + QUIET_PERIOD).min(change.begun_at + MAX_LOG_DELAY);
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

    /// Logs and clears the pending change, if there is one.
    fn log(&self) {
        let Some(Change { gained, given_up, leading, .. }) = lock(&self.change).take() else { return };
        let Self { group, replica, .. } = self;
        catch_subscriber_panic(
            || tracing::info!(target: TARGET, %group, %replica, gained, given_up, leading, "the shards of this replica have changed"),
        );
    }
}

/// Logs the pending change at its deadline, which further moves may postpone.
async fn log_at_deadline(shared: Arc<Shared>) {
    while let Some(at) = shared.log_at() {
        if at <= Instant::now() {
            return shared.log();
        }
        sleep_until(at).await;
    }
}
