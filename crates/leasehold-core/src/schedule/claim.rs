//! Claims of a single slot that something other than the timetable found due.

use super::{
    Author, Begun, Ledger, OpenRun, PastRun, Skipped, Slot, SlotOutcome, SlotReport, ledger::REMEMBERED,
};
use crate::ReplicaId;

/// For how many seconds after the time of a retry a later slot waits for that retry to begin.
const PATIENCE: i64 = 10;

/// What the caller should do about a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claimed {
    /// Run it.
    Begun(Begun),
    /// Ask again at this time: the slot, or an earlier one, has failed and will be retried.
    RetryAt(Slot),
    /// Nothing: the slot has run, was given up, or a later one was claimed.
    Decided,
    /// Nothing: the schedule is paused.
    Paused,
}

impl Ledger {
    /// Whether a claim of this slot can no longer start a run: it is decided, or its last attempt is running.
    #[must_use]
    pub fn is_settled(&self, slot: Slot) -> bool {
        let attempts = self.definition.promise.attempts();
        slot <= self.through && self.runs.iter().all(|run| run.slot != slot || run.attempts >= attempts)
    }

    /// Reports a slot that never ran because a later one was claimed first, and remembers it, so that it is reported once. `None` also if
    /// the ledger does not remember so far back.
    pub fn overtaken(&mut self, slot: Slot, by: &ReplicaId, now: Slot) -> Option<SlotReport> {
        let is_known =
            self.runs.iter().any(|run| run.slot == slot) || self.past.iter().any(|run| run.slot == slot);
        let later = self.past.iter().filter(|run| run.slot > slot).count();
        // Long texts leave room for fewer runs.
        if slot >= self.through || is_known || self.paused.is_some() || later > REMEMBERED / 2 {
            return None;
        }
        let report = SlotReport::skipped(slot, Skipped::Missed);
        let outcome = report.outcome.clone();
        self.remember(PastRun { slot, outcome, attempts: 0, replica: by.clone(), fence: None, ended: now });
        self.past.make_contiguous()[..=later].rotate_left(1);
        Some(report)
    }

    /// Claims one slot for the holder of the schedule's lease, so no other run is in progress. Older slots that are still open are given
    /// up if they have crashed, or if no caller has come for their retry within ten seconds.
    pub fn claim(&mut self, slot: Slot, author: &Author) -> (Claimed, Vec<SlotReport>) {
        let mut reports = Vec::new();
        let soon = author.now.plus(1);
        if self.runs.iter().any(|run| run.lane == author.lane && run.fence > Some(author.fence)) {
            return (Claimed::RetryAt(soon), reports);
        }
        if slot > self.through {
            let retry = self.runs.first().and_then(|run| run.retry_at).filter(|_| self.paused.is_none());
            if let Some(at) = retry.filter(|at| author.now < at.plus(PATIENCE)) {
                return (Claimed::RetryAt(at.max(soon)), reports);
            }
            while let Some(left) = self.runs.first() {
                let (slot, attempt) = (left.slot, left.attempts);
                let outcome = match left.retry_at {
                    Some(_) => SlotOutcome::Failed("no replica tried it again".into()),
                    None => SlotOutcome::Crashed,
                };
                reports.push(SlotReport { slot, attempt, outcome: outcome.clone(), is_open: false });
                self.close(0, outcome, author);
            }
            self.through = slot;
            if self.paused.is_some() {
                reports.push(SlotReport::skipped(slot, Skipped::Paused));
                return (Claimed::Paused, reports);
            }
            let (previous, retry_at) = (self.last_run, Some(author.now));
            self.last_run = slot;
            self.runs.push(OpenRun { slot, previous, lane: author.lane, fence: None, attempts: 0, retry_at });
        } else if self.runs.iter().all(|run| run.slot != slot) {
            return (Claimed::Decided, reports);
        }
        if self.paused.is_some() {
            return (Claimed::Paused, reports);
        }
        let (begun, more) = self.begin(author);
        reports.extend(more);
        let retry_at = self.runs.first().and_then(|run| run.retry_at);
        let claimed = begun.map(Claimed::Begun).or_else(|| retry_at.map(Claimed::RetryAt));
        (claimed.unwrap_or(Claimed::Decided), reports)
    }
}
