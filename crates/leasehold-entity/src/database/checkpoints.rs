//! Lists and deletes the bookkeeping rows of checkpoints, in the tables `owner` and `lease_store`. Their
//! values are stored like the states of entities.
//!
//! A *checkpoint* is a value that the holder of a lease saves. Its *owner row* records who may write it.

use super::{Database, Fault, PROCESS, columns::Columns};

/// Lists the keys of the checkpoints that have an owner row and begin with `prefix`, in their order.
pub(crate) async fn list(database: &dyn Database, prefix: &str) -> Result<Vec<String>, Fault> {
    const LIST: &str = "SELECT lease FROM @owner WHERE kind = 'checkpoint' AND substr(lease, 1, length($1)) = $1 ORDER BY lease";
    Columns::read_all(database.query(LIST, &[prefix]).await?, Columns::get)
}

/// Removes the owner row of the checkpoint `key`, if this process has last claimed it with `fence`. If
/// `lease` has no checkpoints left, also removes the row that binds it to a lease store.
pub(crate) async fn forget(database: &dyn Database, lease: &str, key: &str, fence: i64) -> Result<(), Fault> {
    const DELETE_OWNER: &str = "DELETE FROM @owner WHERE kind = 'checkpoint' AND lease = $1 AND CAST(fence AS text) = $2 AND process = $3";
    const DELETE_BINDING: &str =
        "DELETE FROM @lease_store WHERE kind = 'checkpoint' AND lease = $1 AND NOT EXISTS (
        SELECT 1 FROM @owner WHERE kind = 'checkpoint' AND lease BETWEEN $1 AND $2)";
    database.query(DELETE_OWNER, &[key, &fence.to_string(), &PROCESS]).await?;
    // The key of a named checkpoint is the lease, a tab and the name. A line feed is the next character after
    // the tab, so this range covers all checkpoints of the lease.
    database.query(DELETE_BINDING, &[lease, &format!("{lease}\n")]).await?;
    Ok(())
}
