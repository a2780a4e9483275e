//! Renders entities and their messages as text or JSON. Stored JSON is never parsed into values, which would
//! round its numbers.

use crate::{escape, verbs::status::table::none};
use leasehold_entity::extension::admin::{Alarm, Entity, Group, HistoryRow, Message};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// The JSON field and the text label of each list in `Entity::rows`, in the same order.
const ROW_LISTS: [(&str, &str); 4] =
    [("timers", "timer"), ("tasks", "task"), ("messages", "message"), ("dead_letters", "dead letter")];

/// Serializes `fields`, which must be a non-empty object, and appends `more`, whose values are raw JSON.
pub(super) fn object<'a>(fields: &Value, more: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let mut text = fields.to_string();
    // Remove the closing brace, to append the other fields.
    text.pop();
    text.extend(more.into_iter().map(|(name, json)| format!(",\"{name}\":{json}")));
    text + "}"
}

/// Turns stored JSON into a single-line `(name, raw JSON)` field for [`object`]. Text that is not valid JSON
/// becomes a string in the field `damaged`.
pub(super) fn raw_json_field<'a>(name: &'a str, json: &str) -> (&'a str, String) {
    match serde_json::from_str::<IgnoredAny>(json) {
        // In valid JSON, these characters occur only between tokens, so replacing them is safe.
        Ok(_) => (name, json.replace(['\n', '\r', '\t'], " ")),
        Err(_) => ("damaged", json!(json).to_string()),
    }
}

/// Formats a key. A key that needs escapes is quoted, so that it cannot be mistaken for another.
pub(super) fn key(key: &str) -> String {
    if escape::line(key) == key && !key.starts_with('"') { key.to_owned() } else { format!("{key:?}") }
}

/// Like [`message_text`], as one JSON object.
pub(super) fn message_json(message: &Message) -> String {
    object(&json!(message), [raw_json_field("body", &message.body)])
}

/// Formats a message, timer, task or alarm as one line.
pub(super) fn message_text(message: &Message) -> String {
    let Message { id, key, name, task, due_at_ms, failures, error, body, .. } = message;
    let has_failed = *failures > 0;

    let mut text = message_subject(message);
    if due_at_ms.is_some() && (name.is_some() || has_failed) {
        text += &format!(", due {}", time(*due_at_ms));
    }
    // The subject of a timer or task is its name, so its id has not been shown yet.
    if name.as_ref().is_some_and(|name| !name.is_empty()) {
        text += &format!(", id {id} of {key}");
    }
    if let Some(run) = &message.run {
        text += &format!(", runs on {} since {}", run.replica, time(Some(run.began_at_ms)));
    } else if task.is_some() && due_at_ms.is_some() {
        text += ", waits";
    }
    text += &format!(": {body}");
    if has_failed && let Some(error) = error {
        text += &format!("; failure {failures}: {error}");
    }
    escape::line(&text)
}

/// Identifies a row. Timers and tasks have a name, an alarm has the empty name, and a plain message has none.
fn message_subject(message: &Message) -> String {
    let Message { id, key, name, task, .. } = message;
    match (name, task) {
        (Some(name), _) if name.is_empty() => format!("{id}, the alarm of {key}"),
        (Some(name), Some(task)) => format!("{name} ({task})"),
        (Some(name), None) => name.clone(),
        (None, _) => {
            let sender = match (&message.sender_kind, &message.sender_key) {
                (Some(sender_kind), Some(sender_key)) => format!(" from {sender_kind} {sender_key}"),
                _ => String::new(),
            };
            format!("{id} to {key}{sender}, sent {}", time(message.sent_at_ms))
        }
    }
}

/// Like [`entry_text`], as one JSON object.
pub(super) fn entry_json(entry: &HistoryRow) -> String {
    let HistoryRow { sequence, at_ms, trigger, variant, sender_kind, sender_key, trace_id, values } = entry;
    let fields = json!({
        "sequence": sequence,
        "committed_at_ms": at_ms,
        "trigger": trigger,
        "variant": variant,
        "sender_kind": sender_kind,
        "sender_key": sender_key,
        "trace_id": trace_id,
    });
    object(&fields, [raw_json_field("recorded", values.as_deref().unwrap_or("[]"))])
}

