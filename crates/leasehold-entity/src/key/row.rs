//! What becomes of a message, timer, task or alarm that has had no turn with an effect.

use super::{handler::Unreadable, receipt::ALARM_ERROR};
use crate::{
    commit::Writes,
    database::{
        Alarm, Receipt,
        messages::{Due, Mail, Message, NewMessage, Update},
        slot_of,
    },
};
use leasehold::store::AttemptId;
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

const LONGEST_RETRY_PAUSE: Duration = Duration::from_mins(5);
const KEEP_ALARM_ERROR: Duration = Duration::from_hours(1);
/// Work whose runs have so often ended with their process pauses as after failures, although it may be innocent.
const INTERRUPTIONS: i64 = 4;
/// For so long after it was sent, a message waits for a program that can read it. No deploy takes longer, and it holds up its key.
const AWAIT_PROGRAM_FOR: Duration = Duration::from_hours(1);
/// The pause of such work is a quarter of its age, within these bounds. It delays the program that can read the work, too.
const UNREADABLE_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));
/// A longer chain of messages continues in a linked trace.
const HOPS_OF_A_TRACE: i64 = 32;

/// Whether its turn is a child of the one that has sent it.
pub(super) fn continues_trace(row: &Message) -> bool {
    row.failures == 0
        && !matches!(row.trigger(), "timer" | "alarm")
        && (row.hops == 0 || row.hops % HOPS_OF_A_TRACE != 0)
}

/// Only a message holds up others, so failures make nothing else a dead letter.
pub(super) fn is_last_try(row: &Message, max_failures: u32) -> bool {
    row.name.is_none() && row.failures.saturating_add(1) >= max_failures.into()
}

pub(super) fn failure(key: &str, row: &Message, error: &str, max_failures: u32) -> Writes {
    let pause = (!is_last_try(row, max_failures)).then(|| retry_pause(row.failures));
    move_row(key, row, row.failures.saturating_add(1), error, pause)
}

/// For a task that has chosen its pause.
pub(super) fn failure_with_pause(key: &str, row: &Message, error: &str, pause: Duration) -> Writes {
    move_row(key, row, row.failures.saturating_add(1), error, Some(pause))
}

/// Whether a row whose turn this program could not begin may be meant for another program, as during a deploy, and must not use up
/// its attempts. Timers, results and alarms have no limit of attempts. A message from SQL may be a mistake, which no program can read.
pub(super) fn awaits_other_program(row: &Message, unreadable: Unreadable, now: SystemTime) -> bool {
    let is_from_program = unreadable == Unreadable::State || row.version.is_some();
    // Without its age, a message could hold up its key for ever.
    let is_young = age(row, now).is_some_and(|age| age < AWAIT_PROGRAM_FOR);
    row.name.is_none() && is_from_program && is_young
}

pub(super) fn unreadable_pause(row: &Message, now: SystemTime) -> Duration {
    let (shortest, longest) = UNREADABLE_PAUSE;
    age(row, now).map_or(longest, |age| (age / 4).clamp(shortest, longest))
}

/// The functions of release 0.1.5 do not tell it.
fn age(row: &Message, now: SystemTime) -> Option<Duration> {
    row.sent_at.map(|sent_at| now.duration_since(sent_at).unwrap_or_default())
}

/// Lets a row pause, and counts no further failure.
pub(super) fn put_off(key: &str, row: &Message, error: &str, pause: Duration) -> Writes {
    // Without a failure, a message counts as due, and an alarm shows no trouble.
    let needs_failure = row.name.is_none() || row.is_set_alarm();
    move_row(key, row, row.failures.max(needs_failure.into()), error, Some(pause))
}

pub(super) fn dead_letter(kind: &'static str, key: &str, row: &Message, error: &str) -> Writes {
    let mut writes = move_row(key, row, row.failures.saturating_add(1), error, None);
    if row.is_set_alarm() {
        // The table of alarms has no dead letters, so one among the messages stands for it. A new row has no error, but a body.
        let (name, body) =
            (Arc::<str>::from(""), serde_json::Value::from(format!("the alarm: {error}")).to_string().into());
        let (cancelled, name, slot) = (vec![name.clone()], Some(name), slot_of(key));
        let sent = vec![NewMessage {
            kind,
            key: key.into(),
            slot,
            name,
            task: None,
            version: 0,
            body,
            due: Due::Never,
        }];
        writes.mail = Some(Mail { cancelled, sent, ..Mail::default() }.into());
    }
    writes
}

/// To be committed before the run, so that one more crash finds the row put off.
pub(super) fn precaution(key: &str, row: &Message, crashes: i64, interruptions: i64) -> Option<Writes> {
    // Work that has crashed itself is likely to be set aside soon, although other such work interrupts it.
    let unexplained = interruptions - INTERRUPTIONS * crashes;
    (unexplained >= INTERRUPTIONS).then(|| {
        let error = format!("its process has ended during {interruptions} of its runs");
        put_off(key, row, &error, retry_pause(unexplained))
    })
}

/// Without a pause, the row becomes a dead letter, and an alarm goes.
fn move_row(key: &str, row: &Message, failures: i64, error: &str, pause: Option<Duration>) -> Writes {
    if row.is_set_alarm() {
        // Release 0.1.5 could not write to a table of alarms with a further column. A receipt also expires, and is erased with its key.
        let receipt = pause.map(|_| Receipt {
            id: format!("{ALARM_ERROR}{}", AttemptId::random().to_hex()).into(),
            reply: serde_json::Value::from(error).to_string().into(),
            keep: KEEP_ALARM_ERROR,
        });
        return Writes {
            alarm: Some(pause.map(|delay| Alarm { slot: slot_of(key), delay, failures })),
            receipt,
            ..Writes::default()
        };
    }
    let update = Some(Update::failure(row.id, failures, error, pause));
    Writes { mail: Some(Mail { update, ..Mail::default() }.into()), ..Writes::default() }
}

/// 1 s, 2 s, 4 s, and so on.
fn retry_pause(failures: i64) -> Duration {
    Duration::from_secs(1 << failures.clamp(0, 16)).min(LONGEST_RETRY_PAUSE)
}
