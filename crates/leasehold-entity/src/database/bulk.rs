//! Backpressure for a bulk send, which sends a message to many entities and records its progress in a
//! checkpoint. That checkpoint is the sender of the messages.

use super::{CHECKPOINT, Database, Fault, columns::Columns};
use serde_json::json;
use std::collections::BTreeSet;

/// Whether at least `count` messages from `checkpoint` still wait in these slots (hash buckets of keys). No
/// index covers the sender, so this may read all messages of the slots.
pub(crate) async fn has_waiting(
    database: &dyn Database,
    kind: &str,
    checkpoint: &str,
    slots: &BTreeSet<u32>,
    count: usize,
) -> Result<bool, Fault> {
    // Each slot has a subquery of its own. Given a list of slots, a planner might scan and filter instead of
    // seeking in the index.
    const COUNT_PER_SLOT: &str = "SELECT (SELECT count(*) FROM (
            SELECT 1 FROM @message @indexed_by(message_mailbox)
            WHERE kind = $1 AND slot = slots.value AND name IS NULL AND due_at IS NOT NULL AND sender_kind = $2 AND sender_key = $3
            LIMIT (SELECT CAST($4 AS bigint))) own)
        FROM (@numbers($5)) slots";
    let values: [&str; 5] = [kind, CHECKPOINT, checkpoint, &count.to_string(), &json!(slots).to_string()];
    let counts: Vec<i64> = Columns::read_all(database.query(COUNT_PER_SLOT, &values).await?, Columns::get)?;
    Ok(counts.iter().sum::<i64>() >= count as i64)
}
