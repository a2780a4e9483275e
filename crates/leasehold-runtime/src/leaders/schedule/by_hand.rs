//! Manual runs of a schedule's job: [`Schedule::run_now`] and [`Schedule::backfill`].
//!
//! A manual run takes the schedule's lease like any other run, and is recorded in the *ledger*, the store's
//! record of the schedule. Its *window* is the span of time that the job should process. A slot is *open*
//! while it is running or waiting for a retry.

use super::{
    Occasion, Schedule, ScheduleError,
    attempt::{job_has_run, run_job},
    message::ScheduleMsg,
    settings::{FIRST_LANE, Settings},
};
use crate::{locks::lease::Lease, term::Term};
use leasehold_core::{
    StoreError, Verb,
    schedule::{Begun, Ledger, Promise, Slot, SlotOutcome, SlotReport, StoredLedger},
};
use std::{convert::Infallible, ops::RangeInclusive};

/// What a manual run covers.
#[derive(Clone, Copy)]
enum ManualRun {
    /// The time up to now that no slot has covered yet.
    Now,
    /// One past slot.
    Backfill(Begun),
}

impl Schedule {
    /// Runs the job once on this replica, as soon as it gets the schedule's lease, even if the schedule is
    /// paused. This does not replace the regular runs of slots that are due. A job that fails is not
    /// repeated; for one that is interrupted, see below. Dropping the future ends the job.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use leasehold::BoxError;
    /// use leasehold::schedule::{AtMostOnce, SlotOutcome};
    ///
    /// let cleanup = node
    ///     .schedule("cleanup", AtMostOnce)
    ///     .cron("0 2 * * *", "UTC")
    ///     .run(|_run| async { Ok::<_, BoxError>(()) })
    ///     .await?;
    /// assert_eq!(cleanup.run_now().await?, SlotOutcome::Done);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # The window of the run
    /// The run's [window](super::Run::since) is the time that no slot has covered yet. The next regular slot
    /// covers that time again.
    ///
    /// With [`ExactlyOnce`](super::ExactlyOnce), no time may be covered twice, so the rules differ:
    ///
    /// * The run is recorded like a regular slot, and is therefore repeated if it is interrupted.
    /// * The next slot's window begins where this run's window ends.
    /// * If a regular slot is due or unfinished, this run's window is empty.
    ///
    /// # Errors
    /// [`ScheduleError::Hold`] if the lease was not acquired, or was lost; [`ScheduleError::Store`]. A failed
    /// job is not an error here: the result is [`SlotOutcome::Failed`].
    pub async fn run_now(&self) -> Result<SlotOutcome, ScheduleError> {
        self.run_by_hand(ManualRun::Now).await
    }

    /// Runs every slot in `range` on this replica, oldest first, including slots that have run before.
    ///
    /// Each slot gets one attempt, whose window starts at the preceding slot. The lease is released after
    /// each slot, so other runs may take place in between. Dropping the future ends the backfill. If the
    /// schedule has no timetable, pass `slot..=slot`; any other range runs nothing.
    ///
    /// A slot with a pending retry keeps the window of that retry. If its backfill succeeds, the retry is
    /// cancelled.
    ///
    /// An [`ExactlyOnce`](super::ExactlyOnce) job changes nothing if its slot is already *marked*, that is,
    /// if the database records that the slot's effect is committed.
    ///
    /// Do not backfill a job that selects its work by [`since`](super::Run::since): a later run covers the
    /// missed time, so the backfill would process it twice. The exception is a slot that failed because
    /// another environment had marked it.
    ///
    /// # Errors
    /// * [`ScheduleError::Early`] if the range includes a future slot. Nothing is run.
    /// * [`ScheduleError::Incomplete`] if some slots have run, but the lease was not acquired for the next.
    /// * Otherwise the errors of [`run_now`](Self::run_now), for the first slot that cannot be run.
    pub async fn backfill(
        &self,
        range: RangeInclusive<Slot>,
    ) -> Result<Vec<(Slot, SlotOutcome)>, ScheduleError> {
        let timetable = self.ledger().await?.definition.timetable;
        let (from, until) = range.into_inner();
        // The timetable's ranges exclude their start, so begin one second earlier.
        let before = from.plus(-1);
        let now = self.settings.now();
        // An external timetable lists no slots, so the caller has to name exactly one.
        let external_slot = if timetable.is_external() && from == until { Some(from) } else { None };
        let last_slot = timetable.latest(before, until).or(external_slot);
        if let Some(slot) = last_slot
            && slot > now
        {
            return Err(ScheduleError::Early {
                name: self.name().clone(),
                slot,
                ahead: slot.until(now.time()),
            });
        }

        // The first window starts at the last slot before the range.
        let mut previous = timetable.latest(Slot::from_unix(i64::MIN), before).unwrap_or(before);
        let mut outcomes = Vec::new();
        for slot in timetable.between(before, until).chain(external_slot) {
            let result = self.run_by_hand(ManualRun::Backfill(Begun { slot, previous, attempt: 1 })).await;
            let last_run = if outcomes.is_empty() { None } else { Some(previous) };
            let outcome = result.map_err(|error| error.after_run_of(last_run))?;
            outcomes.push((slot, outcome));
            previous = slot;
        }
        Ok(outcomes)
    }

