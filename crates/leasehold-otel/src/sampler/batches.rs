//! Limits how many batches of consumers are sampled only because one of their records is.

use leasehold_core::Moment;
use std::time::Duration;

/// A handler may open a span for each record, and the exporter's queue holds 2,048 spans by default.
const MAX_BATCHES_PER_SECOND: u32 = 10;

/// The batches that were kept in the present second.
#[derive(Debug, Default)]
pub(super) struct BatchQuota {
    began_at: Option<Moment>,
    spent: u32,
}

impl BatchQuota {
    /// Counts one batch, and returns whether it is within the quota.
    pub(super) fn try_spend(&mut self, now: Moment) -> bool {
        if self.began_at.is_none_or(|at| now.since(at) >= Duration::from_secs(1)) {
            *self = Self { began_at: Some(now), spent: 0 };
        }
        self.spent = self.spent.saturating_add(1);
        self.spent <= MAX_BATCHES_PER_SECOND
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_feed_gets_its_quota_in_each_second() {
        let mut quota = BatchQuota::default();
        let moments = (0..3_000).map(|millis| Moment::from_nanos(millis * 1_000_000));
        assert_eq!(moments.filter(|now| quota.try_spend(*now)).count(), 30);
    }
}
