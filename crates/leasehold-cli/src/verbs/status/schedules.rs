//! Schedules in the output of `status`: when each is due next, what runs now, and how the last run ended.
//!
//! A *slot* is one time at which a schedule is due. The *ledger* is the store's record of its slots.

use super::{
    runs::Schedule,
    table::{self, none},
};
use crate::verbs::timetable::now;
use leasehold_core::schedule::Slot;
use serde::Serialize;

/// One schedule as `--json` shows it. [`Slot`] also serves as a plain timestamp, and is written in RFC 3339.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    schedule: String,
    /// The timetable, such as `30 2 * * * in Europe/Berlin`, `every 5m` or `external`.
    due: String,
    /// How often each slot is guaranteed to run, such as at most once.
    promise: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<Slot>,
    /// Slots that are running or waiting for a retry.
    open: Vec<OpenSlot>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<LastRun>,
    /// How many slots failed in a row.
    failures: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    paused: Option<PauseInfo>,
    /// The revision of the schedule's definition, as set by `--revision`.
    revision: u32,
    /// When the last successful run ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_success: Option<Slot>,
    /// The oldest slot that has no outcome yet, if the schedule is behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    overdue: Option<Slot>,
    /// Whether the ledger has decided slots well ahead of this host's clock, which indicates clock skew.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    ahead: bool,
    /// When the schedule was retired (deliberately taken out of use), unless a replica has served it since.
    #[serde(skip_serializing_if = "Option::is_none")]
    retired: Option<Slot>,
}

/// A slot that is running or, if `retry_at` is set, waiting for a retry.
#[derive(Debug, Serialize)]
struct OpenSlot {
    slot: Slot,
    attempt: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_at: Option<Slot>,
    /// Whether its process has ended or lost the lease, and no replica has taken over.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    crashed: bool,
}

/// The most recent finished run.
#[derive(Debug, Serialize)]
struct LastRun {
    slot: Slot,
    outcome: &'static str,
    attempts: u32,
    replica: String,
    ended: Slot,
}

/// Who paused the schedule, why and when.
#[derive(Debug, Serialize)]
struct PauseInfo {
    by: String,
    reason: String,
    since: Slot,
}

impl Row {
    pub(crate) fn of(schedule: &Schedule) -> Self {
        let Schedule { name, ledger, .. } = schedule;
        let now = now();
        let open = ledger.runs.iter().map(|run| OpenSlot {
            slot: run.slot,
            attempt: run.attempts,
            retry_at: run.retry_at,
            crashed: schedule.attempt(run).is_some_and(|attempt| attempt.has_crashed),
        });
        Self {
            schedule: name.to_string(),
            due: ledger.definition.timetable.to_string(),
            promise: ledger.definition.promise.as_str(),
            next: ledger.definition.timetable.next(now.max(ledger.through)),
            open: open.collect(),
            last: ledger.finished().next().map(|run| LastRun {
                slot: run.slot,
                outcome: run.outcome.as_str(),
                attempts: run.attempts,
                replica: run.replica.to_string(),
                ended: run.ended,
            }),
            revision: ledger.definition.revision,
            last_success: ledger.last_success(),
            overdue: ledger.overdue(now),
            ahead: ledger.is_ahead(now),
            retired: ledger.retired_at(),
            failures: ledger.failures,
            paused: ledger.paused.as_ref().map(|paused| PauseInfo {
                by: paused.by.to_string(),
                reason: paused.reason.to_string(),
                since: paused.since,
            }),
        }
    }

    fn cells(&self) -> [String; 7] {
        let open = self.open.iter().map(|open| match open.retry_at {
            Some(at) => format!("{} again at {at}", open.slot),
            None if open.crashed => format!("{} crashed", open.slot),
            None => open.slot.to_string(),
        });
        let open: Vec<_> = open.collect();
        [
            self.schedule.clone(),
            match self.revision {
                0 => self.due.clone(),
                revision => format!("{}, revision {revision}", self.due),
            },
            self.next_cell(),
            if open.is_empty() { none() } else { open.join(", ") },
            self.last.as_ref().map_or_else(none, |last| format!("{} {}", last.slot, last.outcome)),
            self.last.as_ref().map_or_else(none, |last| last.replica.clone()),
            self.last_success.map_or_else(none, |at| at.to_string()),
        ]
    }

    /// Returns the NEXT column: the next slot, or the reason why none is expected.
    fn next_cell(&self) -> String {
        if let Some(slot) = self.overdue {
            return format!("overdue since {slot}");
        }
        if let Some(at) = self.retired {
            return format!("retired since {at}");
        }
        let next = match &self.paused {
            Some(paused) => format!("paused by {}: {}", paused.by, paused.reason),
            None => self.next.map_or_else(none, |next| next.to_string()),
        };
        if self.ahead { format!("{next} (the ledger is ahead of this clock)") } else { next }
    }
}

/// Renders a table with a line for each schedule. Empty if there are none.
pub(super) fn text(rows: &[Row]) -> String {
    table::render(
        ["SCHEDULE", "DUE", "NEXT", "RUNNING", "LAST", "REPLICA", "SUCCEEDED"],
        rows.iter().map(Row::cells),
    )
}
