//! Collects the messages, timers and tasks of one *turn* (a run of a handler) or checkpoint until its commit,
//! and enforces their limits. Each becomes a row of the message table. Timers and tasks have a name, by which
//! they can be replaced or cancelled.

use super::{
    json::round_trip,
    mismatch::{Comparison, Mismatches},
    reading::{dropped_of_message, dropped_of_task},
};
use crate::{
    Entity, MAX_JSON_BYTES, Task, check_name,
    database::{
        messages::{Due, Mail, NewMessage},
        slot_of,
    },
};
use bytes::Bytes;
use leasehold_service::Protocol;
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;

/// How many new rows one commit may have. A change cannot be split, so all of them must fit into one request
/// to the database.
const MAX_ROWS: usize = 1024;
/// How many bytes the bodies of these rows may have, for the same reason.
const MAX_BYTES: usize = 1 << 20;
/// How many names one turn may set or cancel. Each new timer or task counts as one, so a turn with 1,024 new
/// timers can still cancel 1,024 others.
const MAX_NAMES: usize = 2 * MAX_ROWS;

/// The pending rows of one commit. Errors are deferred until [`finish`](Self::finish), so that methods like
/// `Turn::send` need not return a `Result`.
#[derive(Default)]
pub(crate) struct Outbox {
    /// The new rows, and the cancellations of stored ones.
    mail: Mail,
    /// How many of the new rows came before the latest [`cancel_all`](Self::cancel_all).
    rows_before_cancel_all: usize,
    /// The total size of the bodies of the new rows.
    bytes: usize,
    /// The first failure. No rows are added after it.
    failure: Option<String>,
}

/// The fields that timers and tasks have in addition to those of a message.
pub(crate) struct NamedRow<'a> {
    pub(crate) name: &'a str,
    pub(crate) due: Due,
    /// The kind of a task, and its idempotency key. `None` for a timer.
    pub(crate) task: Option<(&'static str, String)>,
}

/// Serializes a message or timer for an entity of type `To`. See [`encode_body`].
pub(super) fn message_body<To: Entity>(
    message: &To::Protocol,
    mismatches: &Mismatches,
) -> Result<Bytes, String> {
    encode_body("message", message, mismatches, dropped_of_message::<To>)
}

/// Serializes the result of a task. See [`encode_body`].
pub(super) fn result_body<E: Entity>(result: &E::Protocol, mismatches: &Mismatches) -> Result<Bytes, String> {
    encode_body("result", result, mismatches, dropped_of_message::<E>)
}

/// Serializes a task. See [`encode_body`].
pub(super) fn task_body<T: Task>(task: &T, mismatches: &Mismatches) -> Result<Bytes, String> {
    encode_body("task", task, mismatches, dropped_of_task)
}

/// Serializes the body of a new row. In strict mode, this also runs the reader's check for dropped fields, so
/// that the program never stores a row that it would later reject.
fn encode_body<T: Serialize + DeserializeOwned>(
    what: &str,
    value: &T,
    mismatches: &Mismatches,
    compare: fn(&[u8], &T) -> Comparison,
) -> Result<Bytes, String> {
    let (json, read_back) = round_trip(what, value)?;
    // A program that is not strict warns when it reads the row instead.
    if mismatches.is_strict {
        mismatches.admit_new_value(&compare(&json, &read_back).findings)?;
    }
    Ok(json)
}

