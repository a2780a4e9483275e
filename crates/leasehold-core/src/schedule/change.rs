//! The changes of a ledger. Pure: the holder of a lane's lease decides them.

use super::{Ledger, OpenRun, Overlap, PastRun, Promise, Skipped, Slot, SlotOutcome, SlotReport};
use crate::{Fence, ReplicaId};
use std::{sync::Arc, time::Duration};

/// For how many seconds nothing may run before queued slots count as missed: a failover or a deploy takes less.
const QUEUE_OUTLASTS: i64 = 300;

/// A run that may begin now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Begun {
    /// The slot.
    pub slot: Slot,
    /// This run covers the time since then.
    pub previous: Slot,
    /// The number of this attempt, from 1.
    pub attempt: u32,
}

/// The replica that changes a ledger, and when.
#[derive(Debug, Clone)]
pub struct Author {
    /// The replica.
    pub replica: ReplicaId,
    /// The fence of its lease.
    pub fence: Fence,
    /// The lane that the lease is for.
    pub lane: u8,
    /// The replica's wall clock.
    pub now: Slot,
}

impl Ledger {
    /// Claims the next due slot for the new holder of a lane's lease; the previous holder is gone. Reports the slots that are skipped,
    /// and the run that the previous holder did not finish. If called again under the same fence, it returns the same run.
    /// A fence below that of the lane's run changes nothing.
    pub fn begin(&mut self, author: &Author) -> (Option<Begun>, Vec<SlotReport>) {
        let Author { lane, fence, now, .. } = *author;
        let mut reports = Vec::new();
        if let Some(place) = self.runs.iter().position(|run| run.lane == lane) {
            let promise = self.definition.promise;
            let run = &mut self.runs[place];
            if run.fence == Some(fence) && run.retry_at.is_none() {
                return (Some(run.begun()), reports);
            }
            if run.fence > Some(fence) || run.retry_at.is_some_and(|at| at > now) {
                return (None, reports);
            }
            let crashed = run.retry_at.is_none();
            let is_open = run.attempts < promise.attempts();
            if crashed {
                let (slot, attempt) = (run.slot, run.attempts);
                reports.push(SlotReport { slot, attempt, outcome: SlotOutcome::Crashed, is_open });
            }
            if is_open && self.paused.is_none() {
                run.attempts += 1;
                run.fence = Some(fence);
                run.retry_at = None;
                let begun = run.begun();
                self.skip(now, &mut reports);
                self.become_busy(now);
                return (Some(begun), reports);
            }
            if is_open {
                // It waits until the schedule is resumed.
                run.retry_at = Some(now);
                if crashed {
                    self.remember(self.runs[place].ended(SlotOutcome::Crashed, author));
                }
                return (None, reports);
            }
            self.close(place, SlotOutcome::Crashed, author);
            if self.runs.iter().any(|run| run.lane == lane) {
                // Slots of an earlier timetable come first.
                return (None, reports);
            }
        }
        let Some(slot) = self.skip(now, &mut reports) else { return (None, reports) };
        let run =
            OpenRun { slot, previous: self.last_run, lane, fence: Some(fence), attempts: 1, retry_at: None };
        self.through = self.through.max(slot);
        self.last_run = slot;
        self.become_busy(now);
        self.runs.push(run);
        (self.runs.last().map(OpenRun::begun), reports)
    }

    /// An attempt begins. It continues the last series of runs, unless a slot fell due since that ended: nothing ran then, so that slot
    /// was missed. Only a queue outlasts such a gap, if it is short.
    fn become_busy(&mut self, now: Slot) {
        let next = |after: Slot| self.definition.timetable.next(after.max(self.through));
        let goes_on = |(from, to): &(Slot, Slot)| {
            let has_queue =
                self.definition.overlap != Overlap::Skip && next(*from).is_some_and(|slot| slot <= *to);
            next(*to).is_none_or(|slot| slot > now || (has_queue && now <= slot.plus(QUEUE_OUTLASTS)))
        };
        self.busy = Some(
            self.busy
                .filter(|busy| goes_on(busy) && !self.was_only_late(*busy))
                .map_or((now, now), |(from, to)| (from, to.max(now))),
        );
    }

    fn stay_busy(&mut self, until: Slot) {
        if let Some((_, to)) = &mut self.busy {
            *to = until.max(*to);
        }
    }

    /// The place of the run that this author has begun, and not finished.
    pub(super) fn run_of(&self, author: &Author) -> Option<usize> {
        self.runs.iter().position(|run| {
            run.lane == author.lane && run.fence == Some(author.fence) && run.retry_at.is_none()
        })
    }

    /// Records that the author's job is still running, when a slot falls due. So the slot is reported at once, and a later crash does not
    /// hide why it had to wait.
    pub fn still_running(&mut self, author: &Author) -> Vec<SlotReport> {
        let mut reports = Vec::new();
        if self.run_of(author).is_some() && self.free_lane().is_none() {
            self.stay_busy(author.now);
            self.skip(author.now, &mut reports);
        }
        reports
    }

    /// Reports the slots that are skipped while all open runs wait for a retry, so that nobody holds a lease. Any replica may call it.
    pub fn sweep(&mut self, now: Slot) -> Vec<SlotReport> {
        let mut reports = Vec::new();
        if !self.runs.is_empty() && self.runs.iter().all(|run| run.retry_at.is_some()) {
            self.skip(now, &mut reports);
        }
        reports
    }

