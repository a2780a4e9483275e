//! `schedule list`: one line for each schedule, and an exit status for monitoring.

use crate::{
    cli::{Common, ListSchedules},
    escape,
    exit::Exit,
    say,
    session::{Session, store_failed},
    verbs::{
        scheduled::refused,
        status::{json, schedules, table},
        timetable::now,
    },
};
use leasehold::{LeaseName, schedule::Slot, store::schedule::Ledger};
use serde::Serialize;

const HEADINGS: [&str; 5] = ["SCHEDULE", "STATE", "DUE", "NEXT", "SUCCEEDED"];
/// The most characters in a line.
const WIDTH: usize = 100;
/// Timetables are shortened before names are, down to this many characters.
const MIN_DUE_WIDTH: usize = 16;

/// A schedule as `--json` shows it: as in `status`, with two more fields.
#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    status: schedules::Row,
    state: &'static str,
    needs_attention: bool,
}

pub(super) async fn list(asked: ListSchedules, common: Common) -> Result<Exit, Exit> {
    let session = Session::open(common).await?;
    let prefix = session.all_existing(asked.starting_with.as_slice()).await?.pop();
    // Each request has the time limit of the store. The whole has none.
    let listed = session.store.ledgers(prefix.as_ref().map_or("", LeaseName::as_str)).await;
    let listed = listed.map_err(|error| store_failed(&error))?;
    // A mistyped prefix or address must not look healthy.
    if listed.is_empty() && asked.check {
        let named = prefix.map(|prefix| format!(" whose name begins with {prefix}")).unwrap_or_default();
        return Err(refused(format_args!("there is no schedule{named} at {}", session.address())));
    }
    let (now, mut unreadable) = (now(), None);
    let readable = listed.into_iter().filter_map(|(name, ledger)| {
        Some((name, ledger.inspect_err(|error| unreadable = Some(store_failed(error))).ok()?))
    });
    let shown: Vec<_> =
        readable.filter(|(_, ledger)| !asked.failed || needs_attention(ledger, now)).collect();
    let is_failing = asked.check && shown.iter().any(|(_, ledger)| needs_attention(ledger, now));
    let row = |(name, ledger): &(LeaseName, Ledger)| Row {
        status: schedules::Row::of(name, ledger),
        state: state(ledger, now),
        needs_attention: needs_attention(ledger, now),
    };
    let text = match asked.json {
        true => json(&Vec::from_iter(shown.iter().map(row))),
        false => fitted(shown.iter().map(|(name, ledger)| cells(name, ledger, now)).collect()),
    };
    Ok(say::answer(&text, unreadable.unwrap_or(if is_failing { Exit::Failing } else { Exit::Done })))
}

fn needs_attention(ledger: &Ledger, now: Slot) -> bool {
    ledger.retired_at().is_none()
        && (ledger.failures > 0 || ledger.overdue(now).is_some() || ledger.is_ahead(now))
}

fn state(ledger: &Ledger, now: Slot) -> &'static str {
    let states = [
        (ledger.retired_at().is_some(), "retired"),
        (ledger.is_ahead(now), "ahead"),
        (ledger.paused.is_some(), "paused"),
        (ledger.overdue(now).is_some(), "overdue"),
        (ledger.failures > 0, "failed"),
        (ledger.runs.iter().any(|run| run.retry_at.is_none()), "running"),
        (!ledger.runs.is_empty(), "retrying"),
    ];
    states.into_iter().find_map(|(applies, state)| applies.then_some(state)).unwrap_or("ok")
}

fn cells(name: &LeaseName, ledger: &Ledger, now: Slot) -> [String; HEADINGS.len()] {
    let timetable = &ledger.definition.timetable;
    let is_served = ledger.paused.is_none() && ledger.retired_at().is_none();
    let next = timetable.next(now.max(ledger.through)).filter(|_| is_served);
    [
        escape::line(&leasehold::store::name::masked(name.as_str())),
        state(ledger, now).to_owned(),
        escape::line(&timetable.to_string()),
        next.map_or_else(table::none, |next| format!("in {}", between(now, next))),
        ledger.last_success().map_or_else(table::none, |at| format!("{} ago", between(at, now))),
    ]
}

/// The time between two slots in its two largest units, rounded down.
fn between(from: Slot, to: Slot) -> String {
    match (to.unix() - from.unix()).max(0) {
        seconds @ ..60 => format!("{seconds}s"),
        seconds @ ..3_600 => format!("{}m {}s", seconds / 60, seconds % 60),
        seconds @ ..86_400 => format!("{}h {}m", seconds / 3_600, seconds % 3_600 / 60),
        seconds => format!("{}d {}h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

/// The table, with timetables and names shortened as far as [`WIDTH`] requires.
fn fitted(mut lines: Vec<[String; HEADINGS.len()]>) -> String {
    let [name, state, due, next, succeeded] = std::array::from_fn(|column| {
        lines.iter().map(|line| line[column].chars().count()).fold(HEADINGS[column].len(), usize::max)
    });
    let room = WIDTH - 2 * (HEADINGS.len() - 1) - state - next - succeeded;
    let due = due.min(room.saturating_sub(name).max(MIN_DUE_WIDTH));
    for line in &mut lines {
        // The end of a generated name tells it from its neighbours.
        line[0] = shortened(&line[0], room - due, (room - due) / 2);
        line[2] = shortened(&line[2], due, 0);
    }
    table::aligned(HEADINGS, lines.into_iter())
}

/// At most `width` characters of a text, of which `tail` are from its end.
fn shortened(text: &str, width: usize, tail: usize) -> String {
    let length = text.chars().count();
    if length <= width {
        return text.to_owned();
    }
    text.chars().take(width - tail - 1).chain(['…']).chain(text.chars().skip(length - tail)).collect()
}
