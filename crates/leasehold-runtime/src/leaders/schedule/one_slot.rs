//! [`ScheduleBuilder::run_slot`], which runs one slot on an external trigger, such as each host's cron or a
//! message.
//!
//! A *slot* is one time at which a schedule is due. Every host calls `run_slot` with the same slot. The hosts
//! take the schedule's lease in turn, and consult the *ledger*, the store's record of the runs, until the
//! slot is *decided*: it has succeeded, was skipped, or has used up its attempts.

use super::{
    Promise, Run, ScheduleBuilder, ScheduleError,
    attempt::{head_start_secs, run_claimed},
    settings::{FIRST_LANE, Settings},
};
use crate::{
    locks::lease::Lease,
    observe::telemetry,
    term::{Term, worker::BoxError},
};
use leasehold_core::schedule::{Claimed, Ledger, Skipped, Slot, SlotOutcome, Timetable};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::time::timeout;

/// How far a slot may be ahead of this host's clock, to allow for clock skew between hosts.
const MAX_AHEAD: Duration = Duration::from_secs(300);
/// The timeout of each request of [`precheck_slot`]. After it, the lease is requested anyway.
const PRECHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl<P: Promise> ScheduleBuilder<P> {
    /// Runs one slot on an external trigger, such as each host's cron. Waits until the slot has succeeded,
    /// was skipped, or has used up its attempts.
    ///
    /// The first replica that calls this method runs the job. The others wait, because they may have to retry
    /// it. The rules for jobs are the same as for [`run`](Self::run).
    ///
    /// Returns the outcome of this replica's last attempt, or `None` if this call made none because the slot
    /// or a later one has already run. The call returns early if its run is interrupted, or if the schedule
    /// is paused. A pause before the first attempt is returned as a skip.
    ///
    /// Slots run in order: each waits until the previous slot and its retries have ended. A slot that is
    /// submitted after a later one has begun is reported as missed. The schedule does not know of slots that
    /// were never passed to any replica.
    ///
    /// All settings of the builder apply, except those for the timetable and for missed and overlapping
    /// slots.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use leasehold::BoxError;
    /// use leasehold::schedule::{AtMostOnce, Run, Slot, SlotOutcome};
    /// use std::time::SystemTime;
    ///
    /// async fn send_report(run: Run) -> Result<(), BoxError> {
    ///     println!("sending the report of {}", run.slot());
    ///     Ok(())
    /// }
    ///
    /// // All hosts must name the same slot, so round the time down to the hour.
    /// let slot = Slot::from_unix(Slot::at(SystemTime::now()).unix() / 3600 * 3600);
    /// let first = node.schedule("report", AtMostOnce).run_slot(slot, send_report).await?;
    /// assert_eq!(first, Some(SlotOutcome::Done));
    ///
    /// let second = node.schedule("report", AtMostOnce).run_slot(slot, send_report).await?;
    /// assert_eq!(second, None);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ScheduleError`] if a setting or the slot is invalid, if the store failed, or if the lease was lost.
    /// The slot then remains due, unless it has already been recorded as run; see [`Promise`].
    pub async fn run_slot<F, Fut, E>(self, slot: Slot, job: F) -> Result<Option<SlotOutcome>, ScheduleError>
    where
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<P::Done, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        // A new ledger starts one second before the slot, so that the slot is still undecided in it.
        let settings = Arc::new(self.settings(Timetable::external(), slot.plus(-1), job)?);
        let name = settings.name.clone();
        if let Some(Ok(timetable)) = self.timetable.clone() {
            return Err(ScheduleError::HasTimetable { name, timetable });
        }
        let ahead = slot.until(settings.ctx.wall_clock.time());
        if ahead > MAX_AHEAD {
            return Err(ScheduleError::Early { name, slot, ahead });
        }
        let result = self.decide_slot(&settings, slot).await;
        settings.join_failure_hook().await;
        result
    }

    /// Tries the slot until it is decided, by this replica or another. Returns the outcome of this replica's
    /// last attempt, or `None` if it made none. A slot of a paused schedule counts as skipped.
    async fn decide_slot(
        self,
        settings: &Arc<Settings>,
        slot: Slot,
    ) -> Result<Option<SlotOutcome>, ScheduleError> {
        let mut outcome = None;
        let mut local_attempts = 0;
        loop {
            let is_decided = precheck_slot(settings, slot).await;
            if is_decided {
                return Ok(outcome);
            }

            let mut lease = Lease::with(self.node.clone(), settings.name.clone(), self.options.clone());
            if let Some(wait) = self.wait {
                lease = lease.wait(wait);
            }
            let work = {
                let settings = settings.clone();
                move |term| async move { Ok::<_, Infallible>(claim_and_run(&settings, slot, &term).await) }
            };
            let step = match lease.hold(work).await {
                Ok(finished) => finished.output,
                Err(error) => Err(ScheduleError::from(error)),
            };

            let last_run = if outcome.is_some() { Some(slot) } else { None };
            match step.map_err(|error| error.after_run_of(last_run))? {
                SlotStep::Ran(SlotOutcome::Interrupted) => return Ok(Some(SlotOutcome::Interrupted)),
                // The next iteration learns from the ledger whether the slot needs a retry.
                SlotStep::Ran(run_outcome) => {
                    outcome = Some(run_outcome);
                    local_attempts += 1;
                }
                SlotStep::RetryAt(at) => {
                    // If the job has failed here, let the other replicas retry first.
                    let retry_at = at.plus(head_start_secs(local_attempts));
                    tokio::time::sleep(retry_at.until(settings.ctx.wall_clock.time())).await;
                }
                SlotStep::Decided => return Ok(outcome),
                SlotStep::Paused => return Ok(outcome.or(Some(SlotOutcome::Skipped(Skipped::Paused)))),
            }
        }
    }
}

