//! Builds the arguments of the SQL functions for messages, timers and tasks, and reads their results.
//!
//! A batch has one *part* for each shard that it writes. An *erasure* removes a key's waiting messages, dead
//! letters and history.

use super::{get, json_text};
use crate::database::{
    Fault, Part, duration_of, history,
    messages::{Backlog, Due, Found, Mail, Mailbox, Message, NewMessage, Position, RowType, Update},
    millis,
};
use bytes::Bytes;
use serde_json::{Value, json};
use std::{collections::HashSet, sync::Arc, time::Duration};
use tokio_postgres::{Row, types::ToSql};

/// The parameters that `commit_messages` has beyond those of `commit_batch`. The `h_` arrays describe the
/// handled rows, which it deletes, and the `m_` arrays the rows that it inserts.
pub(super) const COMMIT: &str = "h_part bigint[], h_key text[], h_id bigint[],
    m_part bigint[], m_sender text[], m_trace text[], m_hops bigint[], m_kind text[], m_key text[], \
    m_slot bigint[], m_name text[],
    m_task text[], m_task_id text[], m_version bigint[], m_body text[], m_is_time boolean[], \
    m_millis bigint[],
    updates text, erasures text, cancellations text";

/// The column of `read_due_messages` with the type of a task. It is NULL for all other rows.
pub(super) const TASK_COLUMN: usize = 5;

/// The value of one parameter of a function.
pub(super) type Argument<'a> = Box<dyn ToSql + Send + Sync + 'a>;

/// The writes of one handler run to the `message` table. A key can have several in a part.
#[derive(Clone, Copy)]
struct Change<'a> {
    /// The position of its part in the batch, counted from 1.
    part: i64,
    key: &'a str,
    mail: &'a Mail,
}

/// A new row, and the change that sends it.
#[derive(Clone, Copy)]
struct Insert<'a> {
    change: Change<'a>,
    row: &'a NewMessage,
}

/// Returns the values for [`COMMIT`].
pub(super) fn arguments(parts: &[Part]) -> Vec<Argument<'_>> {
    let mut changes = Vec::new();
    let mut inserts = Vec::new();
    for (position, part) in (1..).zip(parts) {
        changes.extend(part.mail.iter().map(|(key, mail)| Change { part: position, key, mail }));
        inserts.extend(surviving_rows(position, part));
    }
    let handled: Vec<_> = changes.iter().copied().filter(|change| change.mail.handled.is_some()).collect();
    let entries_per_erasure = history::entries_per_erasure(history::count_erasures(parts));
    vec![
        column(&handled, |change| change.part),
        column(&handled, |change| change.key),
        column(&handled, |change| change.mail.handled),
        column(&inserts, |insert| insert.change.part),
        column(&inserts, |insert| insert.change.key),
        column(&inserts, |insert| insert.change.mail.trace.as_deref()),
        column(&inserts, |insert| insert.change.mail.hops),
        column(&inserts, |insert| insert.row.kind),
        column(&inserts, |insert| &*insert.row.key),
        column(&inserts, |insert| i64::from(insert.row.slot)),
        column(&inserts, |insert| insert.row.name.as_deref()),
        column(&inserts, |insert| insert.row.task.as_ref().map(|(task_type, _)| *task_type)),
        column(&inserts, |insert| insert.row.task.as_ref().map(|(_, id)| id.as_str())),
        column(&inserts, |insert| insert.row.version),
        column(&inserts, |insert| json_text(&insert.row.body)),
        column(&inserts, |insert| matches!(insert.row.due, Due::At(_))),
        column(&inserts, |insert| insert.row.due.millis()),
        json_array(changes.iter().filter_map(Change::update)),
        json_array(changes.iter().filter_map(|change| change.erasure(entries_per_erasure))),
        json_array(changes.iter().flat_map(Change::cancellations)),
    ]
}

/// Updates, erasures and cancellations are rare, so they are passed as JSON records instead of one array per
/// column.
impl Change<'_> {
    /// The record of the change's update to an existing row, if it has one.
    fn update(&self) -> Option<Value> {
        let Self { part, key, mail } = self;
        let record = match mail.update.as_ref()? {
            Update::Failure { id, failures, error, pause } => json!({
                "part": part, "key": key, "id": id, "millis": pause.map(millis), "failures": failures,
                "error": error
            }),
            // A task's result is due at once, and starts with no failures.
            Update::Result { id, version, body } => json!({
                "part": part, "key": key, "id": id, "millis": 0, "failures": 0,
                "body": json_text(body), "version": version, "trace": mail.trace,
            }),
        };
        Some(record)
    }

    /// The record of the change's erasure, if it has one. The commit deletes at most `entries` history
    /// entries besides the key's latest one.
    fn erasure(&self, entries: u32) -> Option<Value> {
        let Self { part, key, mail } = self;
        let erasure = mail.erasure.as_ref()?;
        Some(json!({
            "part": part, "key": key, "slot": erasure.slot, "id": erasure.call_id,
            "millis": millis(erasure.keep), "entries": entries,
        }))
    }

    /// The records of the change's cancellations. A record without a name cancels all timers and tasks of the
    /// key.
    fn cancellations(&self) -> Vec<Value> {
        let Self { part, key, mail } = self;
        let mut records = Vec::new();
        for name in &mail.cancelled {
            records.push(json!({ "part": part, "key": key, "name": name }));
        }
        if mail.cancels_all {
            records.push(json!({ "part": part, "key": key, "name": null }));
        }
        records
    }
}

