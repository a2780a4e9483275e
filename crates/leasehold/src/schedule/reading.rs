//! Reading the ledger of a schedule, and keeping the right definition in it.

use super::{roster::is_abandoned, settings::Settings};
use crate::observe::telemetry;
use leasehold_core::{
    StoreError, Verb,
    schedule::{Definition, LATE, Ledger, Slot, StoredLedger},
};

/// The result of reading the ledger.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(super) ledger: StoredLedger,
    /// Whether this replica's definition has replaced another.
    pub(super) has_displaced: bool,
    /// Whether another definition is in force, and all its replicas are gone.
    pub(super) is_abandoned: bool,
}

/// Reads the ledger, and creates it if there is none. `suspect` is a definition that was found abandoned a while ago.
pub(super) async fn read_ledger(
    settings: &Settings,
    is_first: bool,
    suspect: Option<Definition>,
) -> Result<Reading, StoreError> {
    let ours = settings.definition();
    let abandoned = match suspect {
        Some(theirs) if is_abandoned(settings, &theirs).await => Some(theirs),
        _ => None,
    };
    let decide = |ledger: &mut Ledger, now: Slot| {
        let theirs = ledger.definition.clone();
        if abandoned.as_ref() == Some(&theirs) {
            // The slot at which this replica found it out is still run.
            let recent = now.plus(-LATE.as_secs().cast_signed()).max(ledger.through);
            let from = ours.timetable.latest(recent, now).map_or(now, |slot| slot.plus(-1));
            (Some(theirs), ledger.redefine(ours, from))
        } else if ours.revision > theirs.revision
            || (is_first && ours.revision == theirs.revision && *ours != theirs)
        {
            (Some(theirs), ledger.redefine(ours, now))
        } else {
            (None, ledger.sweep(now))
        }
    };
    let (displaced, ledger) = settings.ask(Verb::ReadSchedule, settings.change(None, None, decide)).await?;
    if let Some(before) = &displaced {
        telemetry::schedule_differs(&settings.name, ours, before, true);
    }
    let in_force = &ledger.ledger.definition;
    let is_abandoned = in_force != ours && is_abandoned(settings, in_force).await;
    Ok(Reading { ledger, has_displaced: displaced.is_some(), is_abandoned })
}
