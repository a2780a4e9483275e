//! Reads the rows that `Storage::check` and the check at startup compare with the user's types. Each
//! statement reads a bounded range of an index, so its cost does not grow with the tables.
//!
//! A *kind* is all entities of one type. [`Database::query`] explains the SQL dialect.

use super::StoredVersion;
use crate::database::{Database, Fault, Read, Record, State, Table, columns::Columns};
use serde_json::json;
use std::sync::Arc;

/// A row of the table `message`: a message, a timer, a task or a task's result.
pub(crate) struct WaitingRow {
    pub(crate) id: i64,
    /// Whether a handler of this kind will read the body. This is `false` for rows of other kinds, dead
    /// letters (which have no `due_at`) and revived alarms (which have an empty `name`).
    pub(crate) needs_check: bool,
    pub(crate) key: String,
    /// The type of a task that has no result yet.
    pub(crate) task: Option<String>,
    /// The version of the protocol. A message sent directly through SQL has none.
    pub(crate) version: Option<i64>,
    /// The JSON of the row. Only [`read_rows`] returns all of it. The `list_*` functions return at most the
    /// first 100 characters, which name the enum variant.
    pub(crate) body: String,
}

/// Builds a statement that returns the columns of a [`WaitingRow`]. `$body` is the expression for the body,
/// and `$rest` is everything from `FROM` on.
macro_rules! select_rows {
    ($body:literal, $rest:literal) => {
        concat!(
            "SELECT id, CAST(CASE WHEN kind = $1 AND due_at IS NOT NULL AND (name IS NULL OR name <> '') THEN 1 ELSE 0 END AS bigint),
            key, task, version, ",
            $body,
            $rest
        )
    };
}

/// Lists the `limit` states of a kind whose keys sort last. If keys increase over time, these are the newest.
pub(crate) async fn list_last_states(
    database: &dyn Database,
    kind: &str,
    limit: usize,
) -> Result<Vec<StoredVersion>, Fault> {
    const LAST: &str = "SELECT key, version FROM @state @indexed_by(state_pkey) WHERE kind = $1
        ORDER BY key DESC LIMIT (SELECT CAST($2 AS bigint))";
    let rows = database.query(LAST, &[kind, &limit.to_string()]).await?;
    Columns::read_all(rows, |row| StoredVersion { key: row.get(), version: row.get() })
}

/// Reads the listed states that still exist, with their keys.
pub(crate) async fn read_states(
    database: &dyn Database,
    kind: &str,
    listed: &[StoredVersion],
) -> Result<Vec<(String, State)>, Fault> {
    let kind = Arc::<str>::from(kind);
    let reads = listed.iter().map(|state| Read::whole(kind.clone(), state.key.as_str().into(), Table::State));
    let mut states = Vec::new();
    let records = database.read(reads.collect()).await?;
    for (entry, record) in listed.iter().zip(records) {
        if let Some(Record::State(state)) = record {
            states.push((entry.key.clone(), state));
        }
    }
    Ok(states)
}

/// Lists up to `limit` rows from each of these sources. They overlap, so a row may be listed twice.
///
/// * the mailboxes,
/// * the timers and tasks of the keys that sort first,
/// * the timers and task results that are due next,
/// * the tasks that are due next.
pub(crate) async fn list_first_rows(
    database: &dyn Database,
    kind: &str,
    limit: usize,
) -> Result<Vec<WaitingRow>, Fault> {
    const MAILBOXES: &str = select_rows!(
        "substr(body, 1, 100)",
        " FROM @message @indexed_by(message_mailbox) WHERE kind = $1 AND name IS NULL AND due_at IS NOT NULL
        ORDER BY slot, key, id LIMIT (SELECT CAST($2 AS bigint))"
    );
    const OF_FIRST_KEYS: &str = select_rows!(
        "substr(body, 1, 100)",
        " FROM @message @indexed_by(message_name) WHERE kind = $1 AND name IS NOT NULL
        ORDER BY key, name LIMIT (SELECT CAST($2 AS bigint))"
    );
    const NEXT_DUE: &str = select_rows!(
        "substr(body, 1, 100)",
        " FROM @message @indexed_by(message_due) WHERE kind = $1 AND (task IS NULL) = (SELECT $3 = 'timer') AND name IS NOT NULL
        AND due_at >= @epoch ORDER BY due_at LIMIT (SELECT CAST($2 AS bigint))"
    );
    let limit = limit.to_string();
    let mut rows = database.query(MAILBOXES, &[kind, &limit]).await?;
    rows.extend(database.query(OF_FIRST_KEYS, &[kind, &limit]).await?);
    for row_type in ["timer", "task"] {
        rows.extend(database.query(NEXT_DUE, &[kind, &limit, row_type]).await?);
    }
    parse_rows(rows)
}

/// Lists the rows after the id `after`, without their bodies. No index has all rows of one kind, so this
/// returns those of other kinds too, with `needs_check` unset.
pub(crate) async fn list_rows(
    database: &dyn Database,
    kind: &str,
    after: i64,
    limit: usize,
) -> Result<Vec<WaitingRow>, Fault> {
    const BY_ID: &str = select_rows!(
        "CAST('' AS text)",
        " FROM @message WHERE id > CAST($2 AS bigint) ORDER BY id LIMIT (SELECT CAST($3 AS bigint))"
    );
    parse_rows(database.query(BY_ID, &[kind, &after.to_string(), &limit.to_string()]).await?)
}

/// Reads the listed rows that still exist and need a check, with their whole bodies, sorted by id.
pub(crate) async fn read_rows(
    database: &dyn Database,
    kind: &str,
    listed: &[WaitingRow],
) -> Result<Vec<WaitingRow>, Fault> {
    const READ: &str = select_rows!("body", " FROM @message WHERE id = @each($2)");
    let ids: Vec<_> = listed.iter().map(|row| row.id).collect();
    let mut rows = parse_rows(database.query(READ, &[kind, &json!(ids).to_string()]).await?)?;
    rows.retain(|row| row.needs_check);
    rows.sort_by_key(|row| row.id);
    Ok(rows)
}

fn parse_rows(rows: Vec<Vec<String>>) -> Result<Vec<WaitingRow>, Fault> {
    Columns::read_all(rows, |row| WaitingRow {
        id: row.get(),
        needs_check: row.get::<i64>() == 1,
        key: row.get(),
        task: row.optional(),
        version: row.optional(),
        body: row.get(),
    })
}
