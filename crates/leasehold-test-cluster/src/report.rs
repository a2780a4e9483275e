//! Formats the report of a failed run, with its log and the command that repeats it.
//!
//! A failure may have been *shrunk* first: rerun with fewer and fewer faults, for as long as it still fails.

use crate::{
    journal::{Line, Source},
    trial::{Outcome, Trial},
};
use std::{fmt::Write, thread, time::Duration};

/// The environment variable that selects a single trial.
pub(crate) const SEED_VARIABLE: &str = "LEASEHOLD_SEED";
/// How many of the libraries' last messages a report shows: about a screen.
const MAX_LAST_MESSAGES: usize = 30;
/// How many notable messages a report shows after shrinking. It shows the first ones, which are nearest to
/// the cause.
const MAX_NOTABLE_MESSAGES: usize = 200;
/// Up to this many equal lines are printed in full, which is easier to read than a count.
const MAX_REPETITIONS: usize = 3;

/// Which messages of the libraries a report shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Only the last [`MAX_LAST_MESSAGES`].
    Last,
    /// The last messages, and the *notable* ones from the first fault on: warnings, errors and acquisitions
    /// of leases. Used after shrinking, when the first fault is likely a part of the cause.
    SinceFirstFault,
    /// Every message.
    All,
}

/// A failed run, and what is known about it.
pub(crate) struct Failure {
    pub(crate) trial: Trial,
    pub(crate) outcome: Outcome,
    /// How many faults the run had before shrinking.
    pub(crate) original_fault_count: usize,
    pub(crate) extent: Extent,
    /// Set if a second run of the seed has behaved differently.
    pub(crate) warning: Option<String>,
}

impl Failure {
    pub(crate) fn new(trial: Trial, outcome: Outcome, extent: Extent) -> Self {
        Self { trial, original_fault_count: outcome.injected.len(), outcome, extent, warning: None }
    }

    /// Returns the first line of the report, which says how many faults remain if shrinking has removed any.
    fn headline(&self) -> String {
        let seed = self.trial.seed;
        let original = self.original_fault_count;
        let remaining = self.outcome.injected.len();
        if remaining >= original {
            format!("seed {seed} has failed:\n")
        } else if remaining == 0 {
            format!("seed {seed} has failed, also without any of its {original} faults:\n")
        } else {
            format!("seed {seed} has failed, also with only {remaining} of its {original} faults:\n")
        }
    }
}

/// Writes the reports of one test. It must be created on that test's thread.
pub(crate) struct Reporter {
    /// The name of the test, which the harness gives to its thread. A doctest has none.
    test: Option<String>,
}

impl Reporter {
    pub(crate) fn new() -> Self {
        Self { test: thread::current().name().filter(|name| *name != "main").map(String::from) }
    }

    /// Writes directly to standard error. The test harness would capture `eprintln!` until the test ends, and
    /// CI may kill the test before that.
    pub(crate) fn announce(&self, text: &str) {
        let notice = format!("{}: {text}\n", self.test.as_deref().unwrap_or("a test"));
        let _ = std::io::Write::write_all(&mut std::io::stderr(), notice.as_bytes());
    }

    /// Formats the log, message and output of a failure, followed by the command that repeats it.
    pub(crate) fn report(&self, failure: &Failure) -> String {
        let Failure { trial, outcome, extent, warning, .. } = failure;
        let mut report = failure.headline();

        let visible_lines = select_lines(&outcome.lines, *extent);
        for line in &visible_lines {
            report += &with_timestamp(line.at, &line.text);
        }
        report += &with_timestamp(outcome.ended_at, outcome.failure.as_deref().unwrap_or_default());

        if !outcome.output.trim().is_empty() {
            let _ = writeln!(report, "It has printed:\n{}", outcome.output.trim());
        }
        if let Some(warning) = warning {
            let _ = writeln!(report, "{warning}");
        }

        let full_log_hint =
            if visible_lines.len() < outcome.lines.len() { ", and shows the whole log" } else { "" };
        fold_repetitions(&report) + &format!("This runs it alone{full_log_hint}:\n{}", self.command(trial))
    }

    /// Returns the command that runs only this trial of only this test.
    pub(crate) fn command(&self, trial: &Trial) -> String {
        let mut command = format!("{SEED_VARIABLE}={trial} cargo test");
        if trial.postgres.is_some() {
            command = format!("LEASEHOLD_DATABASE=postgres {command} --features _postgres");
        }
        // Cargo and nextest also set this while a test runs.
        if let Ok(package) = std::env::var("CARGO_PKG_NAME") {
            let _ = write!(command, " -p {package}");
        }
        if let Some(test) = &self.test {
            let _ = write!(command, " -- --include-ignored --exact {test}");
        }
        command
    }
}

/// Replaces a long run of identical lines with one line and a count. An endless loop may have printed a line
/// a million times.
fn fold_repetitions(text: &str) -> String {
    let lines: Vec<_> = text.lines().collect();
    let mut folded = String::new();
    for repeats in lines.chunk_by(|a, b| a == b) {
        if repeats.len() > MAX_REPETITIONS {
            let _ = writeln!(folded, "{} ({} times)", repeats[0], repeats.len());
        } else {
            let _ = writeln!(folded, "{}", repeats.join("\n"));
        }
    }
    folded
}

fn with_timestamp(at: Duration, text: &str) -> String {
    format!("{:8.2} s  {text}\n", at.as_secs_f64())
}

/// Returns all lines of the test and its faults, and those library messages that `extent` selects.
fn select_lines(lines: &[Line], extent: Extent) -> Vec<&Line> {
    let is_from_library = |line: &Line| matches!(line.source, Source::Notable | Source::Library);
    let first_fault = lines.iter().position(|line| matches!(line.source, Source::Fault(_))).unwrap_or(0);
    let mut library_lines_left = lines.iter().filter(|line| is_from_library(line)).count();
    let mut notable_budget = if extent == Extent::SinceFirstFault { MAX_NOTABLE_MESSAGES } else { 0 };

    let mut visible_lines = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let is_near_end = library_lines_left <= MAX_LAST_MESSAGES;
        let may_show_cause = line.source == Source::Notable && index >= first_fault;
        if !is_from_library(line) || extent == Extent::All || is_near_end {
            visible_lines.push(line);
        } else if may_show_cause && notable_budget > 0 {
            notable_budget -= 1;
            visible_lines.push(line);
        }
        if is_from_library(line) {
            library_lines_left -= 1;
        }
    }
    visible_lines
}

#[test]
fn folds_repeated_lines() {
    let text = format!("a\na\n{}a\n", "b\n".repeat(1000));
    assert_eq!(fold_repetitions(&text), "a\na\nb (1000 times)\na\n");
}
