//! The SQL that finds the newest messages of a kind, so that they need not wait behind a backlog.
//! `shard/newest.rs` runs this search.

use super::{Database, Fault, columns::Columns};
use serde_json::json;

/// The arguments of [`keys`].
pub(crate) struct NewestSearch<'a> {
    /// The type of the receiving entities.
    pub(crate) kind: &'a str,
    /// The total number of shards.
    pub(crate) shard_count: u32,
    /// The shards to search, which are those that this replica leads.
    pub(crate) shards: &'a [i64],
    /// Only higher ids are read.
    pub(crate) above: i64,
    /// The maximum number of consecutive messages of one transaction to return, so that a bulk insert does
    /// not crowd out the other senders.
    pub(crate) max_per_transaction: u32,
    pub(crate) limit: usize,
}

/// Returns the highest message id of any kind, or 0 if the table is empty.
pub(crate) async fn highest_id(database: &dyn Database) -> Result<i64, Fault> {
    const HIGHEST_ID: &str = "SELECT id FROM @message ORDER BY id DESC LIMIT 1";
    let rows = database.query(HIGHEST_ID, &[]).await?;
    Ok(Columns::read_all(rows, Columns::get)?.pop().unwrap_or(0))
}

/// Returns the key and the id of each of the newest messages that have not failed, the newest first.
pub(crate) async fn keys(
    database: &dyn Database,
    search: NewestSearch<'_>,
) -> Result<Vec<(String, i64)>, Fault> {
    // The innermost query reads the newest rows, down to the id `$4`. It uses a limit for that, because
    // SQLite ignores a range of ids in a table that was small when `ANALYZE` last ran.
    //
    // The middle query pairs each message's transaction (`own`) with that of the message `$5` places newer
    // (`of_newer`).
    //
    // The outer query drops a message if the two are equal. That skips most rows of a large transaction, but
    // keeps those that others have sent in between. The window yields its rows in order, so the final limit
    // ends the scan.
    const NEWEST: &str = "SELECT key, id FROM (
            SELECT key, id, own, lag(own, CAST($5 AS integer)) OVER () AS of_newer FROM (
                SELECT id, kind, key, slot, name, due_at, failures, @transaction AS own FROM @message ORDER BY id DESC
                LIMIT coalesce((SELECT abs(id - CAST($4 AS bigint)) FROM @message ORDER BY id DESC LIMIT 1), 0)
            ) newest
            WHERE id > CAST($4 AS bigint) AND kind = $1 AND name IS NULL AND due_at IS NOT NULL AND failures = 0
                AND (slot % CAST($2 AS bigint) IN (@numbers($3))) IS TRUE) of_kind
        WHERE of_newer IS NULL OR of_newer <> own LIMIT (SELECT CAST($6 AS bigint))";
    let values: [&str; 6] = [
        search.kind,
        &search.shard_count.to_string(),
        &json!(search.shards).to_string(),
        &search.above.to_string(),
        &search.max_per_transaction.to_string(),
        &search.limit.to_string(),
    ];
    Columns::read_all(database.query(NEWEST, &values).await?, |row| (row.get(), row.get()))
}
