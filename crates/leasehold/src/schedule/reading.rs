//! What a replica changes in the ledger without a lease: the definition, retirement, and the report of an overdue slot.

use super::{Failure, roster, settings::Settings, versions};
use crate::observe::telemetry;
use leasehold_core::{
    StoreError, Verb,
    schedule::{Definition, LATE, Ledger, Slot, SlotReport, StoredLedger},
    sync::spawn,
};
use std::{sync::Arc, time::Duration};

/// The first and the longest pause between attempts to record a retirement.
const RETIRE_PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(10));

/// The result of reading the ledger.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(super) ledger: StoredLedger,
    /// The definition that this replica's has replaced.
    pub(super) displaced: Option<Definition>,
    /// Whether another definition is in force, and all its replicas are gone.
    pub(super) is_abandoned: bool,
}

/// Reads the ledger, and creates it if there is none. One that is behind `own_through` was restored, and gets this replica's
/// definition as at its start. `suspect` is a definition that was found abandoned a while ago.
pub(super) async fn read_ledger(
    settings: &Settings,
    is_first: bool,
    own_through: Option<Slot>,
    suspect: Option<Definition>,
) -> Result<Reading, StoreError> {
    let ours = settings.definition();
    // First, so that a replica that sees this definition finds its job too.
    versions::announce(settings).await;
    let abandoned = match suspect {
        Some(theirs) if is_abandoned(settings, &theirs, &settings.fallback_ledger()).await => Some(theirs),
        _ => None,
    };
    // Only a first read that finds the schedule retired needs to know this.
    let mut has_peers = None;
    let ((displaced, overdue), ledger) = loop {
        let decide = |ledger: &mut Ledger, now: Slot| {
            let mut reports = match has_peers {
                // The mark may be this replica's own.
                _ if *settings.ending.borrow() => return (Some((None, None)), Vec::new()),
                None if is_first && ledger.retired_at().is_some() => return (None, Vec::new()),
                None => ledger.reinstate(None),
                // A peer that has not seen the mark yet may be about to run a recent slot.
                Some(true) => ledger.reinstate(Some(now.plus(-LATE.as_secs().cast_signed()))),
                Some(false) => ledger.reinstate(Some(now)),
            };
            let is_latest = is_first || own_through.is_some_and(|own| ledger.through < own);
            let (displaced, skipped) = define(ledger, ours, is_latest, abandoned.as_ref(), now);
            reports.extend(skipped);
            let hook = settings.on_failure.as_ref();
            let overdue = hook.and_then(|_| ledger.report_overdue(&settings.ctx.replica, now));
            (Some((displaced, overdue)), reports)
        };
        match settings.ask(Verb::ReadSchedule, settings.change(None, None, decide)).await? {
            (Some(decided), ledger) => break (decided, ledger),
            (None, retired) => {
                has_peers = Some(roster::may_have_replicas(settings, &retired.ledger.definition).await);
            }
        }
    };
    if let Some(slot) = overdue {
        settings.report_failure(Failure::Overdue { slot });
    }
    if let Some(before) = &displaced {
        telemetry::schedule_differs(&settings.name, ours, before, true);
    }
    let in_force = &ledger.ledger.definition;
    versions::compare(settings, in_force).await?;
    let is_abandoned = in_force != ours && is_abandoned(settings, in_force, &ledger.ledger).await;
    Ok(Reading { ledger, displaced, is_abandoned })
}

/// Whether this replica stands by, and no other does the work.
pub(super) fn is_stalled(settings: &Settings, ledger: &Ledger) -> bool {
    versions::is_outdated(settings, &ledger.definition) && ledger.overdue(settings.now()).is_some()
}

async fn is_abandoned(settings: &Settings, definition: &Definition, ledger: &Ledger) -> bool {
    roster::is_abandoned(settings, definition, is_stalled(settings, ledger)).await
}

/// Puts this replica's definition in force, if it has priority. Returns the one that it has replaced.
fn define(
    ledger: &mut Ledger,
    ours: &Definition,
    is_latest: bool,
    abandoned: Option<&Definition>,
    now: Slot,
) -> (Option<Definition>, Vec<SlotReport>) {
    let theirs = ledger.definition.clone();
    if abandoned == Some(&theirs) {
        // The slot at which this replica found it out is still run.
        let recent = now.plus(-LATE.as_secs().cast_signed()).max(ledger.through);
        let from = ours.timetable.latest(recent, now).map_or(now, |slot| slot.plus(-1));
        (Some(theirs), ledger.redefine(ours, from))
    } else if ours.revision > theirs.revision
        || (is_latest && ours.revision == theirs.revision && *ours != theirs)
    {
        (Some(theirs), ledger.redefine(ours, now))
    } else {
        (None, ledger.sweep(now))
    }
}

/// Records the retirement. If the store fails, a task goes on trying for as long as the node lives, so that no drain waits for
/// the end of an outage.
pub(super) async fn retire(settings: Arc<Settings>) {
    let Err(error) = mark_retired(&settings).await else { return };
    tracing::warn!(schedule = %settings.name, %error, "the removal of the schedule is not recorded yet; retrying");
    spawn(async move {
        let mut pauses = settings.ctx.store.pauses(RETIRE_PAUSES.0, RETIRE_PAUSES.1);
        let retry = async {
            loop {
                pauses.pause().await;
                if mark_retired(&settings).await.is_ok() {
                    break;
                }
            }
        };
        // The messenger ends with its node.
        let messenger = settings.ctx.messenger.get_cell();
        tokio::select! {
            biased;
            _ = messenger.wait(None) => {
                tracing::warn!(schedule = %settings.name, "the removal of the schedule was not recorded, so its slots count as missed");
            }
            () = retry => {}
        }
    });
}

/// Marks the schedule as retired, and notifies its other replicas, which remove the mark. So does a successor on this node.
async fn mark_retired(settings: &Settings) -> Result<(), StoreError> {
    let mark = |ledger: &mut Ledger, now| (ledger.retire(&settings.ctx.replica, now), Vec::new());
    let ((), stored) = settings.ask(Verb::WriteSchedule, settings.change(None, None, mark)).await?;
    roster::notify(settings, &stored.ledger.definition).await;
    Ok(())
}
