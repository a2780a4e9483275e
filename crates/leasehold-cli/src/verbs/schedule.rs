//! `schedule`: lists schedules, shows their next slots and their history, runs slots manually, and removes
//! schedules.
//!
//! A *slot* is one time at which a schedule is due, and its *timetable* is the cron expression or interval
//! that defines the slots. Its *ledger* is the store's record of which slots were run or skipped.

pub(super) mod history;
pub(super) mod list;

use super::{
    scheduled::{SlotCommand, ledger_of, not_found, usage_error, with_lease_options},
    slot::{self, OneShot},
    status::json,
    timetable::{self, now},
};
use crate::{
    child::{ChildStatus, Order},
    cli::{ByHand, Common, Named, Next, Schedule},
    exit::Exit,
    observed::Observed,
    say,
    session::{Session, report_change_error},
};
use history::Row;
use leasehold::{
    BoxError, LeaseName, Node,
    schedule::{AtMostOnce, Run, Slot, SlotOutcome},
};
use leasehold_core::{
    Timing, Verb,
    internal::name::{has_password, masked},
};
use std::collections::BTreeMap;
use tokio::sync::watch;

pub(super) async fn perform(verb: Schedule, common: Common, telemetry: &Observed) -> Result<Exit, Exit> {
    match verb {
        Schedule::Next(args) => next(args, common).await,
        Schedule::List(args) => list::list(args, common).await,
        Schedule::History(args) => history::history(args, common).await,
        Schedule::Run(manual_run) => run(manual_run, None, common, telemetry).await,
        Schedule::Remove(args) => remove(args, common).await,
    }
}

/// Returns whether `text` is a cron expression and not a name. Names may have spaces too, so this checks how
/// the text starts.
fn is_expression(text: &str) -> bool {
    let text = text.trim();
    ["@", "*", "CRON_TZ=", "TZ=", "cron("].iter().any(|start| text.starts_with(start))
        || (text.starts_with(|first: char| first.is_ascii_digit()) && text.split_whitespace().count() > 2)
}

/// Prints the next slots of a cron expression or of a stored schedule.
async fn next(next: Next, common: Common) -> Result<Exit, Exit> {
    let what = masked(&next.what);
    let (timetable, after) = if is_expression(&next.what) && !has_password(&next.what) {
        (timetable::of_expression(&next.what, next.tz.as_deref()).map_err(usage_error)?, now())
    } else if next.tz.is_some() {
        return Err(usage_error(format_args!(
            "--tz is for expressions, and {what:?} is read as the name of a schedule, which has its own \
             zone: leave --tz out"
        )));
    } else {
        let name = LeaseName::from_stored(next.what.as_str()).map_err(usage_error)?;
        let session = Session::open_to_read(common).await?;
        let ledger = ledger_of(&session, &session.resolve_name(&name).await?).await?.ledger;
        if let Some(paused) = &ledger.paused {
            say::note(format_args!("schedule {name} is paused: {}", paused.reason));
        }
        // Skip the slots that the ledger has already decided, even if this host's clock is behind it.
        (ledger.definition.timetable.clone(), now().max(ledger.through))
    };

    if timetable.is_external() {
        return Err(usage_error(format_args!(
            "schedule {what} has no timetable: `leasehold slot` names its slots"
        )));
    }
    if let Some(warning) = timetable.ambiguity() {
        say::note(warning);
    }

    let line = |slot| {
        let local = timetable.local(slot);
        if next.json {
            json(&[serde_json::json!({ "slot": slot, "local": local })])
        } else {
            format!("{slot}  {local}\n")
        }
    };
    let slots = timetable.after(next.after.unwrap_or(after)).take(next.count.into());
    Ok(say::answer(&slots.map(line).collect::<String>(), Exit::Done))
}

