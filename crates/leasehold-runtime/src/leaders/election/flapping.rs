//! Detects leadership that changes too often.

use leasehold_core::{EndReason, Fence, Moment, Predecessor, WorkEnd};
use std::{collections::VecDeque, time::Duration};

/// More changes than this within [`WINDOW`] count as flapping.
const MAX_CHANGES: usize = 4;
/// How long a change of leadership counts towards flapping.
const WINDOW: Duration = Duration::from_mins(10);

/// The recent changes of leadership that a candidate has observed, including its own terms.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The fencing token of the latest observed term.
    last_fence: Option<Fence>,
    /// The changes within [`WINDOW`] that have not been reported yet, the oldest first.
    history: VecDeque<Change>,
}

#[derive(Debug)]
struct Change {
    at: Moment,
    /// How the term before this change ended.
    reason: EndReason,
}

/// A report that leadership changes too often.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Flapping {
    pub(super) changes: usize,
    /// The time from the first of these changes to the last.
    pub(super) within: Duration,
    /// The commonest way in which the terms before these changes ended.
    pub(super) cause: EndReason,
}

/// Returns how a term has ended. A worker that fails releases its lease, but that is not what an operator must mend.
pub(super) const fn end_of(term: &Predecessor) -> EndReason {
    match (term.end_reason(), term.work()) {
        (EndReason::Released, WorkEnd::Failed) => EndReason::Failed,
        (reason, _) => reason,
    }
}

impl Changes {
    /// Records an observed term, and how the previous one ended. Ignores a term that is not newer than the
    /// last. Returns a report if leadership is flapping, and then starts counting again.
    pub(super) fn record(&mut self, now: Moment, fence: Fence, previous_end: EndReason) -> Option<Flapping> {
        if self.last_fence.is_some_and(|last_fence| fence <= last_fence) {
            return None;
        }
        let is_first_term = self.last_fence.is_none();
        self.last_fence = Some(fence);
        if is_first_term {
            // There is no earlier leader to compare with, so this is not a change.
            return None;
        }

        while self.history.front().is_some_and(|change| now.since(change.at) > WINDOW) {
            self.history.pop_front();
        }
        self.history.push_back(Change { at: now, reason: previous_end });
        if self.history.len() <= MAX_CHANGES {
            return None;
        }

        let history = std::mem::take(&mut self.history);
        let count = |reason: EndReason| history.iter().filter(|change| change.reason == reason).count();
        let oldest = history.front()?;
        let cause = history.iter().max_by_key(|change| count(change.reason))?.reason;
        Some(Flapping { changes: history.len(), within: now.since(oldest.at), cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a candidate reports after it has seen these terms, `interval` apart.
    fn flapping_reports(terms: &[(u64, EndReason)], interval: Duration) -> Vec<Flapping> {
        let mut changes = Changes::default();
        let mut now = Moment::ORIGIN;
        let observe = |(fence, reason): &(u64, EndReason)| {
            now = now.after(interval);
            changes.record(now, Fence::new(*fence).ok()?, *reason)
        };
        terms.iter().filter_map(observe).collect()
    }

    #[test]
    fn flapping_is_reported_once_with_its_commonest_cause() {
        let terms: Vec<_> = (1..=7)
            .map(|fence| (fence, if fence == 3 { EndReason::Released } else { EndReason::Expired }))
            .collect();
        let flapping = Flapping { changes: 5, within: Duration::from_mins(4), cause: EndReason::Expired };
        assert_eq!(flapping_reports(&terms, Duration::from_mins(1)), [flapping]);
    }

    #[test]
    fn ignores_repeated_terms_and_infrequent_changes() {
        assert_eq!(flapping_reports(&[(4, EndReason::Expired); 50], Duration::from_secs(1)), []);
        let terms: Vec<_> = (1..=50).map(|fence| (fence, EndReason::Released)).collect();
        assert_eq!(flapping_reports(&terms, Duration::from_mins(3)), []);
    }
}
