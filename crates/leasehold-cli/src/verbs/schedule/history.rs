//! `schedule history`: open slots and the latest runs, each with its failed attempts.
//!
//! A *slot* is one time at which the schedule is due. It is *open* while it runs or waits for a retry. The
//! data comes from the schedule's *ledger*, its record in the store.

use crate::{
    cli::{Common, History},
    escape,
    exit::Exit,
    say,
    session::Session,
    verbs::{
        on_failure::failure_reason,
        scheduled::ledger_of,
        status::{json, runs::Schedule, table},
    },
};
use leasehold::schedule::{FailedAttempt, PastRun, Slot, SlotOutcome};
use leasehold_core::schedule::{Ledger, OpenRun};
use serde::Serialize;

const HEADINGS: [&str; 6] = ["SLOT", "OUTCOME", "ATTEMPTS", "REPLICA", "ENDED", "WHY"];
/// Why an open run has crashed.
pub(crate) const NOT_TAKEN_OVER: &str = "its process ended, or lost the lease; no replica has taken over yet";

/// A run as `--json` shows it.
#[derive(Serialize)]
pub(crate) struct Row {
    slot: Slot,
    /// How the run ended, or `running`, `waiting` or `crashed` if its slot is open.
    outcome: &'static str,
    attempts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    replica: Option<String>,
    /// When the last attempt ended. Here and in `retry_at`, `Slot` serves as a plain timestamp.
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<Slot>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_at: Option<Slot>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    manual: bool,
    /// The failed attempts, the latest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failed_attempts: Vec<Attempt>,
}

/// A failed attempt as `--json` shows it.
#[derive(Serialize)]
struct Attempt {
    attempt: u32,
    outcome: &'static str,
    replica: String,
    ended: Slot,
    why: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    stderr: Option<String>,
}

/// Prints the history of one schedule. Kept standard error is included only with `--stderr`.
pub(super) async fn history(args: History, common: Common) -> Result<Exit, Exit> {
    let session = Session::open_to_read(common).await?;
    let name = session.resolve_name(&args.named.name).await?;
    let ledger = ledger_of(&session, &name).await?.ledger;
    let mut schedule = Schedule::new(name, (*ledger).clone());
    // The history is of use without the leases, so an error does not hide it.
    let _ = schedule.read_leases(&session.store).await;
    let mut rows = rows(&schedule);
    let mut has_stderr = false;
    for attempt in rows.iter_mut().flat_map(|row| &mut row.failed_attempts) {
        has_stderr |= attempt.stderr.is_some();
        if !args.stderr {
            attempt.stderr = None;
        }
    }
    let exit = say::answer(&if args.named.json { json(&rows) } else { render_text(&rows) }, Exit::Done);
    match (args.stderr, has_stderr) {
        (false, true) => say::to_a_person("--stderr shows the last lines of standard error"),
        (true, false) => say::to_a_person("no standard error is kept; a job needs --keep-stderr for that"),
        _ => {}
    }
    Ok(exit)
}

/// Returns the open slots, and then the finished ones. The latest is first.
pub(crate) fn rows(schedule: &Schedule) -> Vec<Row> {
    let ledger = &schedule.ledger;
    let mut rows = Vec::new();
    for run in ledger.runs.iter().rev() {
        let mut row = Row::from_open_run(run, ledger);
        // The replica of an attempt in progress is recorded in the lease, and not in the ledger.
        if let Some(attempt) = schedule.attempt(run) {
            row.replica = attempt.replica.as_ref().map(ToString::to_string);
            if attempt.has_crashed {
                row.outcome = SlotOutcome::Crashed.as_str();
                row.why = Some(NOT_TAKEN_OVER.into());
            }
        }
        rows.push(row);
    }
    rows.extend(ledger.finished().map(|run| Row::from_past_run(run, ledger)));
    rows
}

impl Row {
    /// Creates a row without the details from the ledger, such as the replica and the failed attempts.
    pub(super) fn from_outcome(slot: Slot, outcome: &SlotOutcome, attempts: u32) -> Self {
        Self {
            slot,
            outcome: outcome.as_str(),
            attempts,
            replica: None,
            ended: None,
            why: failure_reason(outcome),
            retry_at: None,
            manual: false,
            failed_attempts: Vec::new(),
        }
    }

