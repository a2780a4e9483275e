//! `pause` and `resume`: stop and restart a schedule on all hosts.
//!
//! Both change the schedule's *ledger*, the store's record of which *slots* (due times) were run or skipped.
//! `resume` also accepts a group of shards, or one shard, that was paused after crashes.

use super::{resume_shards, scheduled::ledger_of, timetable::now};
use crate::{
    cli::{Common, Pause, Resume},
    events::Event,
    exit::Exit,
    say,
    session::{Session, report_change_error},
};
use leasehold::{LeaseName, observe::Happening};
use leasehold_core::{
    Verb,
    schedule::{Ledger, Slot, change},
};

pub(super) async fn pause(pause: Pause, common: Common) -> Result<Exit, Exit> {
    let session = Session::open(common).await?;
    let replica = session.replica.clone();
    change_ledger(&session, &pause.name, "paused", |ledger, now| ledger.pause(&replica, &pause.reason, now))
        .await?;
    Ok(Exit::Done)
}

pub(super) async fn resume(resume: Resume, common: Common) -> Result<Exit, Exit> {
    let session = Session::open(common).await?;
    let name = session.resolve_name(&resume.name).await?;
    let is_schedule = session.request(Verb::ReadSchedule, session.store.ledger(&name)).await?.is_some();
    if !is_schedule && resume_shards::resume(&name, &session).await? {
        session.finish();
        return Ok(Exit::Done);
    }

    let unpause = |ledger: &mut Ledger, now| {
        let before = ledger.clone();
        (ledger.unpause(now), before.skipped_range(ledger, now))
    };
    // Resuming skips the slots that fell due during the pause, and no host will report them, so do that here.
    // The latest ones have a report each, and any older ones are summarized as a range.
    let (reports, older_slots) = change_ledger(&session, &resume.name, "resumed", unpause).await?;
    if let Some(last) = reports.last() {
        let count = reports.len() as u64 + older_slots.map_or(0, |range| range.count);
        say::note(format_args!("slots skipped because of the pause: {count}, up to {}", last.slot));
    }

    let skip_events =
        older_slots.map(Happening::SlotsSkipped).into_iter().chain(reports.into_iter().map(Happening::Slot));
    for happening in skip_events {
        if let Some(event) = Event::from_happening(&happening) {
            session.events.put(&resume.name, None, &event);
        }
    }
    session.finish();
    Ok(Exit::Done)
}

/// Applies `modify` to the ledger of an existing schedule. `modify` also receives the current time, and its
/// output is returned. `action` completes "schedule NAME was …" in an error message.
async fn change_ledger<A>(
    session: &Session,
    name: &LeaseName,
    action: &str,
    modify: impl Fn(&mut Ledger, Slot) -> A + Send + Sync,
) -> Result<A, Exit> {
    let name = &session.resolve_name(name).await?;
    let current = ledger_of(session, name).await?;
    let now = now();
    let ledger = current.ledger.clone();
    let update =
        change(&*session.store, name, Some(current), || (*ledger).clone(), |ledger| modify(ledger, now));
    let result = session.handle.ask(Verb::WriteSchedule, || update).await;
    let (output, _stored_ledger) =
        result.map_err(|error| report_change_error(&error, format_args!("schedule {name} was {action}")))?;
    Ok(output)
}