/// Returns the new rows of a part, without those that a later change in the same part removes. The SQL
/// function inserts after it deletes, so it would keep them.
fn surviving_rows(position: i64, part: &Part) -> Vec<Insert<'_>> {
    let mut inserts = Vec::new();
    for key_changes in part.mail.chunk_by(|(key, _), (next_key, _)| key == next_key).rev() {
        // The changes are visited backwards, so these three tell what the later ones do.
        let mut cancelled = HashSet::<&str>::new();
        let mut cancels_all = false;
        let mut erases = false;
        for (key, mail) in key_changes.iter().rev() {
            for row in mail.sent.iter().rev() {
                // Timers and tasks have names, and are removed by a cancellation. A message is removed only
                // if the key sent it to itself and is then erased.
                let is_removed = match &row.name {
                    Some(name) => cancels_all || cancelled.contains(&**name),
                    None => erases && row.kind == &*part.kind && row.key == *key,
                };
                if !is_removed {
                    inserts.push(Insert { change: Change { part: position, key, mail }, row });
                }
            }
            cancelled.extend(mail.cancelled.iter().map(|name| &**name));
            cancels_all |= mail.cancels_all;
            erases |= mail.erasure.is_some();
        }
    }
    inserts.reverse();
    inserts
}

/// Builds an array argument with one value of each row.
pub(super) fn column<'a, R: Copy, T: ToSql + Send + Sync + 'a>(
    rows: &[R],
    value: impl Fn(R) -> T,
) -> Argument<'a> {
    Box::new(rows.iter().copied().map(value).collect::<Vec<_>>())
}

/// Builds a JSON array, or NULL if there are no records.
fn json_array(records: impl Iterator<Item = Value>) -> Argument<'static> {
    let records: Vec<_> = records.collect();
    let array = if records.is_empty() { None } else { Some(Value::Array(records).to_string()) };
    Box::new(array)
}

/// Reads a row of `read_due_messages`. The caller has already read `id`, `body` and `late_ms` from columns 1
/// to 3.
pub(super) fn parse_message(row: &Row, id: i64, body: Bytes, late_ms: i64) -> Result<Message, Fault> {
    let shared_text = |index| Ok::<_, Fault>(get::<Option<&str>>(row, index)?.map(Arc::from));
    let name = shared_text(4)?;
    let task = get(row, TASK_COLUMN)?;
    let task_id = get(row, 6)?;
    let sender_kind = shared_text(7)?;
    let sender_key = shared_text(8)?;
    Ok(Message {
        id,
        row_type: RowType::of(name, task, task_id),
        sender: sender_kind.zip(sender_key),
        version: get(row, 9)?,
        body,
        trace: get(row, 10)?,
        hops: get(row, 11)?,
        failures: get(row, 12)?,
        late: duration_of(late_ms),
        sent_at: get(row, 13)?,
    })
}

/// Reads the rows of `due_messages`. A row with a slot is a mailbox, and a row without one is a due timer.
pub(super) fn parse_due_work(rows: &[Row]) -> Result<Found, Fault> {
    let mut due_work = Found::default();
    for row in rows {
        let slot: Option<i64> = get(row, 1)?;
        let key: String = get(row, 0)?;
        if let Some(slot) = slot {
            let is_due = get(row, 2)?;
            due_work.mailboxes.push(Mailbox { position: Position { slot: slot as u32, key }, is_due });
        } else {
            due_work.timers.push(key);
        }
    }
    Ok(due_work)
}

/// Reads the row of `count_messages`.
pub(super) fn parse_backlog(row: &Row) -> Result<Backlog, Fault> {
    Ok(Backlog {
        waiting: get(row, 0)?,
        admitted: get(row, 1)?,
        dead: get(row, 2)?,
        oldest: Duration::from_millis(get::<i64>(row, 3)?.unsigned_abs()),
        full_keys: get(row, 4)?,
    })
}