    fn from_past_run(run: &PastRun, ledger: &Ledger) -> Self {
        Self {
            replica: Some(run.replica.to_string()),
            ended: Some(run.ended),
            manual: run.is_manual(),
            failed_attempts: ledger.failed_attempts(run).into_iter().map(Attempt::new).collect(),
            ..Self::from_outcome(run.slot, &run.outcome, run.attempts)
        }
    }

    fn from_open_run(run: &OpenRun, ledger: &Ledger) -> Self {
        let last_attempt = ledger.past.iter().find(|past| past.slot == run.slot && !past.is_manual());
        let row = match last_attempt {
            // The same fencing token means that no attempt has begun since, so show how this one ended.
            Some(past) if past.fence == run.fence => Self::from_past_run(past, ledger),
            _ => {
                // `Done` is a placeholder without a failure reason. The outcome is replaced below.
                let mut row = Self::from_outcome(run.slot, &SlotOutcome::Done, run.attempts);
                if let Some(past) = last_attempt {
                    row.failed_attempts = Self::from_past_run(past, ledger).failed_attempts;
                }
                row
            }
        };
        let outcome = if run.retry_at.is_some() { "waiting" } else { "running" };
        Self { outcome, retry_at: run.retry_at, ..row }
    }

    fn cells(&self) -> [String; HEADINGS.len()] {
        let outcome = match self.retry_at {
            Some(at) => format!("{} until {at}", self.outcome),
            None if self.manual => format!("{} (manual)", self.outcome),
            None => self.outcome.to_owned(),
        };
        let replica = self.replica.clone().unwrap_or_else(table::none);
        let ended = self.ended.map_or_else(table::none, |at| at.to_string());
        let why = self.why.clone().unwrap_or_else(table::none);
        [self.slot.to_string(), outcome, self.attempts.to_string(), replica, ended, why]
    }

    /// Returns whether the run's own line already shows this attempt.
    fn shows(&self, attempt: &Attempt) -> bool {
        self.attempts == attempt.attempt
            && self.ended == Some(attempt.ended)
            && self.why.as_ref() == Some(&attempt.why)
    }
}

impl Attempt {
    fn new(FailedAttempt { run, output, .. }: FailedAttempt) -> Self {
        Self {
            attempt: run.attempts,
            outcome: run.outcome.as_str(),
            replica: run.replica.to_string(),
            ended: run.ended,
            why: failure_reason(&run.outcome).unwrap_or_default(),
            stderr: output.as_deref().map(str::to_owned),
        }
    }

    fn cells(&self) -> [String; HEADINGS.len()] {
        let Self { attempt, outcome, replica, ended, why, .. } = self;
        [
            format!("  attempt {attempt}"),
            (*outcome).to_owned(),
            table::none(),
            replica.clone(),
            ended.to_string(),
            why.clone(),
        ]
    }
}

/// One line of the table.
pub(crate) struct Line<'a> {
    pub(crate) cells: [String; HEADINGS.len()],
    /// The last lines of the attempt's standard error, if it was kept.
    pub(crate) stderr: Option<&'a str>,
}

/// Returns a line for each run, followed by one for each of its earlier attempts.
pub(crate) fn lines(rows: &[Row]) -> Vec<Line<'_>> {
    let mut lines = Vec::new();
    for row in rows {
        let (last_stderr, earlier) = match row.failed_attempts.split_first() {
            Some((last, earlier)) if row.shows(last) => (last.stderr.as_deref(), earlier),
            _ => (None, &row.failed_attempts[..]),
        };
        lines.push(Line { cells: row.cells(), stderr: last_stderr });
        lines.extend(
            earlier.iter().map(|attempt| Line { cells: attempt.cells(), stderr: attempt.stderr.as_deref() }),
        );
    }
    lines
}

/// Renders the table, with each attempt's standard error below its line.
fn render_text(rows: &[Row]) -> String {
    let lines = lines(rows);
    let table = table::render(HEADINGS, lines.iter().map(|line| line.cells.clone()));
    let mut table_lines = table.split_inclusive('\n');
    let headings = table_lines.next().unwrap_or_default();
    let mut text = headings.to_owned();
    for (table_line, line) in table_lines.zip(&lines) {
        text.push_str(table_line);
        for stderr_line in line.stderr.unwrap_or_default().lines() {
            text += &format!("    | {}\n", escape::lines(stderr_line));
        }
    }
    text
}
