//! What a ledger shows about a schedule that has stopped.

use super::{LATE, Ledger, Slot, SlotOutcome};

/// A ledger may be this many seconds ahead of a clock, because the clocks of hosts differ.
const CLOCKS_APART: i64 = 300;

impl Ledger {
    /// When the last successful run ended, if the ledger remembers one.
    #[must_use]
    pub fn last_success(&self) -> Option<Slot> {
        self.past.iter().find(|run| run.outcome == SlotOutcome::Done).map(|run| run.ended)
    }

    /// The oldest slot that has no outcome yet. Between two runs of a healthy schedule, it is in the future.
    #[must_use]
    pub fn oldest_undecided(&self) -> Option<Slot> {
        self.runs.iter().map(|run| run.slot).min().or_else(|| self.definition.timetable.next(self.through))
    }

    /// The oldest undecided slot, if the schedule is not paused and is more than [`LATE`] behind: a slot or a retry has not begun, or a
    /// run has outlasted the slot after it.
    #[must_use]
    pub fn overdue(&self, now: Slot) -> Option<Slot> {
        let next = |after| self.definition.timetable.next(after);
        let expected = self.runs.iter().filter_map(|run| run.retry_at.or_else(|| next(run.slot)));
        let is_behind = expected.chain(next(self.through)).any(|at| at.since(now.time()) > LATE);
        self.oldest_undecided().filter(|_| is_behind && self.paused.is_none())
    }

    /// Whether slots are decided that are more than five minutes after `now`: this clock is wrong, or that of an earlier replica was.
    #[must_use]
    pub fn is_ahead(&self, now: Slot) -> bool {
        self.through > now.plus(CLOCKS_APART)
    }
}
