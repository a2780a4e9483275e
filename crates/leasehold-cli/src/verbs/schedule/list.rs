//! `schedule list`: one line for each schedule, and an exit status for monitoring.
//!
//! The state of a schedule is derived from its *ledger*, the store's record of which *slots* (due times) were
//! run or skipped, and from the leases of its runs.

use crate::{
    cli::{Common, ListSchedules},
    escape,
    exit::Exit,
    say,
    session::{Session, report_store_error},
    verbs::{
        scheduled::usage_error,
        status::{
            json,
            runs::{Schedule, Schedules},
            schedules, table,
        },
        timetable::now,
    },
};
use leasehold::{
    LeaseName,
    schedule::{PastRun, Slot, SlotOutcome},
};
use leasehold_core::schedule::Ledger;
use serde::Serialize;
use std::{
    collections::HashMap,
    io::{IsTerminal, stdout},
};
use unicode_width::UnicodeWidthStr;

const HEADINGS: [&str; 5] = ["SCHEDULE", "STATE", "DUE", "NEXT", "SUCCEEDED"];
const NAME_COLUMN: usize = 0;
/// The column that shows the *timetable*: the schedule's cron expression or interval.
const DUE_COLUMN: usize = 2;
/// The width to which lines are shortened on a terminal, as long as names stay distinct.
const MAX_WIDTH: usize = 100;
/// Timetables are shortened before names are, down to this many columns.
const MIN_DUE_WIDTH: usize = 16;
/// How many bytes a shortened name shows before the point where it differs from similar names.
const CONTEXT_BYTES: usize = 4;

/// A schedule as `--json` shows it: as in `status`, with two more fields.
#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    status: schedules::Row,
    state: &'static str,
    needs_attention: bool,
}

/// Prints the schedules. With `--check`, exits with [`Exit::Failing`] if one of them needs attention. An
/// unreadable ledger is reported and skipped, and its error takes precedence in the exit status.
pub(super) async fn list(args: ListSchedules, common: Common) -> Result<Exit, Exit> {
    let session = Session::open_to_read(common).await?;
    let prefix = session.resolve_names(args.starting_with.as_slice()).await?.pop();
    // The store's timeout applies to each request, not to the listing as a whole.
    let all = Schedules::read(&session.store, prefix.as_ref().map_or("", LeaseName::as_str)).await;
    let Schedules { readable: mut selection, errors } = all.map_err(|error| report_store_error(&error))?;
    // A mistyped prefix or address must not look healthy.
    if selection.is_empty() && errors.is_empty() && args.check {
        let qualifier = prefix.map(|prefix| format!(" whose name begins with {prefix}")).unwrap_or_default();
        return Err(usage_error(format_args!("there is no schedule{qualifier} at {}", session.address())));
    }

    let now = now();
    let mut read_failure = None;
    for error in &errors {
        read_failure = Some(report_store_error(error));
    }
    if args.failed {
        selection.retain(|schedule| needs_attention(schedule, now));
    }
    let is_failing = args.check && selection.iter().any(|schedule| needs_attention(schedule, now));

    let row = |schedule| Row {
        status: schedules::Row::of(schedule),
        state: state(schedule, now),
        needs_attention: needs_attention(schedule, now),
    };
    let lines = selection.iter().map(|schedule| cells(schedule, now));
    let text = if args.json {
        json(&Vec::from_iter(selection.iter().map(row)))
    } else if stdout().is_terminal() {
        fit_table(lines.collect())
    } else {
        table::render(HEADINGS, lines)
    };
    let exit = match read_failure {
        Some(exit) => exit,
        None if is_failing => Exit::Failing,
        None => Exit::Done,
    };
    Ok(say::answer(&text, exit))
}

/// Returns whether a schedule that is still in use has crashed or failed, has missed a slot, is overdue, or
/// is ahead of this host's clock.
pub(crate) fn needs_attention(schedule: &Schedule, now: Slot) -> bool {
    let ledger = &schedule.ledger;
    ledger.retired_at().is_none()
        && (schedule.crashed_attempt().is_some()
            || has_failed(ledger)
            || ledger.missed().is_some()
            || ledger.overdue(now).is_some()
            || ledger.is_ahead(now))
}

/// Returns whether the last slot failed for good, and no manual run of that slot has succeeded since.
fn has_failed(ledger: &Ledger) -> bool {
    if ledger.failures == 0 {
        return false;
    }
    let is_given_up = |run: &&PastRun| {
        !run.is_manual() && matches!(run.outcome, SlotOutcome::Failed(_) | SlotOutcome::Crashed)
    };
    let failed_slot = match ledger.finished().find(is_given_up) {
        Some(run) => Some(run.slot),
        // Many manual runs can push the failure out of the history. Assume the latest decided slot then.
        None => ledger.definition.timetable.latest(Slot::from_unix(i64::MIN), ledger.through),
    };
    let mut later_runs = ledger.finished().take_while(|run| !is_given_up(run));
    let was_rerun = later_runs.any(|run| Some(run.slot) == failed_slot && run.outcome == SlotOutcome::Done);
    !was_rerun
}

