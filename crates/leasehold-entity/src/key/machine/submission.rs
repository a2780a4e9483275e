//! Converts the [`Ending`] of a turn into a [`Submission`]: the writes to commit, and the answer to send
//! afterwards. These functions need nothing of the key but its name.
//!
//! A *turn* is one run of a handler, for a call or for a *row* (a stored message, timer, task result or
//! alarm). A *receipt* is the stored reply of a call, which answers its retries.

use crate::{
    commit::{RowChange, Writes},
    database::{Alarm, Receipt, messages::Message, slot_of},
    error::turn_error,
    key::{
        CallId,
        handler::{AlarmChange, Outcome, Unreadable, Value},
        receipt::{self, KEEP_RECEIPT},
        row,
    },
    shard::Settings,
};
use bytes::Bytes;
use leasehold_core::AttemptId;
use leasehold_service::{
    Reason,
    extension::{Attempt, Header},
};
use std::{sync::Arc, time::Duration};

/// A call, as far as the machine needs to know it. Only the machine changes what these methods return.
pub(in crate::key) trait QueuedCall {
    fn header(&self) -> &Header;
    fn header_mut(&mut self) -> &mut Header;
    fn id(&self) -> &CallId;
    /// The name of the request's enum variant, if known.
    fn variant(&self) -> Option<&'static str>;
}

/// How a turn has ended.
pub(in crate::key) enum Ending {
    /// The handler has succeeded.
    Done(Outcome),
    /// The handler has failed, or has not run because an input was `unreadable`.
    Failed { error: String, unreadable: Option<Unreadable> },
    /// The handler has not run, and the message waits for a program that can read it and its state.
    Postponed { error: String, pause: Duration },
    /// The handler has not run, because the call has a receipt with this answer.
    Repeated(Result<Bytes, Reason>),
    /// The handler has not run, because the row keeps crashing the process. It becomes a dead letter with
    /// this error.
    SetAside(String),
}

/// What is to be committed for a turn, and what follows that commit.
pub(in crate::key) struct Submission {
    pub(in crate::key) writes: Writes,
    pub(in crate::key) events: Vec<Bytes>,
    /// The answer to a call. An error may reveal uncommitted state, so it too is sent only after the commit.
    /// For a row, this is an empty reply that is never sent.
    pub(in crate::key) answer: Result<Bytes, Reason>,
    /// Whether the row's *mark*, its stored crash count, must stay until the commit. If not, it is cleared at
    /// once.
    pub(in crate::key) keeps_mark: bool,
}

/// Whether an earlier attempt of the call may have been committed.
pub(super) fn may_have_receipt(call: &impl QueuedCall) -> bool {
    call.header().attempt != Attempt::First
}

/// Builds the submission of a call. Also returns the parsed value of the new state.
///
/// `keep_receipts` is the lifetime of receipts for ids that the user has chosen ([`Attempt::Once`]). Other
/// receipts, and those of erasures, last for [`KEEP_RECEIPT`].
pub(super) fn of_call(
    key: &str,
    call: &impl QueuedCall,
    ending: Ending,
    keep_receipts: Duration,
) -> (Submission, Option<Value>) {
    let answer = match ending {
        Ending::Done(outcome) if call.header().watch && outcome.has_effect() => {
            Err(turn_error("the request of a watch must have no effect"))
        }
        Ending::Done(outcome) => {
            let receipt = receipt_of(call, &outcome, keep_receipts);
            return from_outcome(key, outcome, receipt);
        }
        Ending::Repeated(answer) => answer,
        Ending::Failed { error, .. } | Ending::Postponed { error, .. } | Ending::SetAside(error) => {
            Err(turn_error(error))
        }
    };
    without_outcome(Writes::default(), answer)
}

/// Returns the receipt to store for a successful call, or `None` for an [`Attempt::First`] that only reads.
fn receipt_of(call: &impl QueuedCall, outcome: &Outcome, keep_receipts: Duration) -> Option<Receipt> {
    // A retry leaves a receipt even if it had no effect. Otherwise the delayed first attempt could still run
    // after it, and have one.
    if !outcome.has_effect() && !may_have_receipt(call) {
        return None;
    }
    // A receipt contains the entity's key. After an erasure, keep it only briefly, so that the key disappears
    // too.
    let erases = outcome.mail.as_ref().is_some_and(|mail| mail.erasure.is_some());
    let is_kept_long = call.header().attempt == Attempt::Once && !erases;
    Some(Receipt {
        id: call.id().stored().clone(),
        reply: receipt::encode(&outcome.reply, call.id(), call.variant()),
        keep: if is_kept_long { keep_receipts } else { KEEP_RECEIPT },
    })
}

/// Builds the submission of a row, and also returns the parsed value of the new state. A turn that succeeds
/// removes its row.
pub(super) fn of_row(
    key: &str,
    row: &Message,
    ending: Ending,
    settings: &Settings,
    new_id: impl FnOnce() -> AttemptId,
) -> (Submission, Option<Value>) {
    let writes = match ending {
        Ending::Done(mut outcome) => {
            remove_row(row, &mut outcome);
            return from_outcome(key, outcome, None);
        }
        Ending::Failed { error, .. } => row::failure(key, row, &error, settings.max_failures, new_id),
        Ending::Postponed { error, pause } => row::postpone(key, row, &error, pause, new_id),
        Ending::SetAside(cause) => row::dead_letter(settings.kind, key, row, &cause),
        // Only calls have this ending.
        Ending::Repeated(_) => Writes::default(),
    };
    without_outcome(writes, Ok(Bytes::new()))
}

/// Adds the deletion of the handled row to `outcome`, and sets the hop count of the messages that it sends.
fn remove_row(row: &Message, outcome: &mut Outcome) {
    if row.is_in_alarm_table() {
        // The alarm that has fired is removed, unless the turn has replaced it.
        if outcome.alarm == AlarmChange::Keep {
            outcome.alarm = AlarmChange::Cancel;
        }
    } else {
        let mail = outcome.mail.get_or_insert_default();
        mail.handled = Some(row.id);
        // The hops count the messages in one trace, so they restart with a new trace.
        mail.hops = if row::continues_trace(row) { row.hops.saturating_add(1) } else { 1 };
    }
}

/// Builds the submission of a successful turn.
fn from_outcome(key: &str, outcome: Outcome, receipt: Option<Receipt>) -> (Submission, Option<Value>) {
    let Outcome { state, value, alarm, mail, events, entry, reply, has_blanks: _ } = outcome;
    let writes = Writes {
        state,
        alarm: match alarm {
            AlarmChange::Keep => RowChange::Keep,
            AlarmChange::Set(delay) => RowChange::Set(Alarm { slot: slot_of(key), delay, failures: 0 }),
            AlarmChange::Cancel => RowChange::Delete,
        },
        receipt,
        mail: mail.map(Arc::from),
        entry: entry.map(Arc::from),
        held_bytes: reply.len() + events.iter().map(Bytes::len).sum::<usize>(),
    };
    (Submission { writes, events, answer: Ok(reply), keeps_mark: false }, value)
}

/// Builds a submission that leaves the state unchanged. `writes` may still reschedule or fail a row.
fn without_outcome(writes: Writes, answer: Result<Bytes, Reason>) -> (Submission, Option<Value>) {
    let writes = Writes { held_bytes: answer.as_ref().map_or(0, Bytes::len), ..writes };
    (Submission { writes, events: Vec::new(), answer, keeps_mark: false }, None)
}
