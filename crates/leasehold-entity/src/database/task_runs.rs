//! The statements that make running tasks visible to operators. The table `task_run` has one list of running
//! tasks for each replica and kind.

use super::{Database, Fault, columns::Columns, duration_of};
use serde_json::json;
use std::{collections::HashSet, time::Duration};

/// A summary of the tasks that are due but not running.
#[derive(Default)]
pub(crate) struct Waiting {
    /// The number of these tasks, counted up to 10,000.
    pub(crate) tasks: u64,
    /// How long the oldest of them has been due.
    pub(crate) longest: Duration,
}

/// A running task: `(row id, failures, milliseconds since its start)`. It is a tuple, because it is stored as
/// a JSON array.
pub(crate) type Run = (i64, i64, u64);

/// Returns those of `ids` whose tasks were deleted or have become dead letters.
pub(crate) async fn removed(database: &dyn Database, ids: &[i64]) -> Result<HashSet<i64>, Fault> {
    const REMOVED: &str = "SELECT value FROM (@numbers($1)) runs
        WHERE (SELECT due_at FROM @message WHERE id = runs.value) IS NULL";
    let rows = database.query(REMOVED, &[&json!(ids).to_string()]).await?;
    Ok(Columns::read_all(rows, Columns::get::<i64>)?.into_iter().collect())
}

/// Counts the due tasks in `shards`, out of `shard_count` shards in total, except those with an id in
/// `running`.
pub(crate) async fn count_waiting(
    database: &dyn Database,
    kind: &str,
    shard_count: u32,
    shards: &[u32],
    running: &[i64],
) -> Result<Waiting, Fault> {
    const WAITING: &str = "SELECT count(*), CAST(@millis(@now) - @millis(min(due_at)) AS bigint) FROM (
        SELECT due_at FROM @message WHERE kind = $1 AND (task IS NULL) = (SELECT 1 = 0) AND name IS NOT NULL AND due_at <= (SELECT @now)
            AND (slot % CAST($2 AS bigint) IN (@numbers($3))) IS TRUE AND id NOT IN (@numbers($4))
        ORDER BY due_at LIMIT (SELECT 10000)) waiting";
    let values = [kind, &shard_count.to_string(), &json!(shards).to_string(), &json!(running).to_string()];
    let rows = database.query(WAITING, &values).await?;
    let parse_row =
        |row: &mut Columns| Waiting { tasks: row.get(), longest: duration_of(row.optional().unwrap_or(0)) };
    Ok(Columns::read_all(rows, parse_row)?.pop().unwrap_or_default())
}

/// Replaces the list of tasks running on `replica`, and stamps it with the current time.
pub(crate) async fn put_list(
    database: &dyn Database,
    kind: &str,
    replica: &str,
    runs: &[Run],
) -> Result<(), Fault> {
    const PUT: &str = "INSERT INTO @task_run VALUES ($1, $2, $3, @now)
        ON CONFLICT (kind, replica) DO UPDATE SET runs = excluded.runs, seen_at = excluded.seen_at";
    database.query(PUT, &[kind, replica, &json!(runs).to_string()]).await.map(drop)
}

/// Removes the list of `replica`, and any list that has not been updated for an hour (3,600,000 ms).
pub(crate) async fn remove_list(database: &dyn Database, kind: &str, replica: &str) -> Result<(), Fault> {
    const REMOVE: &str = "DELETE FROM @task_run WHERE kind = $1 AND (replica = $2 OR @millis(seen_at) < @millis(@now) - 3600000)";
    database.query(REMOVE, &[kind, replica]).await.map(drop)
}