/// Checks without the lease whether the slot is decided, because most replicas arrive after it has run.
/// Returns `false` if the store fails or is slow, so that the caller checks again under the lease. Also
/// records the slot as missed if a later one has overtaken it.
async fn precheck_slot(settings: &Settings, slot: Slot) -> bool {
    let Ok(Ok(Some(stored))) = timeout(PRECHECK_TIMEOUT, settings.read()).await else { return false };
    let mut ledger = Ledger::clone(&stored.ledger);
    let now = settings.now();
    if !(ledger.definition.timetable.is_external() && ledger.is_settled(slot)) {
        return false;
    }
    if ledger.is_ahead(now) {
        telemetry::ledger_ahead(&settings.name, ledger.through);
    }

    // A slot that never ran because a later one was claimed first must be recorded as missed. Try that on the
    // local copy, and write to the store only if there is something to record.
    let replica = &settings.ctx.replica;
    if ledger.overtaken(slot, replica, now).is_none() {
        return true;
    }
    let record_missed = |ledger: &mut Ledger, now| ((), Vec::from_iter(ledger.overtaken(slot, replica, now)));
    matches!(timeout(PRECHECK_TIMEOUT, settings.change(Some(stored), None, record_missed)).await, Ok(Ok(_)))
}

/// What [`claim_and_run`] did with the slot, or why it could not run it.
enum SlotStep {
    /// This replica has run the job once.
    Ran(SlotOutcome),
    /// The slot cannot be claimed before this time.
    RetryAt(Slot),
    /// Nothing is left to do for the slot.
    Decided,
    /// The schedule is paused.
    Paused,
}

/// Claims `slot` in the ledger under the lease of `term`, and runs the job if the claim succeeds.
async fn claim_and_run(settings: &Settings, slot: Slot, term: &Term) -> Result<SlotStep, ScheduleError> {
    let claim = |ledger: &mut Ledger, now| {
        // A schedule with a timetable of its own takes no slots from callers. Return that timetable for the
        // error message.
        if !ledger.definition.timetable.is_external() {
            return (Err(ledger.definition.timetable.clone()), Vec::new());
        }
        ledger.definition = settings.definition().clone();
        let mut reports = super::lost::skip_slots(settings, ledger, now, Some(slot));
        let (decision, claim_reports) = ledger.claim(slot, &Settings::author(FIRST_LANE, term, now));
        reports.extend(claim_reports);
        reports.extend(ledger.overtaken(slot, term.replica(), now));
        (Ok(decision), reports)
    };
    let (claim_result, ledger) =
        settings.change(None, Some(term), claim).await.inspect_err(|_| term.pass_on())?;
    // If no job runs, mark the term as unused, so that the next term gets the state that the previous holder
    // of the lease left for this one.
    if !matches!(claim_result, Ok(Claimed::Begun(_))) {
        term.pass_on();
    }
    let decision = claim_result
        .map_err(|timetable| ScheduleError::HasTimetable { name: settings.name.clone(), timetable })?;
    Ok(match decision {
        Claimed::Begun(begun) => {
            let (outcome, _ledger) =
                run_claimed(settings, FIRST_LANE, Duration::ZERO, begun, ledger, term).await?;
            SlotStep::Ran(outcome)
        }
        Claimed::RetryAt(at) => SlotStep::RetryAt(at),
        Claimed::Decided => SlotStep::Decided,
        Claimed::Paused => SlotStep::Paused,
    })
}
