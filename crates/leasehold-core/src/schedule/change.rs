//! State transitions of a ledger: beginning and finishing runs, pausing, and applying new definitions.
//!
//! A *slot* is one time at which a schedule is due, and the *ledger* is the stored record of which slots have
//! run. A run is *open* from when its slot is claimed until it succeeds or is given up. It covers a *window*,
//! the time since the previous run's slot. It belongs to a *lane*, and only the holder of that lane's lease
//! may execute it.
//!
//! A *series* is a sequence of runs without a break, whose latest is recorded in [`Ledger::busy`]. A slot
//! that falls due during a series overlaps it, and does not count as missed.
//!
//! A slot is *decided* once it has been claimed or skipped, as all slots up to [`Ledger::through`] have. Its
//! run may still be open. [`Claimed::Decided`] means more: the slot has no open run either.
//!
//! The fields of an [`OpenRun`] encode its state:
//!
//! | state | `retry_at` | `fence` | `attempts` |
//! |---|---|---|---|
//! | waiting for its first attempt | `Some` | `None` | 0 |
//! | in progress, or crashed unnoticed | `None` | this attempt's token | includes this attempt |
//! | waiting for a retry | `Some` | the last attempt's token | those made, except interrupted ones |
//!
//! Comparisons of `fence` rely on `None < Some(_)`: a run that has never begun ranks below every fencing
//! token, so any holder of its lane may take it.
//!
//! Call [`Ledger::begin`] when the ledger should choose the slot from its timetable. Call [`Ledger::claim`]
//! when the caller names the slot, as when an external scheduler has triggered it.
//!
//! These functions only change the ledger in memory. The caller stores it by compare-and-swap.

use super::{
    Definition, LANES, Ledger, OpenRun, Overlap, PastRun, Paused, Promise, Skipped, Slot, SlotOutcome,
    SlotReport, ledger::MAX_PAST,
};
use crate::{Fence, Predecessor, ReplicaId};
use std::{sync::Arc, time::Duration};

/// How long the schedule may sit idle before queued slots count as missed. Allows for a failover or a deploy.
const MAX_QUEUE_GAP_SECS: i64 = 300;

/// How long a new slot waits for an older slot's retry to begin, counted from when the retry is due.
const RETRY_WAIT_SECS: i64 = 10;

/// A run that may begin now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Begun {
    /// The slot.
    pub slot: Slot,
    /// The start of the window that this run covers.
    pub previous: Slot,
    /// The number of this attempt, from 1.
    pub attempt: u32,
}

/// The replica that changes a ledger, and when.
#[derive(Debug, Clone)]
pub struct Author {
    /// The replica.
    pub replica: ReplicaId,
    /// The fencing token of the replica's lease.
    pub fence: Fence,
    /// The lane that the lease is for.
    pub lane: u8,
    /// The replica's wall clock.
    pub now: Slot,
}

/// What the caller should do about a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claimed {
    /// Run the slot.
    Begun(Begun),
    /// Ask again at this time: the slot, or an earlier one, has failed and will be retried.
    RetryAt(Slot),
    /// Do nothing: the slot has run, was given up, or a later one was claimed.
    Decided,
    /// Do nothing: the schedule is paused.
    Paused,
}

/// What a lane's new holder may do after the lane's open run was examined.
enum LaneStatus {
    /// Run this attempt.
    Run(Begun),
    /// Do nothing for now.
    Blocked,
    /// The lane has no open run, so a new slot may be claimed.
    Free,
}

