//! The arguments and results of the functions for messages, timers and tasks.

use super::{get, text};
use crate::database::{
    Fault, Part, history,
    messages::{Backlog, Found, Mail, Message, NewMessage, Update},
    millis,
};
use bytes::Bytes;
use serde_json::{Value, json};
use std::{collections::HashSet, sync::Arc, time::Duration};
use tokio_postgres::{Row, types::ToSql};

/// What `commit_messages` takes beyond the arguments of `commit_batch`.
pub(super) const COMMIT: &str = "h_part bigint[], h_key text[], h_id bigint[],
    m_part bigint[], m_sender text[], m_trace text[], m_hops bigint[], m_kind text[], m_key text[], m_slot bigint[], m_name text[],
    m_task text[], m_task_id text[], m_version bigint[], m_body text[], m_is_time boolean[], m_millis bigint[],
    updates text, erasures text, cancellations text";

pub(super) type Argument<'a> = Box<dyn ToSql + Send + Sync + 'a>;
/// A new row, with the position of its part, its sender and its change.
type Sent<'a> = (i64, &'a str, &'a Mail, &'a NewMessage);

pub(super) fn arguments(parts: &[Part]) -> Vec<Argument<'_>> {
    let all = || {
        (1_i64..)
            .zip(parts)
            .flat_map(|(at, part)| part.mail.iter().map(move |(key, mail)| (at, &**key, &**mail)))
    };
    let handled = all().filter_map(|(part, key, mail)| Some((part, key, mail.handled?)));
    let (handled_parts, handled_keys, ids): (Vec<_>, Vec<_>, Vec<_>) = handled.collect();
    let sent: Vec<_> = (1..).zip(parts).flat_map(|(at, part)| lasting(at, part)).collect();
    let updates = all().filter_map(|(part, key, mail)| {
        Some(match mail.update.as_ref()? {
            Update::Failure { id, failures, error, pause } => {
                json!({ "part": part, "key": key, "id": id, "millis": pause.map(millis), "failures": failures, "error": error })
            }
            Update::Result { id, version, body } => json!({
                "part": part, "key": key, "id": id, "millis": 0, "failures": 0, "body": text(body), "version": version, "trace": mail.trace,
            }),
        })
    });
    let entries = history::share_of(history::count_erasures(parts));
    let erasures = all().filter_map(|(part, key, mail)| {
        let erasure = mail.erasure.as_ref()?;
        Some(json!({
            "part": part, "key": key, "slot": erasure.slot, "id": erasure.call_id, "millis": millis(erasure.keep), "entries": entries,
        }))
    });
    let cancellations = all().flat_map(|(part, key, mail)| {
        let names = mail.cancelled.iter().map(Some).chain(mail.cancels_all.then_some(None));
        names.map(move |name| json!({ "part": part, "key": key, "name": name }))
    });
    vec![
        Box::new(handled_parts),
        Box::new(handled_keys),
        Box::new(ids),
        column(&sent, |(part, ..)| part),
        column(&sent, |(_, sender, ..)| sender),
        column(&sent, |(_, _, mail, _)| mail.trace.as_deref()),
        column(&sent, |(_, _, mail, _)| mail.hops),
        column(&sent, |(.., new)| new.kind),
        column(&sent, |(.., new)| &*new.key),
        column(&sent, |(.., new)| i64::from(new.slot)),
        column(&sent, |(.., new)| new.name.as_deref()),
        column(&sent, |(.., new)| new.task.as_ref().map(|(kind, _)| *kind)),
        column(&sent, |(.., new)| new.task.as_ref().map(|(_, id)| id.as_str())),
        column(&sent, |(.., new)| new.version),
        column(&sent, |(.., new)| text(&new.body)),
        column(&sent, |(.., new)| new.due.millis().0),
        column(&sent, |(.., new)| new.due.millis().1),
        records(updates),
        records(erasures),
        records(cancellations),
    ]
}

/// The new rows of a part, without those that a later change of it removes. The function inserts last.
fn lasting(position: i64, part: &Part) -> Vec<Sent<'_>> {
    let mut sent = Vec::new();
    for of_key in part.mail.chunk_by(|a, b| a.0 == b.0).rev() {
        let (mut cancelled, mut cancels_all, mut erases) = (HashSet::<&str>::new(), false, false);
        for (key, mail) in of_key.iter().rev() {
            let lasts = |new: &&NewMessage| match &new.name {
                Some(name) => !cancels_all && !cancelled.contains(&**name),
                None => !erases || (new.kind, &new.key) != (&*part.kind, key),
            };
            sent.extend(mail.sent.iter().rev().filter(lasts).map(|new| (position, &**key, &**mail, new)));
            cancelled.extend(mail.cancelled.iter().map(|name| &**name));
            cancels_all |= mail.cancels_all;
            erases |= mail.erasure.is_some();
        }
    }
    sent.reverse();
    sent
}

pub(super) fn column<'a, R: Copy, T: ToSql + Send + Sync + 'a>(
    rows: &[R],
    value: impl Fn(R) -> T,
) -> Argument<'a> {
    Box::new(rows.iter().copied().map(value).collect::<Vec<_>>())
}

/// NULL if there are none.
fn records(records: impl Iterator<Item = Value>) -> Argument<'static> {
    let records: Vec<_> = records.collect();
    Box::new((!records.is_empty()).then(|| Value::Array(records).to_string()))
}

pub(super) fn message(row: &Row, id: i64, body: Bytes, late: i64) -> Result<Message, Fault> {
    let name = |column| Ok::<_, Fault>(get::<Option<&str>>(row, column)?.map(Arc::from));
    Ok(Message {
        id,
        name: name(4)?,
        task: get(row, 5)?,
        task_id: get(row, 6)?,
        sender: name(7)?.zip(name(8)?),
        version: get(row, 9)?,
        body,
        trace: get(row, 10)?,
        hops: get(row, 11)?,
        failures: get(row, 12)?,
        late: Duration::from_millis(late.try_into().unwrap_or(0)),
        sent_at: row.try_get("its_sent_at").ok(),
    })
}

pub(super) fn found(rows: &[Row]) -> Result<Found, Fault> {
    let mut found = Found::default();
    for row in rows {
        match get::<Option<i64>>(row, 1)? {
            Some(slot) => found.mailboxes.push(((slot as u32, get(row, 0)?), get(row, 2)?)),
            None => found.timers.push(get(row, 0)?),
        }
    }
    Ok(found)
}

pub(super) fn backlog(row: &Row) -> Result<Backlog, Fault> {
    Ok(Backlog {
        waiting: get(row, 0)?,
        admitted: get(row, 1)?,
        dead: get(row, 2)?,
        oldest: Duration::from_millis(get::<i64>(row, 3)?.unsigned_abs()),
        full_keys: get(row, 4)?,
    })
}
