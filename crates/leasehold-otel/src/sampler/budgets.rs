//! Limits how many of the user's spans are sampled only because they belong to a change of leader.

use opentelemetry::TraceId;
use std::collections::HashMap;

/// The budget of a trace, which each step of a change refills.
const MAX_SPANS_PER_STEP: u32 = 256;
/// The number of traces in a generation. A trace is evicted only after at least this many other traces have
/// started a span since its last one.
const MAX_TRACES_PER_GENERATION: usize = 8192;

/// The number of spans that each trace has spent.
///
/// Two generations bound the memory: when `recent` is full, it replaces `older`. A trace that is still active
/// moves back to `recent` with its next span.
#[derive(Debug, Default)]
pub(super) struct Budgets {
    recent: HashMap<TraceId, u32>,
    older: HashMap<TraceId, u32>,
}

impl Budgets {
    /// Restores the full budget of a trace.
    pub(super) fn refill(&mut self, trace: TraceId) {
        self.recent.remove(&trace);
        self.older.remove(&trace);
    }

    /// Counts one span, and returns whether it is within the budget.
    pub(super) fn try_spend(&mut self, trace: TraceId) -> bool {
        if self.recent.len() >= MAX_TRACES_PER_GENERATION {
            self.older = std::mem::take(&mut self.recent);
        }
        let spent = self.recent.entry(trace).or_insert_with(|| self.older.remove(&trace).unwrap_or(0));
        *spent = spent.saturating_add(1);
        *spent <= MAX_SPANS_PER_STEP
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_does_not_reset_the_budget_of_an_active_trace() {
        let mut budgets = Budgets::default();
        let mut kept = 0;
        for other in 2..5 * MAX_TRACES_PER_GENERATION as u128 {
            assert!(budgets.try_spend(other.into()));
            kept += u32::from(budgets.try_spend(1.into()));
        }
        assert_eq!(kept, MAX_SPANS_PER_STEP);
        assert!(budgets.recent.len() + budgets.older.len() <= 2 * MAX_TRACES_PER_GENERATION);
    }
}
