//! The retry policy for a *row* (a stored message, timer, task or alarm) that has failed or could not run:
//! how long it pauses, and when it becomes a dead letter. Both the [machine](super::machine) and the runs of
//! tasks use it.
//!
//! The alarm table has no column for an error, so an alarm's error is stored as a *receipt*, in the table of
//! stored replies. The argument `new_id` names that receipt, and is not called for any other row.

use super::handler::Unreadable;
use crate::{
    commit::{RowChange, Writes},
    database::{
        Alarm, Receipt,
        messages::{ALARM_ERROR, Due, Mail, Message, NewMessage, RowType, Update},
        slot_of,
    },
    shard::{CrashCounts, MAX_CRASHES},
};
use leasehold_core::AttemptId;
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

/// The cap on the backoff of failing work, so that it resumes soon after the cause is fixed.
const LONGEST_RETRY_PAUSE: Duration = Duration::from_mins(5);
/// The error of an alarm is kept for much longer than its longest pause, so that a failing alarm always shows
/// one.
const KEEP_ALARM_ERROR: Duration = Duration::from_hours(1);
/// Work that was running at this many crashes backs off as if it had failed, although it may not be their
/// cause. A few kills are common, and must not delay it.
const MAX_INTERRUPTIONS: i64 = 4;
/// How long after it was sent an unreadable message waits for a program that can read it. That is enough for
/// a deploy. The wait needs a limit, because the message blocks the later ones of its key.
const MAX_WAIT_FOR_DEPLOY: Duration = Duration::from_hours(1);
/// Work that cannot be read pauses at least as long as after a first failure, because each attempt costs a
/// commit.
const SHORTEST_UNREADABLE_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause of unreadable work. It is below [`LONGEST_RETRY_PAUSE`], because a newly deployed
/// program that can read the work must wait out the pause too.
const LONGEST_UNREADABLE_PAUSE: Duration = Duration::from_mins(1);
/// A longer chain of messages continues in a linked trace. Otherwise an endless chain would produce an
/// endless trace.
const HOPS_PER_TRACE: i64 = 32;

/// Whether a *suspect*, which is work that may have crashed a process, may run again.
pub(super) enum Verdict {
    /// The work runs as usual.
    Run,
    /// The work runs as soon as the precaution is committed.
    RunAfter(Precaution),
    /// The work keeps crashing the process. The text is the error of its dead letter.
    SetAside(String),
}

/// Postpones a suspect in the database before it runs. If the process crashes again, the next one does not
/// retry it at once.
pub(super) struct Precaution {
    pub(super) error: String,
    pub(super) pause: Duration,
}

/// Decides from its crash counts whether work that may have crashed the process runs again.
///
/// `interruptions` counts all runs that a crash has cut short, and `crashes` only those in which the work's
/// own code was executing.
pub(super) fn verdict(counts: CrashCounts) -> Verdict {
    let CrashCounts { crashes, interruptions } = counts;
    if crashes >= MAX_CRASHES {
        return Verdict::SetAside(format!(
            "its process has ended {crashes} times while its code ran, as by an abort, a stack overflow or a \
            lack of memory"
        ));
    }
    // Discount `MAX_INTERRUPTIONS` interruptions for each crash within the work's own code. Such work will
    // probably soon be a dead letter, and backing off would only delay that. So the backoff starts at 4
    // interruptions without such a crash, and at 8 with one.
    let unexplained = interruptions - MAX_INTERRUPTIONS * crashes;
    if unexplained < MAX_INTERRUPTIONS {
        return Verdict::Run;
    }
    let error = format!("its process has ended during {interruptions} of its runs");
    Verdict::RunAfter(Precaution { error, pause: retry_pause(unexplained) })
}

/// Whether the span of a row's turn is a child of its sender's span, rather than only linked to it.
pub(super) fn continues_trace(row: &Message) -> bool {
    let has_waited = row.failures != 0 || row.is_alarm() || matches!(row.row_type, RowType::Timer { .. });
    let is_trace_full = row.hops != 0 && row.hops % HOPS_PER_TRACE == 0;
    !has_waited && !is_trace_full
}

/// Whether one more failure makes the row a dead letter. That applies only to messages, because no other row
/// holds up later ones.
pub(super) fn is_last_try(row: &Message, max_failures: u32) -> bool {
    row.is_message() && row.failures.saturating_add(1) >= max_failures.into()
}

/// Returns the writes that count a failure. They pause the row, or make it a dead letter after its last try.
pub(super) fn failure(
    key: &str,
    row: &Message,
    error: &str,
    max_failures: u32,
    new_id: impl FnOnce() -> AttemptId,
) -> Writes {
    if is_last_try(row, max_failures) {
        return update_row(row, row.failures.saturating_add(1), error, None);
    }
    failure_with_pause(key, row, error, retry_pause(row.failures), new_id)
}