impl Ledger {
    /// Starts the next run in the author's lane: a retry of the lane's open run, or else the next due slot.
    /// The author must hold the lane's lease, because the previous holder is assumed to be gone.
    ///
    /// Returns the run to execute, if any. The reports list the skipped slots, and any run that the previous
    /// holder left unfinished.
    ///
    /// Calling this again with the same fencing token returns the same run. If the lane's open run has a
    /// higher token than the author, nothing changes.
    pub fn begin(&mut self, author: &Author) -> (Option<Begun>, Vec<SlotReport>) {
        let Author { lane, fence, now, .. } = *author;
        let mut reports = Vec::new();

        // An open run of this lane takes precedence over new slots.
        match self.resume_open_run(author, &mut reports) {
            LaneStatus::Run(begun) => return (Some(begun), reports),
            LaneStatus::Blocked => return (None, reports),
            LaneStatus::Free => {}
        }

        // The lane is free, so claim the next due slot.
        let Some(slot) = self.skip_due_slots(now, &mut reports) else { return (None, reports) };
        let run =
            OpenRun { slot, previous: self.last_run, lane, fence: Some(fence), attempts: 1, retry_at: None };
        self.through = self.through.max(slot);
        self.last_run = slot;
        self.record_attempt_start(now);
        self.runs.push(run);
        (self.runs.last().map(OpenRun::to_begun), reports)
    }

    /// Begins the next attempt of the first open run in the author's lane, or closes that run if it has no
    /// attempts left. An attempt that the previous holder left unfinished is recorded as crashed. That crash
    /// and any skipped slots are added to `reports`.
    fn resume_open_run(&mut self, author: &Author, reports: &mut Vec<SlotReport>) -> LaneStatus {
        let Author { lane, fence, now, .. } = *author;
        let Some(index) = self.runs.iter().position(|run| run.lane == lane) else { return LaneStatus::Free };
        let run = &self.runs[index];
        // The author has already begun this attempt.
        if run.fence == Some(fence) && run.retry_at.is_none() {
            return LaneStatus::Run(run.to_begun());
        }
        // A later holder has the run, or its retry is not due yet.
        if run.fence > Some(fence) || run.retry_at.is_some_and(|at| at > now) {
            return LaneStatus::Blocked;
        }

        if run.attempts >= self.definition.promise.attempts() {
            reports.push(self.give_up_run(index, "a new definition allows no further attempt", author));
            // A change of timetable may have queued more runs in this lane. They come before new slots.
            let has_more = self.runs.iter().any(|other| other.lane == lane);
            return if has_more { LaneStatus::Blocked } else { LaneStatus::Free };
        }

        // A run without a retry time was still in progress when its holder lost the lease.
        if run.retry_at.is_none() {
            reports.push(SlotReport {
                slot: run.slot,
                attempt: run.attempts,
                outcome: SlotOutcome::Crashed,
                is_open: true,
            });
            let crashed_attempt = run.to_past(SlotOutcome::Crashed, author);
            self.remember(crashed_attempt);
        }

        let run = &mut self.runs[index];
        if self.paused.is_some() {
            // The run waits until the schedule is resumed.
            run.retry_at = Some(now);
            return LaneStatus::Blocked;
        }
        run.attempts += 1;
        run.fence = Some(fence);
        run.retry_at = None;
        let begun = run.to_begun();
        self.skip_due_slots(now, reports);
        self.record_attempt_start(now);
        LaneStatus::Run(begun)
    }

    /// Closes an open run without a further attempt. It counts as crashed if it was in progress, and as
    /// failed for `reason` if it was waiting for a retry.
    fn give_up_run(&mut self, index: usize, reason: &str, author: &Author) -> SlotReport {
        let OpenRun { slot, attempts, retry_at, .. } = self.runs[index];
        let outcome = match retry_at {
            Some(_) => SlotOutcome::Failed(reason.into()),
            None => SlotOutcome::Crashed,
        };
        self.close_run(index, outcome.clone(), author);
        SlotReport { slot, attempt: attempts, outcome, is_open: false }
    }

    /// Records in `busy` that an attempt begins. The attempt extends the latest series of runs, but starts a
    /// new one if:
    ///
    /// - there is no series yet;
    /// - the series [was only late](Self::was_only_late): begun on time, it would have overlapped no slot; or
    /// - an undecided slot fell due after the series ended, and so was missed. A series with queued slots
    ///   survives for [`MAX_QUEUE_GAP_SECS`] after that slot.
    fn record_attempt_start(&mut self, now: Slot) {
        self.busy = match self.busy {
            Some((from, to)) if self.series_continues(from, to, now) && !self.was_only_late((from, to)) => {
                Some((from, to.max(now)))
            }
            _ => Some((now, now)),
        };
    }

