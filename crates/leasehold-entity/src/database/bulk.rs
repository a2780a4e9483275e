//! The statement by which a bulk send paces itself.

use super::{CHECKPOINT, Database, Fault};
use serde_json::json;
use std::collections::BTreeSet;

/// Whether at least `count` messages of a checkpoint wait in the mailboxes of these slots. No index has the sender, so this may read all of
/// these mailboxes.
pub(crate) async fn has_waiting(
    database: &dyn Database,
    kind: &str,
    checkpoint: &str,
    slots: &BTreeSet<u32>,
    count: usize,
) -> Result<bool, Fault> {
    const WAITING: &str = "SELECT id FROM @message @indexed_by(message_mailbox)
        WHERE kind = $1 AND slot = @each($5) AND name IS NULL AND due_at IS NOT NULL AND sender_kind = $2 AND sender_key = $3
        LIMIT (SELECT CAST($4 AS bigint))";
    let values: [&str; 5] = [kind, CHECKPOINT, checkpoint, &count.to_string(), &json!(slots).to_string()];
    Ok(database.query(WAITING, &values).await?.len() >= count)
}