/// Returns the word for the STATE column. If several states apply, the first in the list wins.
pub(crate) fn state(schedule: &Schedule, now: Slot) -> &'static str {
    let ledger = &schedule.ledger;
    let states = [
        (ledger.retired_at().is_some(), "retired"),
        (ledger.is_ahead(now), "ahead"),
        (ledger.paused.is_some(), "paused"),
        (ledger.overdue(now).is_some(), "overdue"),
        (schedule.crashed_attempt().is_some(), "crashed"),
        (has_failed(ledger), "failed"),
        (ledger.missed().is_some(), "missed"),
        (ledger.runs.iter().any(|run| run.retry_at.is_none()), "running"),
        (!ledger.runs.is_empty(), "retrying"),
    ];
    states.into_iter().find_map(|(applies, state)| applies.then_some(state)).unwrap_or("ok")
}

/// Returns the table cells of one schedule, in the order of [`HEADINGS`].
pub(crate) fn cells(schedule: &Schedule, now: Slot) -> [String; HEADINGS.len()] {
    let Schedule { name, ledger, .. } = schedule;
    [
        escape::line(&leasehold_core::internal::name::masked(name.as_str())),
        state(schedule, now).to_owned(),
        escape::line(&ledger.definition.timetable.to_string()),
        next_cell(ledger, now),
        ledger.last_success().map_or_else(table::none, |at| format!("{} ago", format_interval(at, now))),
    ]
}

/// Returns the NEXT column: the time until the next retry or the next slot, whichever comes first.
fn next_cell(ledger: &Ledger, now: Slot) -> String {
    if ledger.paused.is_some() || ledger.retired_at().is_some() {
        return table::none();
    }
    let slot = ledger.definition.timetable.next(now.max(ledger.through));
    // A run without a token waits for its first attempt, behind another run.
    let retry = ledger.runs.iter().filter(|run| run.fence.is_some()).filter_map(|run| run.retry_at).min();
    match retry {
        Some(at) if at <= now => "retry is due".to_owned(),
        Some(at) if slot.is_none_or(|slot| at <= slot) => format!("retry in {}", format_interval(now, at)),
        _ => slot.map_or_else(table::none, |slot| format!("in {}", format_interval(now, slot))),
    }
}

/// Returns the time between two slots in its two largest units, rounded down.
fn format_interval(from: Slot, to: Slot) -> String {
    match (to.unix() - from.unix()).max(0) {
        seconds @ ..60 => format!("{seconds}s"),
        seconds @ ..3_600 => format!("{}m {}s", seconds / 60, seconds % 60),
        seconds @ ..86_400 => format!("{}h {}m", seconds / 3_600, seconds % 3_600 / 60),
        seconds => format!("{}d {}h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

/// Returns the table, with timetables and names shortened as far as [`MAX_WIDTH`] requires.
fn fit_table(mut lines: Vec<[String; HEADINGS.len()]>) -> String {
    let [name_width, state_width, full_due_width, next_width, succeeded_width] =
        std::array::from_fn(|column| {
            lines.iter().map(|line| line[column].width()).fold(HEADINGS[column].len(), usize::max)
        });
    let available_width =
        MAX_WIDTH - table::COLUMN_GAP * (HEADINGS.len() - 1) - state_width - next_width - succeeded_width;
    let due_width = full_due_width.min(available_width.saturating_sub(name_width).max(MIN_DUE_WIDTH));
    let names = shorten_names(
        &Vec::from_iter(lines.iter().map(|line| &*line[NAME_COLUMN])),
        available_width - due_width,
    );
    for (line, name) in lines.iter_mut().zip(names) {
        line[NAME_COLUMN] = name;
        line[DUE_COLUMN] = shorten(&line[DUE_COLUMN], due_width, 0);
    }
    table::render(HEADINGS, lines.into_iter())
}

/// Shortens names to `width` columns. Names that would become identical are cut to show where they first
/// differ. If they still collide, they are left at full length.
fn shorten_names(names: &[&str], width: usize) -> Vec<String> {
    // Cut out the middle first, because generated names differ at their ends.
    let mut short: Vec<_> = names.iter().map(|name| shorten(name, width, width / 2)).collect();
    for group in duplicate_positions(&short) {
        let first = names[group[0]];
        let prefix_len =
            |index: &usize| first.bytes().zip(names[*index].bytes()).take_while(|(a, b)| a == b).count();
        let common_prefix_len = group.iter().map(prefix_len).min().unwrap_or(0);
        // Give a third of the width to the start of the name, and the rest to the part that differs.
        let head_width = width / 3;
        let rest_width = width - head_width;
        let rest_start = first.floor_char_boundary(common_prefix_len.saturating_sub(CONTEXT_BYTES));
        for index in group {
            short[index] = shorten(names[index], head_width, 0)
                + &shorten(&names[index][rest_start..], rest_width, rest_width / 3);
        }
    }
    for index in duplicate_positions(&short).into_iter().flatten() {
        names[index].clone_into(&mut short[index]);
    }
    short
}

/// Returns the positions of each text that occurs more than once.
fn duplicate_positions(texts: &[String]) -> Vec<Vec<usize>> {
    let mut positions = HashMap::<_, Vec<_>>::new();
    for (index, text) in texts.iter().enumerate() {
        positions.entry(text).or_default().push(index);
    }
    positions.into_values().filter(|group| group.len() > 1).collect()
}

/// Shortens a text to `width` columns, of which up to `tail_width` are from its end.
fn shorten(text: &str, width: usize, tail_width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let cuts = || text.char_indices().map(|(at, _)| at);
    let head = cuts().map(|at| &text[..at]).take_while(|head| head.width() < width - tail_width).last();
    let tail = cuts().rev().map(|at| &text[at..]).take_while(|end| end.width() <= tail_width).last();
    format!("{}…{}", head.unwrap_or_default(), tail.unwrap_or_default())
}
