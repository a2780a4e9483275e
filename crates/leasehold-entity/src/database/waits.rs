//! Reads how long the due work of each kind has waited. This also covers kinds that no replica serves, so
//! that metrics and `leasehold doctor` can report them.

use super::{Database, Fault, columns::Columns, duration_of};
use std::time::Duration;

/// How long the due work of one kind (a type of entity) has waited. A wait is zero if nothing is due.
pub(crate) struct Wait {
    pub(crate) kind: String,
    /// The group of shards that the kind is assigned to.
    pub(crate) group: String,
    /// The longest wait of a message, timer or alarm. Only the first mailbox in index order is sampled, so
    /// other messages may be older.
    pub(crate) turn_wait: Duration,
    /// The longest wait of a due task, which may be running.
    pub(crate) task_wait: Duration,
}

/// Reads the waits of all kinds, with four index lookups for each.
pub(crate) async fn of_all_kinds(database: &dyn Database) -> Result<Vec<Wait>, Fault> {
    // The subqueries find the first message, alarm, timer and task, in this order. `Database::query` explains
    // the idiom `(SELECT 1 = 1)`.
    const WAITS: &str = "SELECT kind, group_name, CAST(@millis(@now) AS bigint),
        (SELECT CAST(@millis(sent_at) AS bigint) FROM @message WHERE kind = a.kind AND name IS NULL AND due_at IS NOT NULL
            ORDER BY slot, key, id LIMIT 1),
        (SELECT CAST(@millis(due_at) AS bigint) FROM @alarm WHERE kind = a.kind ORDER BY due_at LIMIT 1),
        (SELECT CAST(@millis(due_at) AS bigint) FROM @message WHERE kind = a.kind AND (task IS NULL) = (SELECT 1 = 1)
            AND name IS NOT NULL AND due_at IS NOT NULL ORDER BY due_at LIMIT 1),
        (SELECT CAST(@millis(due_at) AS bigint) FROM @message WHERE kind = a.kind AND (task IS NULL) = (SELECT 1 = 0)
            AND name IS NOT NULL AND due_at IS NOT NULL ORDER BY due_at LIMIT 1)
        FROM @assignment a ORDER BY kind";
    Columns::read_all(database.query(WAITS, &[]).await?, |row| {
        let kind = row.get();
        let group = row.get();
        let now: i64 = row.get();
        // Each call reads the next column. NULL means that there is no such work, and gives a wait of zero.
        let mut next_wait = || duration_of(now.saturating_sub(row.optional().unwrap_or(now)));
        let message_wait = next_wait();
        let alarm_wait = next_wait();
        let timer_wait = next_wait();
        let task_wait = next_wait();
        Wait { kind, group, turn_wait: message_wait.max(alarm_wait).max(timer_wait), task_wait }
    })
}
