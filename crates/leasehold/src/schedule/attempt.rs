//! One attempt under the lease of a lane: claims the next due slot, runs it, and records the outcome.

use super::{Occasion, Run, job::Job};
use crate::{context::Context, observe::event::Happening, term::Term};
use leasehold_core::{
    LeaseName, StoreError,
    schedule::{Author, Begun, LATE, Ledger, Slot, SlotId, SlotOutcome, SlotReport, StoredLedger, change},
};
use std::sync::Arc;

/// The settings that all runs of a schedule share on this replica.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) ctx: Context,
    /// The name of the schedule, which is also the name of its lease.
    pub(super) name: LeaseName,
    pub(super) job: Job,
    /// The initial ledger, if the store has none.
    pub(super) first: Ledger,
}

impl Settings {
    pub(super) fn now(&self) -> Slot {
        Slot::at(self.ctx.wall_clock.time())
    }

    /// Changes the ledger. Retries for as long as the caller waits.
    pub(super) async fn change<A>(
        &self,
        known: Option<StoredLedger>,
        decide: impl FnMut(&mut Ledger) -> A + Send,
    ) -> Result<(A, StoredLedger), StoreError> {
        // If the store has lost the ledger, it is created again from memory.
        let lost = known.as_ref().map(|known| known.ledger.clone());
        let begin = || lost.as_deref().unwrap_or(&self.first).clone();
        change(&*self.ctx.store, &self.name, known, begin, decide).await
    }

    /// The author of a change under the lease of a lane.
    pub(super) fn author(&self, lane: u8, term: &Term) -> Author {
        Author { replica: term.replica().clone(), fence: term.fence(), lane, now: self.now() }
    }

    pub(super) fn report(&self, reports: Vec<SlotReport>, term: &Term) {
        for report in reports {
            self.ctx.events.emit(&self.name, Some(term.fence()), Happening::Slot(report));
        }
    }
}

/// The result of holding the lease of a lane.
#[derive(Debug)]
pub(crate) enum Attempted {
    /// A slot has run, or none was due. Contains the present ledger.
    Done(StoredLedger),
    /// The ledger could not be changed.
    Failed(StoreError),
}

/// Runs the next due slot in the lane whose lease `term` holds. `claimed` receives the ledger when the run begins, because runs in other
/// lanes may then begin too.
pub(super) async fn attempt(
    settings: Arc<Settings>,
    lane: u8,
    known: Option<StoredLedger>,
    term: Term,
    claimed: impl Fn(StoredLedger) + Send,
) -> Attempted {
    match try_to_run(&settings, lane, known, &term, claimed).await {
        Ok(ledger) => Attempted::Done(ledger),
        Err(error) => Attempted::Failed(error),
    }
}

async fn try_to_run(
    settings: &Settings,
    lane: u8,
    known: Option<StoredLedger>,
    term: &Term,
    claimed: impl Fn(StoredLedger) + Send,
) -> Result<StoredLedger, StoreError> {
    let ((begun, skipped), ledger) =
        settings.change(known, |ledger| ledger.begin(&settings.author(lane, term))).await?;
    settings.report(skipped, term);
    let Some(begun) = begun else { return Ok(ledger) };
    claimed(ledger.clone());
    let (_, ledger) = run_claimed(settings, lane, begun, ledger, term).await?;
    Ok(ledger)
}

/// Runs a claimed slot, and records the outcome.
pub(super) async fn run_claimed(
    settings: &Settings,
    lane: u8,
    Begun { slot, previous, attempt }: Begun,
    ledger: StoredLedger,
    term: &Term,
) -> Result<(SlotOutcome, StoredLedger), StoreError> {
    let late = slot.since(settings.ctx.wall_clock.time());
    let run = Run {
        term: term.clone(),
        id: SlotId { schedule: settings.name.clone(), slot },
        since: previous,
        attempt,
        late,
        occasion: if late > LATE { Occasion::CatchUp } else { Occasion::Due },
    };
    let begun_at = tokio::time::Instant::now();
    let outcome = settings.ctx.traces.slot_run(run.as_told(), settings.job.run(run.clone())).await;
    let finish = |ledger: &mut Ledger| ledger.finish(&settings.author(lane, term), outcome.clone());
    let (ended, ledger) = settings.change(Some(ledger), finish).await?;
    settings.report(ended, term);
    // Keep the lease for `at_least_for`, unless the worker is asked to stop.
    tokio::select! {
        () = tokio::time::sleep_until(begun_at + settings.job.at_least_for) => {}
        _ = term.quiescing() => {}
    }
    Ok((outcome, ledger))
}