    /// Returns whether an attempt at `now` continues the series of runs that lasted from `from` to `to`.
    fn series_continues(&self, from: Slot, to: Slot, now: Slot) -> bool {
        let next_undecided = |after: Slot| self.definition.timetable.next(after.max(self.through));
        let has_queue =
            self.definition.overlap != Overlap::Skip && next_undecided(from).is_some_and(|slot| slot <= to);
        let Some(next_slot) = next_undecided(to) else { return true };
        next_slot > now || (has_queue && now <= next_slot.plus(MAX_QUEUE_GAP_SECS))
    }

    /// Extends the latest series of runs to at least `until`.
    fn extend_series(&mut self, until: Slot) {
        if let Some((_, to)) = &mut self.busy {
            *to = until.max(*to);
        }
    }

    /// Returns the index of the run that this author has begun, and not finished.
    fn active_run_index(&self, author: &Author) -> Option<usize> {
        self.runs.iter().position(|run| {
            run.lane == author.lane && run.fence == Some(author.fence) && run.retry_at.is_none()
        })
    }

    /// Records that the author's job is still running, and returns the slots that are skipped as a result.
    ///
    /// Call this when a slot falls due during a run. A skipped slot is then reported immediately, and the
    /// ledger still shows the overlap if the job later crashes. This does nothing while a lane is free.
    pub fn still_running(&mut self, author: &Author) -> Vec<SlotReport> {
        let mut reports = Vec::new();
        if self.active_run_index(author).is_some() && self.free_lane().is_none() {
            self.extend_series(author.now);
            self.skip_due_slots(author.now, &mut reports);
        }
        reports
    }

    /// Marks the due slots that will not run as skipped, and returns their reports.
    ///
    /// This has an effect only if there are open runs, and all of them are waiting for a retry. No replica
    /// holds a lease at that time, so any replica may call this.
    pub fn sweep(&mut self, now: Slot) -> Vec<SlotReport> {
        let mut reports = Vec::new();
        if !self.runs.is_empty() && self.runs.iter().all(|run| run.retry_at.is_some()) {
            self.skip_due_slots(now, &mut reports);
        }
        reports
    }

    /// Returns the slot to run next, without claiming it, or `None` if no due slot should run. The due slots
    /// that are passed over are marked as skipped, and added to `reports`.
    fn skip_due_slots(&mut self, now: Slot, reports: &mut Vec<SlotReport>) -> Option<Slot> {
        let due = self.due(now);
        if let Some((last, _)) = due.skipped.last() {
            self.through = *last;
        }
        reports.extend(due.skipped.into_iter().map(|(slot, why)| SlotReport::skipped(slot, why)));
        due.run
    }

    /// Records the end of a run. Reports its outcome, and the slots that fell due meanwhile and are skipped.
    /// Reports nothing if the run no longer belongs to this author: the lease was lost and the next holder
    /// took over the slot, or the end is already recorded.
    ///
    /// A failed or interrupted run stays open for a retry if the [`Promise`] allows one. Giving up a run may
    /// [pause the schedule](Definition::pause_after).
    pub fn finish(&mut self, author: &Author, outcome: SlotOutcome) -> Vec<SlotReport> {
        self.finish_with(author, outcome, None)
    }