impl Outbox {
    /// Adds a row for the entity `key`: a timer or task if there is a `named_row`, and otherwise a message.
    /// An invalid key, an error in `body` or an exceeded limit is recorded for [`finish`](Self::finish).
    pub(crate) fn push<To: Entity>(
        &mut self,
        key: &str,
        named_row: Option<NamedRow<'_>>,
        body: Result<Bytes, String>,
    ) {
        let name = named_row.as_ref().map(|named_row| named_row.name);
        let due = named_row.as_ref().map_or(Due::After(Duration::ZERO), |named_row| named_row.due);
        let task = named_row.and_then(|named_row| named_row.task);
        // A timer or task replaces the earlier one of its name.
        if let Some(name) = name {
            self.cancel(name);
        }
        if let Err(why) = check_name("key of a receiver", key) {
            return self.fail(why);
        }
        let body = match body {
            Ok(body) => body,
            Err(why) => return self.fail(why),
        };
        self.bytes += body.len();
        if self.mail.sent.len() >= MAX_ROWS || self.bytes > MAX_BYTES {
            self.fail(format!(
                "one commit may have {MAX_ROWS} new messages, timers and tasks, with {MAX_BYTES} bytes in all"
            ));
        }
        if self.failure.is_none() {
            self.mail.sent.push(NewMessage {
                kind: To::KIND,
                key: key.into(),
                slot: slot_of(key),
                name: name.map(Into::into),
                task,
                version: To::Protocol::VERSION.into(),
                body,
                due,
            });
        }
    }

    /// How many more rows with a body of this size fit.
    pub(crate) fn room_for(&self, bytes: usize) -> usize {
        if bytes > MAX_JSON_BYTES {
            return 0;
        }
        let free_rows = MAX_ROWS - self.mail.sent.len();
        let free_bytes = MAX_BYTES.saturating_sub(self.bytes);
        free_rows.min(free_bytes / bytes.max(1))
    }

    /// Cancels the timer or task of this name, whether it is stored or still in this outbox.
    /// An invalid name or an exceeded limit is recorded for [`finish`](Self::finish).
    pub(crate) fn cancel(&mut self, name: &str) {
        if let Err(why) = check_name("name of a timer or task", name) {
            self.fail(why);
        } else if self.mail.cancelled.iter().any(|earlier| &**earlier == name) {
            // The stored row is cancelled already, but this turn may have set the name since.
            self.remove_pending(name);
        } else if self.mail.cancelled.len() >= MAX_NAMES {
            self.fail(format!("one turn may set or cancel {MAX_NAMES} names"));
        } else {
            // No new row has this name, because `push` cancels each name before it adds the row.
            self.mail.cancelled.push(name.into());
        }
    }

    /// Removes the new row of this name, if there is one.
    fn remove_pending(&mut self, name: &str) {
        let Some(index) = self.mail.sent.iter().position(|new| new.name.as_deref() == Some(name)) else {
            return;
        };
        let removed = self.mail.sent.remove(index);
        self.bytes -= removed.body.len();
        if index < self.rows_before_cancel_all {
            self.rows_before_cancel_all -= 1;
        }
    }

    /// Cancels all timers and tasks that have been set so far.
    pub(crate) const fn cancel_all(&mut self) {
        self.mail.cancels_all = true;
        self.rows_before_cancel_all = self.mail.sent.len();
    }

    /// Records an error for [`finish`](Self::finish), unless there is an earlier one.
    pub(crate) fn fail(&mut self, why: String) {
        self.failure.get_or_insert(why);
    }

    /// Returns the new rows, or the first recorded error.
    pub(crate) fn check(&self) -> Result<&[NewMessage], String> {
        match &self.failure {
            Some(why) => Err(why.clone()),
            None => Ok(&self.mail.sent),
        }
    }

    /// Returns what is to be committed, or `None` if that is nothing. Fails with the first recorded error.
    pub(crate) fn finish(self) -> Result<Option<Box<Mail>>, String> {
        self.check()?;
        let mut mail = self.mail;
        // `cancel_all` also cancels the timers and tasks that this turn has set before it. Its messages are
        // still sent.
        mail.sent.extract_if(..self.rows_before_cancel_all, |new| new.name.is_some()).for_each(drop);
        let is_empty = mail.sent.is_empty() && mail.cancelled.is_empty() && !mail.cancels_all;
        if is_empty { Ok(None) } else { Ok(Some(Box::new(mail))) }
    }
}