/// Runs slots manually. For a crontab job, `spec` is the command to run instead of the one in `manual_run`.
pub(super) async fn run(
    manual_run: ByHand,
    spec: Option<Order>,
    common: Common,
    telemetry: &Observed,
) -> Result<Exit, Exit> {
    let ByHand { holding, at, from, to, at_most_for, lost, command, .. } = &manual_run;
    let name = &holding.name;
    if let Some((from, to)) = from.zip(*to)
        && from > to
    {
        return Err(usage_error(format_args!("--from {from} is later than --to {to}: swap them")));
    }

    // `--at` selects a range of one slot.
    let first_slot = at.or(*from);
    let last_slot = at.or(*to);

    // Collect the outcomes here, because `backfill` returns none if a signal or a lost lease interrupts it.
    let runs = watch::Sender::new(BTreeMap::new());
    let run_slots = async |timing: &Timing, node: &Node, mut command: SlotCommand| {
        if manual_run.json {
            command.send_output_to_stderr();
        }
        let runs = runs.clone();
        let job = move |run| run_and_record(command.clone(), run, runs.clone());
        let schedule =
            with_lease_options(node.schedule(name, AtMostOnce), holding, timing).attach(job).await?;
        let timetable = schedule.definition().await?.timetable;
        match first_slot.zip(last_slot) {
            Some((from, to)) => schedule.backfill(from..=to).await.map(|_| timetable),
            None => schedule.run_now().await.map(|_| timetable),
        }
    };
    let one_shot = OneShot {
        holding,
        command,
        at_most_for: *at_most_for,
        lost,
        is_manual: true,
        output: manual_run.output,
        spec,
    };
    let result = slot::perform(one_shot, common, telemetry, run_slots).await;

    let runs = runs.borrow();
    // Manual runs are not retried.
    let attempts = 1;
    let rows: Vec<_> =
        runs.iter().map(|(slot, outcome)| Row::from_outcome(*slot, outcome, attempts)).collect();
    let print_rows = |exit| if manual_run.json { say::answer(&json(&rows), exit) } else { exit };
    let (timetable, exits) = result.map_err(print_rows)?;
    if runs.is_empty() {
        let hint = match first_slot.and_then(|from| timetable.next(from)) {
            Some(next) => format!("the next one is {next}"),
            None => "name one with --at".to_owned(),
        };
        return Err(usage_error(format_args!(
            "schedule {name} ({timetable}) has no slot at that time: {hint}"
        )));
    }

    Ok(print_rows(exit_status(&runs, exits)))
}

/// Returns success if all runs succeeded. Otherwise returns the status of the last command that failed, or 1
/// if there is none, as when leasehold itself stopped the command.
fn exit_status(runs: &BTreeMap<Slot, SlotOutcome>, exits: Vec<Exit>) -> Exit {
    if runs.values().all(|outcome| *outcome == SlotOutcome::Done) {
        Exit::Done
    } else {
        let failure = exits.into_iter().rfind(|exit| *exit != Exit::Child(ChildStatus::Exited(0)));
        failure.unwrap_or(Exit::Child(ChildStatus::Exited(1)))
    }
}

/// Runs the command for one slot, and records its outcome in `runs`.
async fn run_and_record(
    command: SlotCommand,
    run: Run,
    runs: watch::Sender<BTreeMap<Slot, SlotOutcome>>,
) -> Result<(), BoxError> {
    let record = |outcome| runs.send_modify(|runs| drop(runs.insert(run.slot(), outcome)));
    // Record a crash first, so that the slot has an outcome even if this future is dropped.
    record(SlotOutcome::Crashed);
    let result = command.run(run.clone()).await;
    record(match &result {
        Ok(()) => SlotOutcome::Done,
        Err(_) if run.term().is_quiescing() => SlotOutcome::Interrupted,
        Err(error) => SlotOutcome::Failed(error.to_string().into()),
    });
    result
}

/// Removes a schedule. With `--json`, a failed write also prints whether it may have taken effect.
async fn remove(args: Named, common: Common) -> Result<Exit, Exit> {
    let report_failure = |exit: Exit| match exit.may_have_happened() {
        Some(may_have_happened) if args.json => {
            let name = args.name.to_string();
            let row = serde_json::json!({ "schedule": name, "may_have_happened": may_have_happened });
            say::answer(&json(&[row]), exit)
        }
        _ => exit,
    };
    remove_ledger(&args, common).await.map_err(report_failure)
}

/// Deletes the schedule's ledger, and prints a confirmation.
async fn remove_ledger(args: &Named, common: Common) -> Result<Exit, Exit> {
    let session = Session::open(common).await?;
    let name = &session.resolve_name(&args.name).await?;
    // Stop only if the ledger is known to be missing. A read error is ignored, so that a damaged ledger can
    // be removed.
    if let Ok(None) =
        session.request(Verb::ReadSchedule, async { Ok(session.store.ledger(name).await) }).await?
    {
        return Err(not_found(&session, name).await);
    }
    let result = session.handle.ask(Verb::WriteSchedule, || session.store.remove_ledger(name)).await;
    result.map_err(|error| report_change_error(&error, format_args!("schedule {name} was removed")))?;
    say::to_a_person(format_args!("schedule {name} is removed; a host that still runs it creates it again"));
    let output = json(&[serde_json::json!({ "schedule": name.to_string(), "removed": true })]);
    Ok(if args.json { say::answer(&output, Exit::Done) } else { Exit::Done })
}
