//! The table of schedules on the overview, and the page of a single schedule with its runs.
//!
//! Both show the schedule's *ledger*, the store's record of which *slots* (due times) were run or skipped.

use super::{Query, attention::Concern};
use crate::{
    escape,
    verbs::{
        on_failure::failure_reason,
        schedule::{history, list},
        status::runs::{Schedule, Schedules},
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
use leasehold::schedule::{Slot, SlotOutcome};
use leasehold_core::{internal::name::masked, schedule::Ledger};
use maud::{Html, html};

/// The maximum number of schedules listed on the overview.
const MAX_SCHEDULES: usize = 200;
/// How many finished runs a ledger keeps.
const RETAINED_RUNS: usize = 10;

/// Renders the table of schedules. Those that need attention come first.
pub(super) fn summary(schedules: &Schedules, if_empty: &str) -> Html {
    let now = now();
    let mut readable = Vec::from_iter(&schedules.readable);
    readable.sort_by_cached_key(|schedule| !list::needs_attention(schedule, now));
    let rows = readable.iter().take(MAX_SCHEDULES).map(|schedule| {
        let [_, state, due, next, succeeded] = list::cells(schedule, now);
        row![link(schedule), badge(&state), due, short(&next), short(&succeeded), last_runs(&schedule.ledger)]
    });
    let headings = ["Schedule", "State", "Due", "Next", "Succeeded", "Last runs, latest first"];
    html! {
        (html::damaged(&errors(schedules)))
        (table(&headings, rows, if_empty))
        @if readable.len() > MAX_SCHEDULES {
            p.note {
                "These are " (MAX_SCHEDULES) " of " (readable.len()) " schedules, "
                "with those that need attention first. Filter by the beginning of a name to see others."
            }
        }
    }
}

fn link(schedule: &Schedule) -> Html {
    html::link("/schedule", &masked(schedule.name.as_str()))
}

fn errors(schedules: &Schedules) -> Vec<String> {
    schedules.errors.iter().map(ToString::to_string).collect()
}

/// Returns the schedules that cannot be read or need attention.
pub(super) fn concerns(schedules: &Schedules) -> Vec<Concern> {
    let now = now();
    let mut concerns = Vec::from_iter(Concern::of_unreadable("schedule", "schedules", &errors(schedules)));
    for schedule in schedules.readable.iter().filter(|schedule| list::needs_attention(schedule, now)) {
        let state = list::state(schedule, now);
        concerns.push(Concern { link: link(schedule), category: "schedule", state, why: why(schedule, now) });
    }
    concerns
}

/// Renders why a schedule needs attention.
fn why(schedule: &Schedule, now: Slot) -> Html {
    let ledger = &schedule.ledger;
    let failed_run = ledger
        .finished()
        .find(|run| !run.is_manual() && matches!(run.outcome, SlotOutcome::Failed(_) | SlotOutcome::Crashed));
    let missed_slot = if list::state(schedule, now) == "failed" { None } else { ledger.missed() };
    html! {
        @if ledger.is_ahead(now) {
            "Its record is ahead of this host's clock."
        } @else if let Some(attempt) = schedule.crashed_attempt() {
            "A run has crashed" @if let Some(replica) = &attempt.replica { " on " (html::text(replica.as_ref())) }
            ": " (history::NOT_TAKEN_OVER)
        } @else if let Some(slot) = ledger.overdue(now) {
            "The slot " (slot) " has no outcome yet."
        } @else if let Some(slot) = missed_slot {
            "The slot " (slot) " was missed."
        } @else if let Some(run) = failed_run {
            "The slot " (run.slot) " failed on " (html::text(run.replica.as_ref())) ": "
            span.error { (html::error(&failure_reason(&run.outcome).unwrap_or_default())) }
        }
    }
}

/// Renders a symbol for the outcome of each recent run.
fn last_runs(ledger: &Ledger) -> Html {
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
        let mut schedule = Schedule::new(name.clone(), (*ledger).clone());
        let lease_error = schedule.read_leases(&store).await.err().map(|error| error.to_string());
        Ok((schedule, lease_error))
    });
    let commands = Commands::of_store(&console.sources);
    page.add_read(&read.await, |(schedule, lease_error)| {
        let display_name = name.to_string();
        let pause_or_resume = html! {
            @if schedule.ledger.paused.is_some() {
                (commands.show("Resume it", "resume", &[&display_name], ""))
            } @else {
                (commands.show("Pause it", "pause", &[&display_name], "--reason maintenance"))
            }
            (commands.hint())
        };
        html! {
            (html::damaged(lease_error.as_slice()))
            (details(schedule))
            (html::section("Runs", &run_table(&history::rows(schedule))))
            (html::section("Commands", &pause_or_resume))
        }
    });
    Ok(page)
}

fn details(schedule: &Schedule) -> Html {
    let Schedule { name, ledger, .. } = schedule;
    let [_, state, due, next, succeeded] = list::cells(schedule, now());
    let state = html! {
        (badge(&state))
        @if let Some(paused) = &ledger.paused {
            @if state != "paused" { ", and paused" }
            " by " (html::text(&masked(paused.by.as_str()))) " since " (paused.since) ": "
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

fn run_table(runs: &[history::Row]) -> Html {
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
