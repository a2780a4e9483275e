//! What a schedule owes, judged from outside: by what was done to it, what its jobs saw, and what it reported.
//! Times are seconds since the beginning of the history.

use leasehold::schedule::{Missed, Overlap};
use std::ops::RangeInclusive;

/// Covers the differences between the clocks, and the rounding to seconds.
const SLACK: i64 = 6;
/// The end of what has not ended.
pub(super) const OPEN: i64 = i64::MAX / 2;

#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) since: i64,
    pub(super) slot: i64,
    pub(super) began: i64,
    pub(super) ended: i64,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) missed: Missed,
    pub(super) overlap: Overlap,
    pub(super) repeats: bool,
    /// From when on each interval was in force.
    pub(super) intervals: Vec<(i64, i64)>,
    /// Times in which replicas disagreed, so that either timetable may have been in force.
    pub(super) disputed: Vec<RangeInclusive<i64>>,
    pub(super) pauses: Vec<(i64, i64)>,
    pub(super) attempts: Vec<Attempt>,
    /// Windows that runs by hand took from the next slot.
    pub(super) taken: Vec<(i64, i64)>,
    /// The final reports: slot, outcome, and when.
    pub(super) reports: Vec<(i64, &'static str, i64)>,
}

impl Model {
    /// All that is wrong with the history. In `calm`, a replica was alive and all faults were over.
    pub(super) fn violations(&self, calm: RangeInclusive<i64>) -> Vec<String> {
        let mut wrong = Vec::new();
        for slot in 1..=*calm.end() {
            let reports: Vec<_> = self.reports.iter().filter(|report| report.0 == slot).collect();
            let is_disputed = self.disputed.iter().any(|time| time.contains(&slot));
            if reports.len() > 1 || (!is_disputed && reports.len() != usize::from(self.is_due(slot))) {
                wrong.push(format!("slot {slot} has the reports {reports:?}"));
            }
            if calm.contains(&slot)
                && self.is_due(slot)
                && !self.of(slot).any(|run| run.began <= slot + SLACK)
            {
                wrong.push(format!("slot {slot} did not begin on time, long after the last fault"));
            }
            if !self.repeats && self.of(slot).count() > 1 {
                wrong.push(format!("slot {slot} was repeated"));
            }
        }
        let untrue = self.reports.iter().filter(|(slot, outcome, at)| !self.is_true(*slot, outcome, *at));
        wrong.extend(untrue.map(|report| format!("the report {report:?} is not true")));
        if self.overlap != Overlap::Allow {
            let beside = self.attempts.windows(2).filter(|pair| pair[1].began < pair[0].ended);
            wrong.extend(beside.map(|pair| format!("two ran at once: {pair:?}")));
        }
        let is_seamless = self.repeats && self.overlap != Overlap::Allow;
        for pair in self.windows().windows(2) {
            if pair[1].0 < pair[0].1 || (is_seamless && pair[1].0 > pair[0].1) {
                wrong.push(format!("the windows {pair:?} do not meet"));
            }
        }
        wrong
    }

    fn is_due(&self, slot: i64) -> bool {
        self.intervals.iter().rfind(|(from, _)| *from < slot).is_some_and(|(_, every)| slot % every == 0)
    }

    fn of(&self, slot: i64) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(move |run| run.slot == slot)
    }

    fn is_true(&self, slot: i64, outcome: &str, at: i64) -> bool {
        let was_run = self.of(slot).next().is_some();
        let was_busy = self.attempts.iter().any(|run| run.began - SLACK <= slot && slot <= run.ended + SLACK);
        let waiting =
            self.reports.iter().filter(|other| other.1 != "missed" && (other.0..=other.2).contains(&at));
        let may_be_missed = match self.missed {
            // A new timetable takes over only sixteen slots of the old one.
            Missed::CatchUp { .. } => waiting.count() >= 16,
            // No interval here is below a minute.
            _ => at + SLACK >= slot + 60,
        };
        match outcome {
            "skipped-overlap" => !was_run && was_busy && self.overlap == Overlap::Skip,
            "skipped-paused" => !was_run && self.pauses.iter().any(|(from, to)| *from <= at && slot <= *to),
            "missed" => !was_run && may_be_missed,
            _ => was_run,
        }
    }

    /// The windows of the successful runs, in order.
    fn windows(&self) -> Vec<(i64, i64)> {
        let done = self.reports.iter().filter(|report| report.1 == "done");
        let done = done.filter_map(|report| self.of(report.0).last()).map(|run| (run.since, run.slot));
        let mut windows: Vec<_> = done.chain(self.taken.clone()).filter(|(from, to)| from != to).collect();
        windows.sort_unstable();
        windows
    }
}