    /// Like [`finish`](Self::finish), but with a custom retry delay.
    ///
    /// `first_pause` is the delay after the first failure, rounded up to whole seconds. It doubles with each
    /// further failure, up to five minutes: 100 s is followed by 200 s and then 300 s. A `first_pause` above
    /// five minutes is used for every retry. `None` selects the default backoff.
    pub fn finish_with(
        &mut self,
        author: &Author,
        outcome: SlotOutcome,
        first_pause: Option<Duration>,
    ) -> Vec<SlotReport> {
        let Some(index) = self.active_run_index(author) else { return Vec::new() };
        let promise = self.definition.promise;
        self.extend_series(author.now);

        let run = &mut self.runs[index];
        let slot = run.slot;
        let attempt = run.attempts;
        let next = self.definition.timetable.next(slot);
        // If there is no next slot, the length of the run's window stands in for the period.
        let period = (next.unwrap_or(run.previous).unix() - slot.unix()).abs();
        let retry_at = match &outcome {
            // An interruption is not a failure, so the attempt does not count.
            SlotOutcome::Interrupted if promise != Promise::AtMostOnce => {
                run.attempts -= 1;
                Some(author.now)
            }
            SlotOutcome::Failed(_) if attempt < promise.attempts() => {
                Some(author.now.plus(retry_delay_secs(attempt, period, first_pause)))
            }
            _ => None,
        };

        let mut reports =
            vec![SlotReport { slot, attempt, outcome: outcome.clone(), is_open: retry_at.is_some() }];
        run.retry_at = retry_at;
        if let Some(at) = retry_at {
            self.remember(self.runs[index].to_past(outcome, author));
            // Queued slots also wait during the delay before the retry, so they must not count as missed.
            if self.definition.overlap == Overlap::Queue {
                self.extend_series(at);
            }
        } else {
            self.close_run(index, outcome, author);
        }

        self.skip_due_slots(author.now, &mut reports);
        self.rearm_overdue(author.now);
        reports
    }

    /// Attaches output to the failure of `slot` that `author` has just recorded. Only its tail is kept.
    #[doc(hidden)]
    pub fn keep_output(&mut self, author: &Author, slot: Slot, output: &str) {
        let is_just_recorded =
            |run: &&PastRun| run.slot == slot && run.replica == author.replica && run.ended == author.now;
        if let Some(run) = self.past.iter().find(is_just_recorded)
            && run.has_failed()
        {
            self.details.add_output(run, output);
        }
    }

    /// Records in the history which replica each crash in `reports` occurred on. A ledger does not know who
    /// runs a slot, but the lease knows its previous holder.
    #[doc(hidden)]
    pub fn attribute_crashes(&mut self, reports: &[SlotReport], predecessor: &Predecessor) {
        for report in reports.iter().filter(|report| report.outcome == SlotOutcome::Crashed) {
            let mut runs = self.past.iter_mut().chain(self.details.earlier_mut());
            if let Some(run) = runs.find(|run| run.slot == report.slot && run.outcome == SlotOutcome::Crashed)
            {
                let holder = predecessor.ended().filter(|ended| Some(ended.fence) == run.fence);
                let unknown = || ReplicaId::new("unknown").expect("it is a valid id");
                run.replica = holder.map_or_else(unknown, |ended| ended.replica.clone());
            }
        }
    }

    /// Adds the last missed slot in `reports` to the history, unless a later run makes up for it. If the
    /// newest entry of the history is a missed slot too, it is replaced, so that a long series of misses does
    /// not push out the actual runs.
    #[doc(hidden)]
    pub fn remember_missed(&mut self, reports: &[SlotReport], by: &ReplicaId, now: Slot) {
        let missed = reports.iter().filter(|report| report.outcome == SlotOutcome::MISSED);
        let Some(slot) = missed.map(|report| report.slot).max() else { return };

        let makes_up_for_slot =
            |run: &PastRun| run.slot >= slot && (!run.is_manual() || run.outcome == SlotOutcome::Done);
        let has_later_run = self.runs.iter().any(|run| run.slot > slot) || self.due(now).run.is_some();
        if has_later_run || self.past.iter().any(makes_up_for_slot) {
            return;
        }

        if self.past.front().is_some_and(|run| run.outcome == SlotOutcome::MISSED) {
            self.past.pop_front();
        }
        self.remember(PastRun::skipped(slot, Skipped::Missed, by, now));
    }

