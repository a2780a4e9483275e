//! Logs one summary line per burst of shard moves on this replica, instead of several lines per shard.

use crate::observe::subscriber::catch_subscriber_panic;
use leasehold_core::{
    LeaseName, ReplicaId,
    internal::sync::{AbortOnDrop, lock, spawn},
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// The log target. Users filter by it, so it does not follow the path of this module.
const TARGET: &str = "leasehold::shards";
/// A burst is over when no shard was gained or given up for this long. Its moves follow each other much
/// faster.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// A burst that does not end is logged at this interval, so that the log is never far behind.
const MAX_LOG_DELAY: Duration = Duration::from_secs(30);

/// Counts the shards that this replica gains and gives up. Dropping it logs the burst that is under way.
pub(super) struct ChangeLog {
    shared: Arc<Shared>,
    /// The task that logs the pending burst.
    task: Option<AbortOnDrop>,
}

/// The state that [`ChangeLog`] shares with its task.
struct Shared {
    group: LeaseName,
    replica: ReplicaId,
    burst: Mutex<Option<Burst>>,
}

/// A burst of moves that has not been logged yet.
struct Burst {
    gained: usize,
    given_up: usize,
    /// How many shards this replica leads after the latest move.
    leading: usize,
    begun_at: Instant,
    log_at: Instant,
}

impl ChangeLog {
    pub(super) fn new(group: LeaseName, replica: ReplicaId) -> Self {
        Self { shared: Arc::new(Shared { group, replica, burst: Mutex::default() }), task: None }
    }

    /// Records that the number of shards that this replica leads has gone from `before` to `after`.
    /// The first move of a burst spawns the task that logs it.
    pub(super) fn record(&mut self, before: usize, after: usize, now: Instant) {
        if before == after {
            return;
        }
        let mut pending = lock(&self.shared.burst);
        if pending.is_none() {
            self.task = Some(spawn(log_at_deadline(self.shared.clone())).into());
        }
        let burst =
            pending.get_or_insert(Burst { gained: 0, given_up: 0, leading: 0, begun_at: now, log_at: now });
        burst.gained += after.saturating_sub(before);
        burst.given_up += before.saturating_sub(after);
        burst.leading = after;
        burst.log_at = (now + QUIET_PERIOD).min(burst.begun_at + MAX_LOG_DELAY);
    }
}

impl Drop for ChangeLog {
    fn drop(&mut self) {
        self.shared.log();
    }
}

impl Shared {
    fn log_at(&self) -> Option<Instant> {
        lock(&self.burst).as_ref().map(|burst| burst.log_at)
    }

    /// Logs and clears the pending burst, if there is one.
    fn log(&self) {
        let Some(Burst { gained, given_up, leading, .. }) = lock(&self.burst).take() else { return };
        let Self { group, replica, .. } = self;
        catch_subscriber_panic(|| {
            tracing::info!(
                target: TARGET, %group, %replica, gained, given_up, leading,
                "the shards of this replica have changed"
            );
        });
    }
}

/// Logs the pending burst at its deadline, which further moves may postpone.
async fn log_at_deadline(shared: Arc<Shared>) {
    while let Some(at) = shared.log_at() {
        if at <= Instant::now() {
            return shared.log();
        }
        sleep_until(at).await;
    }
}
