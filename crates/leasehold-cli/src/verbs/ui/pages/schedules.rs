//! The table of schedules on the overview, and the page of a single schedule with its runs.
//!
//! Both show the schedule's *ledger*, the store's record of which *slots* (due times) were run or skipped.

use super::Query;
use crate::{
    escape,
    verbs::{
        schedule::{history, list},
        timetable::now,
        ui::{
            Console,
            command::Commands,
            html::{self, Page, badge},
            sources::Problem,
            table::{row, short, table},
        },
    },
};
use leasehold::{
    LeaseName, StoreHandle,
    schedule::SlotOutcome,
    store::{StoreError, name::masked, schedule::Ledger},
};
use maud::{Markup, html};

/// The maximum number of schedules listed on the overview.
const MAX_SCHEDULES: usize = 200;
/// How many finished runs a ledger keeps.
const RETAINED_RUNS: usize = 10;

/// Renders the table of schedules. Those that need attention come first.
pub(super) fn summary(ledgers: &[(LeaseName, Result<Ledger, StoreError>)], if_empty: &str) -> Markup {
    let now = now();
    let mut damaged = Vec::new();
    let mut readable = Vec::new();
    for (name, result) in ledgers {
        match result {
            Ok(ledger) => readable.push((name, ledger)),
            Err(error) => damaged.push(error.to_string()),
        }
    }
    readable.sort_by_cached_key(|(_, ledger)| !list::needs_attention(ledger, now));
    let rows = readable.iter().take(MAX_SCHEDULES).map(|(name, ledger)| {
        let [_, state, due, next, succeeded] = list::cells(name, ledger, now);
        let link = html::link("/schedule", &masked(name.as_str()));
        row![link, badge(&state), due, short(&next), short(&succeeded), last_runs(ledger)]
    });
    let headings = ["Schedule", "State", "Due", "Next", "Succeeded", "Last runs, latest first"];
    html! {
        (html::damaged(&damaged))
        (table(&headings, rows, if_empty))
        @if readable.len() > MAX_SCHEDULES {
            p.note {
                "These are " (MAX_SCHEDULES) " of " (readable.len()) " schedules, "
                "with those that need attention first. Filter by the beginning of a name to see others."
            }
        }
    }
}

/// Renders a symbol for the outcome of each recent run.
fn last_runs(ledger: &Ledger) -> Markup {
    html! {
        span.short { @for run in ledger.finished().take(RETAINED_RUNS) {
            @let outcome = run.outcome.as_str();
            span class={ "badge run " (html::tone(outcome)) } role="img" aria-label=(outcome)
                title={ (run.slot) ": " (outcome) }
            {
                @match run.outcome {
                    SlotOutcome::Done => "✓",
                    SlotOutcome::Failed(_) | SlotOutcome::Crashed => "✗",
                    _ => "–",
                }
            }
        } }
    }
}

/// Builds the page of one schedule: its state, its runs, and the command that pauses or resumes it.
pub(in crate::verbs::ui) async fn page(console: &Console, query: &Query) -> Result<Page, Problem> {
    let name = &query.lease_name()?;
    let mut page = Page::new("Schedule", &masked(name.as_str()));
    let read = console.sources.read_store(|store| async move {
        let stored = store.ledger(name).await?;
        let ledger =
            stored.ok_or_else(|| Problem::NotFound("The store knows no such schedule.".into()))?.ledger;
        Ok((history::read_rows(name, &ledger, &StoreHandle::new(store)).await, ledger))
    });
    let commands = Commands::of_store(&console.sources);
    page.add_read(&read.await, |(runs, ledger)| {
        let display_name = name.to_string();
        let pause_or_resume = html! {
            @if ledger.paused.is_some() {
                (commands.show("Resume it", "resume", &[&display_name], ""))
            } @else {
                (commands.show("Pause it", "pause", &[&display_name], "--reason maintenance"))
            }
            (commands.hint())
        };
        html! {
            (details(name, ledger))
            (html::section("Runs", &run_table(runs)))
            (html::section("Commands", &pause_or_resume))
        }
    });
    Ok(page)
}

fn details(name: &LeaseName, ledger: &Ledger) -> Markup {
    let [_, state, due, next, succeeded] = list::cells(name, ledger, now());
    let state = html! {
        (badge(&state))
        @if let Some(paused) = &ledger.paused {
            " paused by " (html::text(&masked(paused.by.as_str()))) " since " (paused.since) ": "
            (html::error(&paused.reason))
        }
    };
    html::facts(&[
        ("State", state),
        ("Due", html! { (due) }),
        ("Promise", html! { (ledger.definition.promise.as_str()) }),
        ("Next", html! { (next) }),
        ("Succeeded", html! { (succeeded) }),
        ("Failures in a row", html! { (ledger.failures) }),
        ("Lease", html::link("/lease", &masked(name.as_str()))),
    ])
}

fn run_table(runs: &[history::Row]) -> Markup {
    let rows = history::lines(runs).into_iter().map(|history::Line { cells, stderr }| {
        let [slot, outcome, attempts, replica, ended, reason] = cells;
        let why = html! {
            (html::error(&reason))
            @if let Some(stderr) = stderr { pre { (escape::lines(stderr)) } }
        };
        row![short(&slot), badge(&outcome), attempts, html::text(&replica), short(&ended), why]
    });
    html! {
        (table(&["Slot", "Outcome", "Attempts", "Replica", "Ended", "Why"], rows, "It has not run yet."))
        @if runs.len() >= RETAINED_RUNS {
            p.note { "The store keeps only the latest " (RETAINED_RUNS) " runs." }
        }
    }
}