    /// Returns the [overdue](Self::overdue) slot, and marks it as reported. Later calls return `None` until
    /// the schedule has caught up, so that only one replica raises the alarm.
    #[doc(hidden)]
    pub fn report_overdue(&mut self, by: &ReplicaId, now: Slot) -> Option<Slot> {
        self.rearm_overdue(now);
        let slot = self.overdue(now)?;
        if self.details.overdue().is_some() {
            return None;
        }
        self.details.set_overdue(Some((slot, by)));
        Some(slot)
    }

    /// Clears the overdue report once the schedule has caught up. The reported slot must be decided too,
    /// because a replica whose clock is behind does not find it overdue yet.
    fn rearm_overdue(&mut self, now: Slot) {
        let Some(reported_slot) = self.details.overdue() else { return };
        let is_decided = self.oldest_undecided().is_none_or(|oldest| oldest > reported_slot);
        if is_decided && self.overdue(now).is_none() {
            self.details.set_overdue(None);
        }
    }

    /// Records that a replica has dropped the schedule on purpose. Until a replica serves it again, it is not
    /// overdue.
    pub fn retire(&mut self, by: &ReplicaId, now: Slot) {
        self.details.set_retired(Some((now.max(self.through), by)));
    }

    /// Ends the schedule's retirement. This undoes [`retire`](Self::retire).
    ///
    /// - With `Some(until)`, slots between the retirement and `until` are treated as if they were never due.
    ///   Slots that were still pending at the retirement are reported as missed.
    /// - With `None`, no slot is affected. Pass this if the replica never stopped serving the schedule.
    pub fn reinstate(&mut self, until: Option<Slot>) -> Vec<SlotReport> {
        let retired_at = self.retired_at();
        self.details.set_retired(None);
        let (Some(retired_at), Some(until)) = (retired_at, until) else { return Vec::new() };
        let missed = self.undecided_slots(retired_at.min(until));
        self.through = self.through.max(until);
        missed.into_iter().map(|slot| SlotReport::skipped(slot, Skipped::Missed)).collect()
    }

    /// Moves an open run into the history, and pauses the schedule after too many failures.
    fn close_run(&mut self, index: usize, outcome: SlotOutcome, author: &Author) {
        let run = self.runs.remove(index);
        // The next run covers the window of a failed one, except with `AtMostOnce`: the failed run may have
        // had its effect, which must not be repeated.
        if outcome != SlotOutcome::Done && self.definition.promise != Promise::AtMostOnce {
            self.carry_window_forward(&run);
        }

        self.failures = match outcome {
            SlotOutcome::Done => 0,
            // An interruption, for example by a deployment, does not count as a failure.
            SlotOutcome::Interrupted => self.failures,
            _ => self.failures.saturating_add(1),
        };
        if let Some(max_failures) = self.definition.pause_after
            && self.failures >= max_failures
        {
            let reason = format!("{max_failures} slots failed in a row");
            self.pause(&author.replica, &reason, author.now);
        }
        self.remember(run.to_past(outcome, author));
    }

    /// Adds the window of a run that was given up to that of the next one, unless that has begun.
    fn carry_window_forward(&mut self, run: &OpenRun) {
        if self.last_run == run.slot {
            self.last_run = run.previous;
        } else if let Some(next) =
            self.runs.iter_mut().find(|next| next.previous == run.slot && next.fence.is_none())
        {
            next.previous = run.previous;
        }
    }

    /// Returns whether a claim of this slot can no longer start a run: the slot has been claimed or skipped,
    /// and has no open run with attempts left. Its last attempt may still be running.
    #[must_use]
    pub fn is_settled(&self, slot: Slot) -> bool {
        let attempts = self.definition.promise.attempts();
        slot <= self.through && self.runs.iter().all(|run| run.slot != slot || run.attempts >= attempts)
    }