/// Returns the writes that count a failure, and schedule the retry after `pause`.
pub(super) fn failure_with_pause(
    key: &str,
    row: &Message,
    error: &str,
    pause: Duration,
    new_id: impl FnOnce() -> AttemptId,
) -> Writes {
    pause_row(key, row, row.failures.saturating_add(1), error, pause, new_id)
}

/// Whether to postpone an unreadable row without using up an attempt, because another version of the program
/// may be able to read it, as during a deploy. All of these must hold:
///
/// * The row is a message. Other rows have unlimited attempts anyway.
/// * A program wrote the unreadable data. A body sent from SQL has no version, and may simply be malformed.
/// * The message is younger than [`MAX_WAIT_FOR_DEPLOY`].
pub(super) fn awaits_other_program(row: &Message, unreadable: Unreadable, now: SystemTime) -> bool {
    let is_from_program = unreadable == Unreadable::State || row.version.is_some();
    // Without its age, a message could hold up its key for ever.
    let is_young = age(row, now).is_some_and(|age| age < MAX_WAIT_FOR_DEPLOY);
    row.is_message() && is_from_program && is_young
}

/// Returns the retry delay for unreadable work: a quarter of its age, clamped to between 1 s and 1 min. For
/// example, a row sent 2 min ago waits 30 s. Using the age makes the delay grow although no failures are
/// counted. A row of unknown age gets the longest delay.
pub(super) fn unreadable_pause(row: &Message, now: SystemTime) -> Duration {
    match age(row, now) {
        Some(age) => (age / 4).clamp(SHORTEST_UNREADABLE_PAUSE, LONGEST_UNREADABLE_PAUSE),
        None => LONGEST_UNREADABLE_PAUSE,
    }
}

/// The time since a row was sent. A row of the alarm table has none.
fn age(row: &Message, now: SystemTime) -> Option<Duration> {
    row.sent_at.map(|sent_at| now.duration_since(sent_at).unwrap_or_default())
}

/// Returns the writes that delay a row by `pause`. Its failure count stays as it is, except that a message or
/// alarm that has never failed gets a count of one.
pub(super) fn postpone(
    key: &str,
    row: &Message,
    error: &str,
    pause: Duration,
    new_id: impl FnOnce() -> AttemptId,
) -> Writes {
    // With a count of zero, a message would be due despite its pause, and an alarm would not show as failing.
    let min_failures = if row.is_message() || row.is_in_alarm_table() { 1 } else { 0 };
    let failures = row.failures.max(min_failures);
    pause_row(key, row, failures, error, pause, new_id)
}

/// Returns the writes that make a row a dead letter.
pub(super) fn dead_letter(kind: &'static str, key: &str, row: &Message, error: &str) -> Writes {
    if !row.is_in_alarm_table() {
        return update_row(row, row.failures.saturating_add(1), error, None);
    }
    // The alarm table cannot hold dead letters. So the alarm is deleted, and replaced by a message that is
    // never due, under the empty name, which no user can choose. A new row cannot have an error, so the error
    // goes into its body.
    let name = Arc::<str>::from("");
    let letter = NewMessage {
        kind,
        key: key.into(),
        slot: slot_of(key),
        name: Some(name.clone()),
        task: None,
        version: 0,
        body: serde_json::Value::from(format!("the alarm: {error}")).to_string().into(),
        due: Due::Never,
    };
    let mail = Mail { cancelled: vec![name], sent: vec![letter], ..Mail::default() };
    Writes { alarm: RowChange::Delete, mail: Some(mail.into()), ..Writes::default() }
}

/// Returns the writes that store a row's failure count and error, and make it due again after `pause`.
fn pause_row(
    key: &str,
    row: &Message,
    failures: i64,
    error: &str,
    pause: Duration,
    new_id: impl FnOnce() -> AttemptId,
) -> Writes {
    if !row.is_in_alarm_table() {
        return update_row(row, failures, error, Some(pause));
    }
    // The error is stored as a receipt, which lets it expire, and be erased with its key.
    let receipt = Receipt {
        id: format!("{ALARM_ERROR}{}", new_id().to_hex()).into(),
        reply: serde_json::Value::from(error).to_string().into(),
        keep: KEEP_ALARM_ERROR,
    };
    let alarm = Alarm { slot: slot_of(key), delay: pause, failures };
    Writes { alarm: RowChange::Set(alarm), receipt: Some(receipt), ..Writes::default() }
}

/// Returns the writes that update a row of the table of messages. Without a pause, it becomes a dead letter.
fn update_row(row: &Message, failures: i64, error: &str, pause: Option<Duration>) -> Writes {
    let mail = Mail { update: Some(Update::failure(row.id, failures, error, pause)), ..Mail::default() };
    Writes { mail: Some(mail.into()), ..Writes::default() }
}

/// Returns the pause before a retry, which doubles with each failure: 1 s, 2 s, 4 s, and so on.
fn retry_pause(failures: i64) -> Duration {
    let times = u32::try_from(failures.max(0)).unwrap_or(u32::MAX);
    leasehold_core::backoff::doubled(Duration::from_secs(1), times, LONGEST_RETRY_PAUSE)
}
