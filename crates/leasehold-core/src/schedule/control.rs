//! The changes of a ledger that operators and deploys make.

use super::{
    Author, Begun, Definition, LANES, Ledger, OpenRun, PastRun, Paused, Skipped, Slot, SlotOutcome,
    SlotReport, change::shortened,
};
use crate::ReplicaId;

impl Ledger {
    /// Starts no more slots until the schedule is [resumed](Self::unpause). A run in progress continues. If it was paused already, the
    /// first reason stays.
    pub fn pause(&mut self, by: &ReplicaId, reason: &str, now: Slot) {
        let paused = || Paused { by: by.clone(), reason: shortened(reason), since: now };
        self.paused.get_or_insert_with(paused);
    }

    /// Starts slots again from now on. If a slot fell due during the pause, all undecided slots are skipped, and reported.
    pub fn unpause(&mut self, now: Slot) -> Vec<SlotReport> {
        let mut reports = Vec::new();
        if self.paused.is_some() {
            self.skip(now, &mut reports);
            (self.paused, self.failures) = (None, 0);
        }
        reports
    }

    /// Like [`unpause`](Self::unpause), without the reports.
    pub fn resume(&mut self, now: Slot) {
        self.unpause(now);
    }

    /// Applies a replica's definition, like [`redefine`](Self::redefine) without the reports. Returns false if the ledger has a newer
    /// one, which the replica must then follow.
    pub fn define(&mut self, definition: &Definition, now: Slot) -> bool {
        let applies = definition.revision >= self.definition.revision;
        if applies {
            self.redefine(definition, now);
        }
        applies
    }

    /// Puts a definition in force, whatever its revision. Past times of a new timetable were never due. The due slots of the old one are
    /// judged by the new rules: the latest of those to run become open runs, up to [`LANES`] in all, and the others are reported.
    pub fn redefine(&mut self, definition: &Definition, now: Slot) -> Vec<SlotReport> {
        let mut reports = Vec::new();
        self.definition = Definition { timetable: self.definition.timetable.clone(), ..definition.clone() };
        if self.definition.timetable == definition.timetable {
            return reports;
        }
        let verdicts = self.verdicts(now);
        let to_run = verdicts.iter().filter(|(_, why)| why.is_none()).count();
        let mut surplus = (self.runs.len() + to_run).saturating_sub(LANES.into());
        for (slot, why) in verdicts {
            if let Some(why) = why {
                reports.push(SlotReport::skipped(slot, why));
            } else if surplus > 0 {
                surplus -= 1;
                reports.push(SlotReport::skipped(slot, Skipped::Missed));
            } else {
                let previous = std::mem::replace(&mut self.last_run, slot);
                self.runs.push(OpenRun {
                    slot,
                    previous,
                    lane: 0,
                    fence: None,
                    attempts: 0,
                    retry_at: Some(now),
                });
            }
        }
        self.through = self.through.max(now);
        self.definition.timetable = definition.timetable.clone();
        reports
    }

    /// Claims the time up to now for a run by hand, so that no slot covers it again. While a slot is open or due, that time belongs to the
    /// slot, and the run gets an empty window.
    pub fn begin_by_hand(&mut self, author: &Author) -> Begun {
        let Author { lane, fence, now, .. } = *author;
        if let Some(place) = self.run_of(author) {
            return self.runs[place].begun();
        }
        let timetable = &self.definition.timetable;
        if self.runs.is_empty() && self.last_run < now && timetable.latest(self.through, now).is_none() {
            let previous = std::mem::replace(&mut self.last_run, now);
            self.through = self.through.max(now);
            self.runs.push(OpenRun {
                slot: now,
                previous,
                lane,
                fence: Some(fence),
                attempts: 1,
                retry_at: None,
            });
            return Begun { slot: now, previous, attempt: 1 };
        }
        // Under the name of a slot that has yet to run, the job would mark that slot as done.
        let is_owed =
            timetable.latest(self.through, now) == Some(now) || self.runs.iter().any(|run| run.slot == now);
        let slot = self.oldest_undecided().filter(|_| is_owed).map_or(now, |oldest| oldest.plus(-1));
        Begun { slot, previous: slot, attempt: 1 }
    }

    /// Records the end of a run by hand. It is not repeated, and does not count towards a pause. The same call again changes nothing.
    pub fn finish_by_hand(&mut self, author: &Author, slot: Slot, outcome: SlotOutcome) {
        if let Some(place) = self.run_of(author) {
            let run = self.runs.remove(place);
            if outcome != SlotOutcome::Done {
                self.hand_on_window(&run);
            }
        }
        let (outcome, replica) = (outcome.shortened(), author.replica.clone());
        let run = PastRun { slot, outcome, attempts: 1, replica, fence: None, ended: author.now };
        if !self.past.contains(&run) {
            self.remember(run);
        }
    }

    /// Closes an open slot whose window a backfill has covered, so that it is not tried again. An attempt in another lane goes on.
    pub fn settle(&mut self, author: &Author, done: Begun) {
        let is_idle = |run: &OpenRun| {
            run.retry_at.is_some() || (run.lane == author.lane && run.fence < Some(author.fence))
        };
        let is_covered = |run: &OpenRun| run.slot == done.slot && done.previous <= run.previous;
        if let Some(place) = self.runs.iter().position(|run| is_covered(run) && is_idle(run)) {
            self.runs.remove(place);
            self.failures = 0;
        }
    }
}
