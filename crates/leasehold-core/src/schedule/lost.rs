//! Keeps [`Promise::AtMostOnce`] after a store has lost its latest writes.
//!
//! The ledger may then show a slot as undecided although it has run. So no slot from before the loss begins.
//! The next run does not cover the time of these slots either, because their effects may exist.

use super::{Ledger, Promise, Skipped, Slot, SlotReport};

impl Ledger {
    /// Skips the slots up to `lost_until` that have not begun, if the schedule promises at most one run.
    /// `triggered` is the slot that the caller is about to [claim](Self::claim), if any.
    #[doc(hidden)]
    pub fn skip_lost(&mut self, lost_until: Slot, triggered: Option<Slot>) -> Vec<SlotReport> {
        // A paused schedule begins nothing, and has its own reason for the slots that it skips.
        if self.definition.promise != Promise::AtMostOnce || self.paused.is_some() {
            return Vec::new();
        }

        let queued = self.runs.extract_if(.., |run| run.attempts == 0 && run.slot <= lost_until);
        let mut reports: Vec<_> = queued.map(|run| SlotReport::skipped(run.slot, Skipped::Missed)).collect();
        let undecided = match triggered {
            Some(slot) if self.through < slot && slot <= lost_until => vec![(slot, None)],
            Some(_) => Vec::new(),
            None => self.verdicts(lost_until),
        };
        for (slot, why) in undecided {
            reports.push(SlotReport::skipped(slot, why.unwrap_or(Skipped::Missed)));
            self.through = slot;
            self.last_run = slot;
        }
        reports
    }
}
