//! The due slots, and which of them run.

use super::{Definition, LATE, Ledger, Missed, Overlap, QUEUED, Skipped, Slot};
use std::time::Duration;

/// What a waiting replica should do next.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outlook {
    /// A lane with a due slot. The holder of the lane's lease runs it.
    pub due: Option<u8>,
    /// Lanes with an unfinished run. The lease of the lane shows whether its holder is still there.
    pub under_way: Vec<u8>,
    /// When the next slot or retry is due.
    pub next: Option<Slot>,
}

/// Skipped slots that are too many to be reported one by one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SkippedRange {
    /// The first of them.
    pub first: Slot,
    /// The last of them.
    pub last: Slot,
    /// How many they are. Those of a cron expression are counted up to 100,000.
    pub count: u64,
    /// Why the first was skipped.
    pub why: Skipped,
}

/// What happens to the due slots.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Due {
    /// The oldest slot to run.
    pub(super) run: Option<Slot>,
    /// The skipped slots before it, or all due slots if none is to run. At most the latest [`LOOKED_AT`].
    pub(super) skipped: Vec<(Slot, Skipped)>,
}

/// How often a replica reads the ledger of a paused schedule, in seconds.
const PAUSE_LOOKED_AT_EVERY: i64 = 60;

/// Only this many due slots are examined, the latest ones. Older ones are skipped as one [`SkippedRange`].
const LOOKED_AT: usize = 1_000;

impl Ledger {
    /// What to do at `now`, according to this ledger.
    #[must_use]
    pub fn outlook(&self, now: Slot) -> Outlook {
        let mut outlook = Outlook::default();
        let mut due = None;
        let mut later = |at: Slot| outlook.next = Some(outlook.next.map_or(at, |next| next.min(at)));
        for (place, run) in self.runs.iter().enumerate() {
            match run.retry_at {
                // Its turn comes after an earlier run of its lane.
                _ if self.runs[..place].iter().any(|earlier| earlier.lane == run.lane) => {}
                Some(at) if at > now => later(at),
                // It waits until the schedule is resumed, which only the ledger shows.
                Some(_) if self.paused.is_some() => later(now.plus(PAUSE_LOOKED_AT_EVERY)),
                Some(_) => due = due.or(Some(run.lane)),
                None => outlook.under_way.push(run.lane),
            }
        }
        match self.definition.timetable.next(self.through) {
            Some(next) if next > now => later(next),
            Some(_) if self.keeps_backlog(now) => later(now.plus(PAUSE_LOOKED_AT_EVERY)),
            Some(_) => due = due.or_else(|| self.free_lane()),
            None => {}
        }
        Outlook { due, ..outlook }
    }

    /// Whether the schedule is paused, but no slot has fallen due since. If it is resumed now, the slots from before the pause still run.
    fn keeps_backlog(&self, now: Slot) -> bool {
        self.paused
            .as_ref()
            .is_some_and(|paused| self.definition.timetable.latest(paused.since, now).is_none())
    }

    /// The slots that a change at `now`, from this ledger to `next`, has skipped without a report of their own: all but the latest
    /// thousand.
    #[must_use]
    pub fn skipped_range(&self, next: &Self, now: Slot) -> Option<SkippedRange> {
        if next.through <= self.through {
            return None;
        }
        let timetable = &self.definition.timetable;
        let examined = Some(self.undecided(now)).filter(|slots| slots.len() == LOOKED_AT)?;
        let last = timetable.latest(self.through, examined[0].plus(-1))?;
        let first = timetable.next(self.through)?;
        let why = self.verdict(first, usize::MAX, now)?;
        Some(SkippedRange { first, last, count: timetable.count(self.through, last), why })
    }

    pub(super) fn free_lane(&self) -> Option<u8> {
        (0..self.definition.overlap.lanes()).find(|lane| self.runs.iter().all(|run| run.lane != *lane))
    }

    /// Decides the slots that fell due since the last decided one.
    pub(super) fn due(&self, now: Slot) -> Due {
        let mut due = Due::default();
        if self.keeps_backlog(now) {
            return due;
        }
        for (slot, why) in self.verdicts(now) {
            let Some(why) = why else { return Due { run: Some(slot), ..due } };
            due.skipped.push((slot, why));
        }
        due
    }

    /// The latest undecided slots, the oldest first, each with the reason to skip it.
    pub(super) fn verdicts(&self, now: Slot) -> Vec<(Slot, Option<Skipped>)> {
        let slots = self.undecided(now);
        // A slot that is skipped for overlap does not take the place of a missed one.
        let counts = |slot: Slot| self.definition.overlap != Overlap::Skip || !self.was_busy(slot);
        let mut newer = slots.iter().filter(|slot| counts(**slot)).count();
        let judge = |slot| {
            newer -= usize::from(counts(slot));
            (slot, self.verdict(slot, newer, now))
        };
        slots.into_iter().map(judge).collect()
    }

    fn was_busy(&self, slot: Slot) -> bool {
        self.busy.is_some_and(|(from, to)| from < slot && slot <= to && !self.was_only_late((from, to)))
    }

    /// Whether a run would have ended before the next slot, had it begun on time. Catching up must not cost the slots that fall due
    /// meanwhile. Those of a longer run are skipped, or the backlog would never end.
    pub(super) fn was_only_late(&self, (from, to): (Slot, Slot)) -> bool {
        let Definition { timetable, missed: Missed::CatchUp { .. }, overlap: Overlap::Skip, .. } =
            &self.definition
        else {
            return false;
        };
        let around = timetable.latest(Slot::from_unix(i64::MIN), from).zip(timetable.next(from));
        around.is_some_and(|(last, next)| to.unix() - from.unix() <= next.unix() - last.unix())
    }

    /// The latest undecided slots, the oldest first.
    fn undecided(&self, now: Slot) -> Vec<Slot> {
        let mut slots = Vec::new();
        let mut until = now;
        while slots.len() < LOOKED_AT
            && let Some(slot) = self.definition.timetable.latest(self.through, until)
        {
            slots.push(slot);
            until = Slot::from_unix(slot.unix() - 1);
        }
        slots.reverse();
        slots
    }

    /// Why a slot is skipped, or `None` if it runs.
    fn verdict(&self, slot: Slot, newer: usize, now: Slot) -> Option<Skipped> {
        if self.paused.is_some() {
            return Some(Skipped::Paused);
        }
        let late = Duration::from_secs(now.unix().saturating_sub(slot.unix()).unsigned_abs());
        if self.was_busy(slot) {
            let runs = match self.definition.overlap {
                Overlap::Skip => false,
                Overlap::Queue => newer < QUEUED,
                Overlap::Allow => true,
            };
            return (!runs).then_some(Skipped::Overlap);
        }
        let runs = match self.definition.missed {
            _ if newer == 0 && late <= LATE => true,
            Missed::Skip => false,
            Missed::RunLatest => newer == 0,
            Missed::CatchUp { max, window } => newer < max as usize && late <= window,
        };
        (!runs).then_some(Skipped::Missed)
    }
}