/// Formats an entry of an entity's history as one line.
pub(super) fn entry_text(entry: &HistoryRow) -> String {
    let HistoryRow { sequence, at_ms, trigger, variant, sender_kind, sender_key, trace_id, values } = entry;
    let sender = if trigger == "message" { sender_kind.as_ref().zip(sender_key.as_ref()) } else { None };
    let parts = [
        variant.as_ref().map(|variant| format!(" {variant}")),
        sender.map(|(kind, key)| format!(" from {kind} {key}")),
        trace_id.as_ref().map(|id| format!(", trace {id}")),
        values.as_ref().map(|values| format!(": {values}")),
    ];
    escape::line(&format!(
        "{sequence}  {}  {trigger}{}",
        time(Some(*at_ms)),
        parts.map(Option::unwrap_or_default).concat()
    ))
}

/// Like [`entity_text`], as one JSON object.
pub(super) fn entity_json(entity: &Entity, causes: &[Group], owner: Option<&str>, limit: usize) -> String {
    let Entity { kind, key, shard, lease, fence, state, alarm, rows } = entity;
    let mut fields = json!({
        "kind": kind,
        "key": key,
        "shard": shard,
        "lease": lease,
        "fence": fence,
        "owner": owner,
        "alarm": alarm,
        "version": state.as_ref().map(|state| state.version),
        "has_more": rows.iter().any(|list| list.len() > limit),
    });
    if !causes.is_empty() {
        fields["causes"] = json!(causes);
    }
    let lists = ROW_LISTS.iter().zip(rows).map(|((name, _), rows)| {
        (*name, format!("[{}]", rows.iter().take(limit).map(message_json).collect::<Vec<_>>().join(",")))
    });
    object(
        &fields,
        lists.chain([raw_json_field("state", state.as_ref().map_or("null", |state| &state.json))]),
    ) + "\n"
}

/// Formats an entity with at most `limit` rows of each list. `causes` are its failures grouped by cause, and
/// `owner` is the replica that runs it.
pub(super) fn entity_text(entity: &Entity, causes: &[Group], owner: Option<&str>, limit: usize) -> String {
    let Entity { kind, key, shard, lease, fence, state, alarm, rows } = entity;
    let mut lines = vec![
        ("entity", format!("{kind} {}", self::key(key))),
        (
            "shard",
            format!("{shard}, lease {lease}, fence {}", fence.map_or_else(none, |fence| fence.to_string())),
        ),
        ("owner", owner.map_or_else(none, str::to_owned)),
        ("version", state.as_ref().map_or_else(none, |state| state.version.to_string())),
        ("state", state.as_ref().map_or_else(none, |state| state.json.clone())),
        ("alarm", alarm.as_ref().map_or_else(none, alarm_text)),
    ];

    for ((_, label), rows) in ROW_LISTS.iter().zip(rows) {
        // Label a task's pending result as "result". A dead letter, recognized by having no due time, keeps
        // the label of its list.
        let label_of = |row: &Message| {
            if row.trigger == "result" && row.due_at_ms.is_some() { "result" } else { *label }
        };
        lines.extend(rows.iter().take(limit).map(|row| (label_of(row), message_text(row))));
        if rows.len() > limit {
            lines.push((*label, "and more; raise --limit".to_owned()));
        }
    }

    for Group { id, trigger, failing, dead_letters, error, .. } in causes {
        lines.push((
            "cause",
            format!("group {id} ({trigger}), failing {failing}, dead letters {dead_letters}: {error}"),
        ));
    }
    lines.iter().map(|(label, text)| format!("{label:<11}  {}\n", escape::line(text))).collect()
}

fn alarm_text(alarm: &Alarm) -> String {
    let Alarm { due_at_ms, failures, error, failing_since_at_ms, .. } = alarm;
    let since = failing_since_at_ms.map(|at| format!(" since {}", time(Some(at)))).unwrap_or_default();
    let error = error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    format!("due {}, failures {failures}{since}{error}", time(*due_at_ms))
}

/// Formats a Unix time in milliseconds as RFC 3339, or as a plain number if it is out of range. `None` gives
/// the placeholder for a missing value.
pub(super) fn time(ms: Option<i64>) -> String {
    let show = |ms| {
        jiff::Timestamp::from_millisecond(ms).map_or_else(|_| format!("{ms} ms"), |at| format!("{at:.0}"))
    };
    ms.map_or_else(none, show)
}