    /// Acquires the lease, runs the job, and passes the resulting ledger on to the actor.
    async fn run_by_hand(&self, manual_run: ManualRun) -> Result<SlotOutcome, ScheduleError> {
        let settings = self.settings.clone();
        // A store error is returned as the output of the hold, so that it does not become a `HoldError`.
        let work = move |term: Term| async move {
            Ok::<_, Infallible>(run_and_record(&settings, manual_run, &term).await)
        };
        let mut lease = Lease::with(self.node.clone(), self.name().clone(), self.options.clone());
        if let Some(wait) = self.wait {
            lease = lease.wait(wait);
        }
        let (outcome, ledger) = lease.hold(work).await?.output?;
        self.send(ScheduleMsg::Changed(ledger));
        Ok(outcome)
    }
}

/// Runs the job under the schedule's lease, reports its outcome, and records the run in the ledger.
async fn run_and_record(
    settings: &Settings,
    manual_run: ManualRun,
    term: &Term,
) -> Result<(SlotOutcome, StoredLedger), StoreError> {
    let begin = |ledger: &mut Ledger, now| (begin_run(settings, manual_run, term, ledger, now), Vec::new());
    let change = settings.with_timeout(Verb::WriteSchedule, settings.change(None, Some(term), begin));
    // If the job cannot begin, the next run must still get the note that this term has inherited.
    let (begun, stored) = change.await.inspect_err(|_| term.pass_on())?;

    let is_backfill = matches!(manual_run, ManualRun::Backfill(_));
    let occasion = if is_backfill { Occasion::Backfill } else { Occasion::ByHand };
    let job_end = run_job(settings, begun, occasion, &stored.ledger, term).await;
    let outcome = job_end.outcome.clone();
    let is_done = outcome == SlotOutcome::Done;
    // A failed backfill leaves a pending retry of its slot in place.
    let is_open = is_backfill && !is_done && stored.ledger.runs.iter().any(|run| run.slot == begun.slot);
    let report = SlotReport { slot: begun.slot, attempt: 1, outcome: outcome.clone(), is_open };
    settings.report(vec![report], Some(term));

    let author = Settings::author(FIRST_LANE, term, settings.now());
    let finish = |ledger: &mut Ledger, _| {
        job_end.record(ledger, begun.slot, |ledger| {
            ledger.finish_by_hand(&author, begun.slot, job_end.stored_outcome.clone());
        });
        ledger.keep_output(&author, begun.slot, &job_end.output);
        if is_backfill && is_done {
            // The slot has succeeded now, so cancel any pending retry of it.
            ledger.settle(&author, begun);
        }
        ((), Vec::new())
    };
    let ((), stored) = settings.change(Some(stored), Some(term), finish).await.map_err(job_has_run)?;
    Ok((outcome, stored))
}

/// Chooses the slot and the window of a manual run. Only an exactly-once run for the current time changes the
/// ledger, because no later slot may cover its window again.
fn begin_run(
    settings: &Settings,
    manual_run: ManualRun,
    term: &Term,
    ledger: &mut Ledger,
    now: Slot,
) -> Begun {
    match (manual_run, settings.definition().promise) {
        (ManualRun::Backfill(backfill), _) => {
            // An open slot keeps its window, so that a successful backfill can replace the retry.
            let open_run = ledger.runs.iter().find(|run| run.slot == backfill.slot);
            Begun { previous: open_run.map_or(backfill.previous, |run| run.previous), ..backfill }
        }
        (ManualRun::Now, Promise::ExactlyOnce { .. }) => {
            ledger.begin_by_hand(&Settings::author(FIRST_LANE, term, now))
        }
        (ManualRun::Now, _) => {
            let mut window_start = ledger.last_run.min(now);
            if ledger.definition.promise != Promise::AtMostOnce {
                // Open slots have not succeeded yet, so include their windows.
                for run in &ledger.runs {
                    window_start = window_start.min(run.previous);
                }
            }
            Begun { slot: now, previous: window_start, attempt: 1 }
        }
    }
}