    /// Records `slot` as missed if it never ran because a later slot was claimed first, and returns its
    /// report.
    ///
    /// Returns `None`, and changes nothing, if:
    ///
    /// - no later slot was claimed;
    /// - the slot is open or already in the history, so that each slot is reported only once;
    /// - the schedule is paused;
    /// - the slot is too old for the history to show whether it ran.
    pub fn overtaken(&mut self, slot: Slot, by: &ReplicaId, now: Slot) -> Option<SlotReport> {
        let is_known =
            self.runs.iter().any(|run| run.slot == slot) || self.past.iter().any(|run| run.slot == slot);
        let later_count = self.past.iter().filter(|run| run.slot > slot).count();
        // Look back only half as far as the history can reach, because long texts leave room for fewer runs.
        if slot >= self.through || is_known || self.paused.is_some() || later_count > MAX_PAST / 2 {
            return None;
        }

        self.remember(PastRun::skipped(slot, Skipped::Missed, by, now));
        // Move the new entry behind those of later slots, to keep the history in order.
        self.past.make_contiguous()[..=later_count].rotate_left(1);
        Some(SlotReport::skipped(slot, Skipped::Missed))
    }

    /// Claims `slot`, and returns what the caller should do about it. The author must hold the schedule's
    /// lease, which ensures that no other run is in progress.
    ///
    /// Claiming a new slot gives up the older runs that are still open. But unless the schedule is paused, a
    /// pending retry goes first, until it is ten seconds overdue. While the schedule is paused, a new slot is
    /// recorded as skipped.
    pub fn claim(&mut self, slot: Slot, author: &Author) -> (Claimed, Vec<SlotReport>) {
        let mut reports = Vec::new();
        let soon = author.now.plus(1);
        let is_author_stale =
            self.runs.iter().any(|run| run.lane == author.lane && run.fence > Some(author.fence));
        if is_author_stale {
            return (Claimed::RetryAt(soon), reports);
        }

        if slot > self.through {
            // The slot is new. A pending retry of an older slot goes first.
            if self.paused.is_none()
                && let Some(at) = self.runs.first().and_then(|run| run.retry_at)
                && author.now < at.plus(RETRY_WAIT_SECS)
            {
                return (Claimed::RetryAt(at.max(soon)), reports);
            }

            // Give up the older runs that are still open.
            while !self.runs.is_empty() {
                reports.push(self.give_up_run(0, "no replica tried it again", author));
            }

            self.through = slot;
            if self.paused.is_some() {
                reports.push(SlotReport::skipped(slot, Skipped::Paused));
                return (Claimed::Paused, reports);
            }
            // Open the run as due now, so that `begin` below starts its first attempt.
            let previous = self.last_run;
            let retry_at = Some(author.now);
            self.last_run = slot;
            self.runs.push(OpenRun { slot, previous, lane: author.lane, fence: None, attempts: 0, retry_at });
        } else if self.runs.iter().all(|run| run.slot != slot) {
            return (Claimed::Decided, reports);
        }

        if self.paused.is_some() {
            return (Claimed::Paused, reports);
        }
        let (begun, begin_reports) = self.begin(author);
        reports.extend(begin_reports);
        let retry_at = self.runs.first().and_then(|run| run.retry_at);
        let claimed = match (begun, retry_at) {
            (Some(begun), _) => Claimed::Begun(begun),
            (None, Some(at)) => Claimed::RetryAt(at),
            (None, None) => Claimed::Decided,
        };
        (claimed, reports)
    }

    /// Pauses the schedule: no slot starts until the schedule is [resumed](Self::unpause). A run in progress
    /// continues. If it was paused already, the first reason stays.
    pub fn pause(&mut self, by: &ReplicaId, reason: &str, now: Slot) {
        let paused = || Paused { by: by.clone(), reason: truncate_reason(reason), since: now };
        self.paused.get_or_insert_with(paused);
    }

