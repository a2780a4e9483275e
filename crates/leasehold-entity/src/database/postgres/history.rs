//! The arguments of `append_history`.

use super::{
    messages::{Argument, column},
    text,
};
use crate::database::{Part, millis};
use tokio_postgres::types::ToSql;

/// Without the first one, which the statement takes from the function that commits.
pub(super) const APPEND: &str = "y_part bigint[], y_kind text[], y_key text[], y_sequence bigint[], y_trigger text[], y_variant text[],
    y_sender_kind text[], y_sender_key text[], y_trace_id text[], y_recorded text[], y_millis bigint[], y_earliest bigint[]";

pub(super) fn arguments(parts: &[Part]) -> Vec<Argument<'_>> {
    let mut rows = Vec::new();
    for (position, part) in (1_i64..).zip(parts) {
        rows.extend(part.entries.iter().map(|(key, entry)| (position, &*part.kind, &**key, &**entry)));
    }
    vec![
        column(&rows, |(part, ..)| part),
        column(&rows, |(_, kind, ..)| kind),
        column(&rows, |(_, _, key, ..)| key),
        column(&rows, |(.., entry)| entry.head.sequence),
        column(&rows, |(.., entry)| entry.trigger),
        column(&rows, |(.., entry)| entry.variant),
        sparse(&rows, |(.., entry)| entry.sender.as_ref().map(|(kind, _)| &**kind)),
        sparse(&rows, |(.., entry)| entry.sender.as_ref().map(|(_, key)| &**key)),
        sparse(&rows, |(.., entry)| entry.trace_id.as_deref()),
        sparse(&rows, |(.., entry)| entry.recorded.as_ref().map(text)),
        column(&rows, |(.., entry)| millis(entry.keep)),
        column(&rows, |(.., entry)| entry.head.expires_at_ms),
    ]
}

/// An empty array stands for one of only NULLs, and costs the server less.
fn sparse<'a, R: Copy, T: ToSql + Send + Sync + 'a>(
    rows: &[R],
    value: impl Fn(R) -> Option<T>,
) -> Argument<'a> {
    column(if rows.iter().any(|row| value(*row).is_some()) { rows } else { &[] }, value)
}
