//! Logs the *obstacle* that keeps a campaign from getting its lease, if it is a store error or a late answer.
//! Otherwise a candidate would wait silently for a store that is full, damaged or unreachable.

use crate::{log_or_count, node::context::Context, observe::measurement::Measurement};
use leasehold_core::{LeaseName, Moment, Obstacle, Retry};
use std::time::Duration;

/// A transient obstacle is logged only after it has lasted this long.
const LOG_AFTER: Duration = Duration::from_secs(3);
/// A lasting obstacle is logged again at this interval.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Limits how often a campaign's current obstacle is logged.
#[derive(Debug, Default)]
pub(super) struct ObstacleLog {
    /// When the current obstacle was first seen.
    since: Option<Moment>,
    /// When the obstacle was last logged. The metrics show it while this is set.
    logged_at: Option<Moment>,
}

impl ObstacleLog {
    /// Returns whether the obstacle should be logged now, and if so, records it as logged. Resets the state
    /// if there is no obstacle of a kind that is logged.
    fn mark_logged_if_due(&mut self, now: Moment, obstacle: Option<&Obstacle>) -> bool {
        let is_transient = match obstacle {
            Some(Obstacle::Store(error)) => error.retry() == Retry::Soon,
            Some(Obstacle::Late { .. }) => true,
            _ => {
                *self = Self::default();
                return false;
            }
        };
        let elapsed = now.since(*self.since.get_or_insert(now));
        let due = match self.logged_at {
            Some(at) => now.since(at) >= LOG_INTERVAL,
            None => !is_transient || elapsed >= LOG_AFTER,
        };
        if due {
            self.logged_at = Some(now);
        }
        due
    }

    /// Logs the obstacle if that is due, and keeps its metric up to date.
    pub(super) fn check(&mut self, ctx: &Context, lease: &LeaseName, obstacle: Option<&Obstacle>) {
        let was_reported = self.logged_at.is_some();
        let is_due = self.mark_logged_if_due(ctx.now(), obstacle);
        if is_due && let Some(cause) = obstacle {
            log_or_count!(
                warn,
                target: "leasehold::acquisition::obstacle_log",
                ctx.store.incidents(),
                lease,
                cause: cause,
                "the lease was not acquired; this replica keeps trying",
                %cause
            );
        }
        if self.logged_at.is_some() {
            report(ctx, lease, obstacle);
        } else if was_reported {
            report(ctx, lease, None);
        }
    }

    /// Clears the obstacle from the metrics when the campaign ends.
    pub(super) fn end(&mut self, ctx: &Context, lease: &LeaseName) {
        if self.logged_at.take().is_some() {
            report(ctx, lease, None);
        }
    }
}

/// Sets the obstacle that the metrics show for the lease. `None` clears it.
pub(super) fn report(ctx: &Context, lease: &LeaseName, by: Option<&Obstacle>) {
    ctx.meters.record(&Measurement::Obstructed { lease, replica: &ctx.replica, by });
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{Fence, Held, StoreError, StoreErrorKind, Verb};

    #[test]
    fn logs_permanent_errors_immediately_and_transient_ones_after_delay() {
        let store = |kind| Some(Obstacle::Store(StoreError::new(kind, Verb::Acquire, "store")));
        let (full, unreachable) = (store(StoreErrorKind::Full), store(StoreErrorKind::Unreachable));
        let held = Some(Obstacle::Held(Held {
            by: "b".try_into().unwrap(),
            fence: Fence::new(1).unwrap(),
            remaining: Duration::ZERO,
            reserved: false,
        }));
        let mut obstacle_log = ObstacleLog::default();
        let mut logs = |seconds: u64, obstacle: &Option<Obstacle>| {
            obstacle_log
                .mark_logged_if_due(Moment::from_nanos((100 + seconds) * 1_000_000_000), obstacle.as_ref())
        };
        assert!(!logs(0, &None) && !logs(0, &held));
        assert!(logs(1, &full) && !logs(2, &full) && !logs(60, &full));
        assert!(logs(61, &full), "it still lasts");
        assert!(!logs(62, &held), "it is over");
        assert!(!logs(70, &unreachable) && !logs(72, &unreachable));
        assert!(logs(73, &unreachable) && !logs(74, &unreachable));
    }
}