    /// Skips due slots until it finds one to run.
    pub(super) fn skip(&mut self, now: Slot, reports: &mut Vec<SlotReport>) -> Option<Slot> {
        let due = self.due(now);
        if let Some((last, _)) = due.skipped.last() {
            self.through = *last;
        }
        reports.extend(due.skipped.into_iter().map(|(slot, why)| SlotReport::skipped(slot, why)));
        due.run
    }

    /// Records the end of a run. Reports its outcome, and the slots that fell due meanwhile and are skipped. Reports nothing if the run
    /// no longer belongs to this author: the lease was lost and the next holder took over the slot, or the end is already recorded.
    pub fn finish(&mut self, author: &Author, outcome: SlotOutcome) -> Vec<SlotReport> {
        self.finish_with(author, outcome, None)
    }

    /// Like [`finish`](Self::finish). `first_pause` is the pause after the first failure, rounded up to whole seconds. It doubles with
    /// each further one, up to five minutes; a longer one stays as it is.
    pub fn finish_with(
        &mut self,
        author: &Author,
        outcome: SlotOutcome,
        first_pause: Option<Duration>,
    ) -> Vec<SlotReport> {
        let Some(place) = self.run_of(author) else { return Vec::new() };
        let promise = self.definition.promise;
        self.stay_busy(author.now);
        let run = &mut self.runs[place];
        let (slot, attempt) = (run.slot, run.attempts);
        let next = self.definition.timetable.next(slot);
        let period = (next.unwrap_or(run.previous).unix() - slot.unix()).abs();
        let retry_at = match &outcome {
            // An interruption is not a failure, so the attempt does not count.
            SlotOutcome::Interrupted if promise != Promise::AtMostOnce => {
                run.attempts -= 1;
                Some(author.now)
            }
            SlotOutcome::Failed(_) if attempt < promise.attempts() => {
                Some(author.now.plus(pause(attempt, period, first_pause)))
            }
            _ => None,
        };
        let mut reports =
            vec![SlotReport { slot, attempt, outcome: outcome.clone(), is_open: retry_at.is_some() }];
        run.retry_at = retry_at;
        if retry_at.is_some() {
            self.remember(self.runs[place].ended(outcome.clone(), author));
        }
        match retry_at {
            // A queue waits for the retry, too.
            Some(at) if self.definition.overlap == Overlap::Queue => self.stay_busy(at),
            Some(_) => {}
            None => self.close(place, outcome, author),
        }
        self.skip(author.now, &mut reports);
        reports
    }

    pub(super) fn close(&mut self, place: usize, outcome: SlotOutcome, author: &Author) {
        let run = self.runs.remove(place);
        // With at most once, the window may have had its effect, and must not have it again.
        if outcome != SlotOutcome::Done && self.definition.promise != Promise::AtMostOnce {
            self.hand_on_window(&run);
        }
        self.failures = match outcome {
            SlotOutcome::Done => 0,
            // An interruption, for example by a deployment, does not count as a failure.
            SlotOutcome::Interrupted => self.failures,
            _ => self.failures.saturating_add(1),
        };
        if let Some(most) = self.definition.pause_after.filter(|most| self.failures >= *most) {
            let reason = format!("{most} slots failed in a row");
            self.pause(&author.replica, &reason, author.now);
        }
        self.remember(run.ended(outcome, author));
    }

    /// Adds the window of a run that was given up to that of the next one, unless that has begun.
    pub(super) fn hand_on_window(&mut self, run: &OpenRun) {
        if self.last_run == run.slot {
            self.last_run = run.previous;
        } else if let Some(next) =
            self.runs.iter_mut().find(|next| next.previous == run.slot && next.fence.is_none())
        {
            next.previous = run.previous;
        }
    }
}

impl OpenRun {
    fn ended(&self, outcome: SlotOutcome, author: &Author) -> PastRun {
        PastRun {
            slot: self.slot,
            outcome: outcome.shortened(),
            attempts: self.attempts,
            replica: author.replica.clone(),
            fence: self.fence,
            ended: author.now,
        }
    }

    pub(super) const fn begun(&self) -> Begun {
        Begun { slot: self.slot, previous: self.previous, attempt: self.attempts }
    }
}

impl SlotReport {
    pub(super) const fn skipped(slot: Slot, why: Skipped) -> Self {
        Self { slot, attempt: 0, outcome: SlotOutcome::Skipped(why), is_open: false }
    }
}

impl SlotOutcome {
    pub(super) fn shortened(self) -> Self {
        match self {
            Self::Failed(why) => Self::Failed(shortened(&why)),
            other => other,
        }
    }
}

/// The longest stored text of a failure or a pause, in bytes.
const KEPT: usize = 160;

pub(super) fn shortened(text: &str) -> Arc<str> {
    text[..text.floor_char_boundary(KEPT)].into()
}

/// The pauses before retries stop growing at this many seconds.
const LONGEST_PAUSE: i64 = 300;

/// The pause before a failed slot is retried, in seconds. By default it grows faster if slots are a long `period` apart: the retries of a
/// nightly job must outlast the restart of a database, and those of a frequent job should not hold up its next slot.
fn pause(attempt: u32, period: i64, first: Option<Duration>) -> i64 {
    let grown = |factor: i64| factor.saturating_pow(attempt.saturating_sub(1));
    match first.map(|first| first.as_secs_f64().ceil() as i64) {
        Some(first) => first.saturating_mul(grown(2)).min(LONGEST_PAUSE).max(first),
        None => grown(8).min(period / 30).max(grown(2)).min(LONGEST_PAUSE),
    }
}
