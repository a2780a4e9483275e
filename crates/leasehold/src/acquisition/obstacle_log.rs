//! Logs why a campaign does not get its lease, unless it is simply held. Otherwise a candidate would wait silently for a
//! store that is full, damaged or unreachable.

use crate::{context::Context, log_or_count, observe::measurement::Measurement};
use leasehold_core::{LeaseName, Moment, Retry, campaign::Obstacle};
use std::time::Duration;

/// A problem that may pass by itself is logged only after it has lasted this long.
const LASTING: Duration = Duration::from_secs(3);
/// A lasting problem is logged again at this interval.
const AGAIN: Duration = Duration::from_mins(1);

/// The problem that a campaign has had, if any.
#[derive(Debug, Default)]
pub(super) struct ObstacleLog {
    since: Option<Moment>,
    logged_at: Option<Moment>,
}

impl ObstacleLog {
    /// Returns whether the present obstacle should be logged now.
    fn is_due(&mut self, now: Moment, obstacle: Option<&Obstacle>) -> bool {
        let passes = match obstacle {
            Some(Obstacle::Store(error)) => error.retry() == Retry::Soon,
            Some(Obstacle::Late { .. }) => true,
            _ => {
                *self = Self::default();
                return false;
            }
        };
        let lasts = now.since(*self.since.get_or_insert(now));
        let due = match self.logged_at {
            Some(at) => now.since(at) >= AGAIN,
            None => !passes || lasts >= LASTING,
        };
        if due {
            self.logged_at = Some(now);
        }
        due
    }

    pub(super) fn check(&mut self, ctx: &Context, lease: &LeaseName, obstacle: Option<&Obstacle>) {
        let was_reported = self.logged_at.is_some();
        if self.is_due(ctx.now(), obstacle)
            && let Some(cause) = obstacle
        {
            log_or_count!(warn, target: module_path!(), ctx.store.incidents(), lease, cause: cause, "the lease was not acquired; this replica keeps trying", %cause);
        }
        if was_reported || self.logged_at.is_some() {
            report(ctx, lease, self.logged_at.and(obstacle));
        }
    }

    /// The campaign has ended, and with it its problem.
    pub(super) fn end(&mut self, ctx: &Context, lease: &LeaseName) {
        if self.logged_at.take().is_some() {
            report(ctx, lease, None);
        }
    }
}

pub(super) fn report(ctx: &Context, lease: &LeaseName, by: Option<&Obstacle>) {
    ctx.meters.record(&Measurement::Obstructed { lease, replica: &ctx.replica, by });
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{Fence, Held, StoreError, StoreErrorKind, Verb};

    #[test]
    fn what_needs_a_person_is_told_at_once_and_what_may_pass_once_it_lasts() {
        let store = |kind| Some(Obstacle::Store(StoreError::new(kind, Verb::Acquire, "store")));
        let (full, away) = (store(StoreErrorKind::Full), store(StoreErrorKind::Unreachable));
        let held = Some(Obstacle::Held(Held {
            by: "b".try_into().unwrap(),
            fence: Fence::new(1).unwrap(),
            remaining: Duration::ZERO,
            reserved: false,
        }));
        let mut obstacle_log = ObstacleLog::default();
        let mut logs = |seconds: u64, obstacle: &Option<Obstacle>| {
            obstacle_log.is_due(Moment::from_nanos((100 + seconds) * 1_000_000_000), obstacle.as_ref())
        };
        assert!(!logs(0, &None) && !logs(0, &held));
        assert!(logs(1, &full) && !logs(2, &full) && !logs(60, &full));
        assert!(logs(61, &full), "it still lasts");
        assert!(!logs(62, &held), "it is over");
        assert!(!logs(70, &away) && !logs(72, &away));
        assert!(logs(73, &away) && !logs(74, &away));
    }
}