    /// Resumes a paused schedule and resets its failure count. If a slot fell due during the pause, all
    /// undecided slots are skipped, and reported.
    pub fn unpause(&mut self, now: Slot) -> Vec<SlotReport> {
        let mut reports = Vec::new();
        if self.paused.is_some() {
            self.skip_due_slots(now, &mut reports);
            self.paused = None;
            self.failures = 0;
        }
        reports
    }

    /// Like [`unpause`](Self::unpause), without the reports.
    pub fn resume(&mut self, now: Slot) {
        self.unpause(now);
    }

    /// Calls [`redefine`](Self::redefine) and discards its reports, unless the ledger's definition has a
    /// higher revision. In that case it returns `false`, and the replica must follow the ledger's definition.
    pub fn define(&mut self, definition: &Definition, now: Slot) -> bool {
        let applies = definition.revision >= self.definition.revision;
        if applies {
            self.redefine(definition, now);
        }
        applies
    }

    /// Replaces the definition, even if the new one has a lower revision. If the timetable changes:
    ///
    /// - Past slots of the new timetable are treated as if they were never due.
    /// - The new definition's policies decide which due slots of the old timetable should still run. The
    ///   latest of these become open runs, until [`LANES`] runs are open.
    /// - The remaining due slots are reported as skipped.
    pub fn redefine(&mut self, definition: &Definition, now: Slot) -> Vec<SlotReport> {
        let mut reports = Vec::new();
        // Keep the old timetable until its due slots are decided.
        self.definition = Definition { timetable: self.definition.timetable.clone(), ..definition.clone() };
        if self.definition.timetable == definition.timetable {
            return reports;
        }

        let verdicts = self.verdicts(now);
        let runnable_count = verdicts.iter().filter(|(_, why)| why.is_none()).count();
        let mut surplus = (self.runs.len() + runnable_count).saturating_sub(LANES.into());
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

    /// Gives up the open runs of the author's lane that `is_foreign` selects, because their job is no longer
    /// the author's. Those that have not been tried are reported as missed. A run under the author's fencing
    /// token or a later one stays.
    #[doc(hidden)]
    pub fn give_up_runs(&mut self, author: &Author, is_foreign: impl Fn(Slot) -> bool) -> Vec<SlotReport> {
        let is_abandoned = |run: &OpenRun| run.lane == author.lane && run.fence < Some(author.fence);
        let mut reports = Vec::new();
        while let Some(index) = self.runs.iter().position(|run| is_abandoned(run) && is_foreign(run.slot)) {
            if self.runs[index].attempts == 0 {
                let run = self.runs.remove(index);
                self.carry_window_forward(&run);
                reports.push(SlotReport::skipped(run.slot, Skipped::Missed));
            } else {
                let reason = "the job and its timetable have changed, so it is not tried again";
                reports.push(self.give_up_run(index, reason, author));
            }
        }
        reports
    }

    /// Starts a manual run, whose window reaches from the last run until now. No later slot covers that time
    /// again.
    ///
    /// If a slot is open or due, that slot keeps its window, and the manual run gets an empty one.
    pub fn begin_by_hand(&mut self, author: &Author) -> Begun {
        let Author { lane, fence, now, .. } = *author;
        if let Some(index) = self.active_run_index(author) {
            return self.runs[index].to_begun();
        }

        let timetable = &self.definition.timetable;
        let is_window_unclaimed =
            self.runs.is_empty() && self.last_run < now && timetable.latest(self.through, now).is_none();
        if is_window_unclaimed {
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

        // If `now` is a slot that has yet to run, the job would mark that slot as done. Use the second before
        // the oldest undecided slot instead.
        let is_pending =
            timetable.latest(self.through, now) == Some(now) || self.runs.iter().any(|run| run.slot == now);
        let slot = match self.oldest_undecided() {
            Some(oldest) if is_pending => oldest.plus(-1),
            _ => now,
        };
        Begun { slot, previous: slot, attempt: 1 }
    }

    /// Records the end of a manual run. A failed manual run is not retried, and does not count towards
    /// [`Definition::pause_after`]. This method is idempotent.
    pub fn finish_by_hand(&mut self, author: &Author, slot: Slot, outcome: SlotOutcome) {
        if let Some(index) = self.active_run_index(author) {
            let run = self.runs.remove(index);
            if outcome != SlotOutcome::Done {
                self.carry_window_forward(&run);
            }
        }

        let outcome = outcome.truncate();
        let replica = author.replica.clone();
        let run = PastRun { slot, outcome, attempts: 1, replica, fence: None, ended: author.now };
        if !self.past.contains(&run) {
            self.remember(run);
        }
    }

    /// Closes an open slot whose window the backfill run `done` has covered, so that it is not retried, and
    /// resets the failure count. An attempt in progress in another lane is left alone.
    pub fn settle(&mut self, author: &Author, done: Begun) {
        let is_idle = |run: &OpenRun| {
            run.retry_at.is_some() || (run.lane == author.lane && run.fence < Some(author.fence))
        };
        let is_covered = |run: &OpenRun| run.slot == done.slot && done.previous <= run.previous;
        if let Some(index) = self.runs.iter().position(|run| is_covered(run) && is_idle(run)) {
            self.runs.remove(index);
            self.failures = 0;
        }
    }
}

impl OpenRun {
    /// Returns the history entry for the end of this run's latest attempt.
    fn to_past(&self, outcome: SlotOutcome, author: &Author) -> PastRun {
        PastRun {
            slot: self.slot,
            outcome: outcome.truncate(),
            attempts: self.attempts,
            replica: author.replica.clone(),
            fence: self.fence,
            ended: author.now,
        }
    }

    const fn to_begun(&self) -> Begun {
        Begun { slot: self.slot, previous: self.previous, attempt: self.attempts }
    }
}

impl SlotReport {
    pub(super) const fn skipped(slot: Slot, why: Skipped) -> Self {
        Self { slot, attempt: 0, outcome: SlotOutcome::Skipped(why), is_open: false }
    }
}

impl SlotOutcome {
    fn truncate(self) -> Self {
        match self {
            Self::Failed(why) => Self::Failed(truncate_reason(&why)),
            other => other,
        }
    }
}

/// The longest stored text of a failure or a pause, in bytes.
const MAX_REASON_BYTES: usize = 160;

fn truncate_reason(text: &str) -> Arc<str> {
    text[..text.floor_char_boundary(MAX_REASON_BYTES)].into()
}

/// The delays before retries stop growing at this many seconds.
const MAX_RETRY_DELAY_SECS: i64 = 300;
/// The growth factor of a configured first delay, and of the default delays of a frequent job.
const SLOW_RETRY_GROWTH: i64 = 2;
/// The growth factor of the default delays of an infrequent job.
const FAST_RETRY_GROWTH: i64 = 8;
/// The fast growth stops at the schedule's period divided by this.
const FAST_RETRY_PERIOD_DIVISOR: i64 = 30;

/// Returns the delay before a failed slot is retried, in seconds. By default it grows faster if slots are a
/// long `period` apart: the retries of a nightly job must outlast the restart of a database, and those of a
/// frequent job should not hold up its next slot.
///
/// For example, the default delays are 1, 8, 64 and 300 s for a daily job, and 1, 2, 4 and 8 s for a job that
/// runs every minute.
fn retry_delay_secs(attempt: u32, period: i64, first_pause: Option<Duration>) -> i64 {
    let growth = |factor: i64| factor.saturating_pow(attempt.saturating_sub(1));
    if let Some(first_pause) = first_pause {
        let first_secs = first_pause.as_secs_f64().ceil() as i64;
        return first_secs
            .saturating_mul(growth(SLOW_RETRY_GROWTH))
            .min(MAX_RETRY_DELAY_SECS)
            .max(first_secs);
    }
    let fast_delay = growth(FAST_RETRY_GROWTH).min(period / FAST_RETRY_PERIOD_DIVISOR);
    fast_delay.max(growth(SLOW_RETRY_GROWTH)).min(MAX_RETRY_DELAY_SECS)
}
