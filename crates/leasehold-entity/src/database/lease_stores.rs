//! The rows of the table `lease_store`. Each binds a kind (a type of entity), or the checkpoints of a lease,
//! to one lease store, because the fencing tokens of different stores cannot be compared.
//!
//! A process with another store first *contests* the binding by setting a flag. If replicas of the bound
//! store still run, they *object* by clearing the flag. `shard/lease_store.rs` implements that protocol.

use super::{Database, Fault, columns::Columns};

/// The primary key, as the query parameters `[kind, lease]`. The lease is empty for a kind of entities.
pub(crate) type Key<'a> = [&'a str; 2];

/// The store that a key is bound to.
pub(crate) struct Row {
    /// The id of the store, in hexadecimal digits.
    pub(crate) id: String,
    pub(crate) address: String,
    /// How often a running replica has ended a contest.
    pub(crate) objections: i64,
}

/// Reads the binding of a key. A row that came with a copy of the database does not count.
pub(crate) async fn find(database: &dyn Database, key: Key<'_>) -> Result<Option<Row>, Fault> {
    const FIND: &str = "SELECT id, address, objections FROM @lease_store WHERE kind = $1 AND lease = $2 AND instance = @instance";
    let rows = database.query(FIND, &key).await?;
    let mut rows =
        Columns::read_all(rows, |row| Row { id: row.get(), address: row.get(), objections: row.get() })?;
    Ok(rows.pop())
}

/// Binds the key to the store `id` at `address`, and ends any contest. Does nothing unless the key is
/// unbound, is still bound to `former_id`, or has a binding that was copied from another database.
pub(crate) async fn put(
    database: &dyn Database,
    key: Key<'_>,
    id: &str,
    address: &str,
    former_id: &str,
) -> Result<(), Fault> {
    const PUT: &str = "INSERT INTO @lease_store AS t (kind, lease, id, address, instance) VALUES ($1, $2, $3, $4, @instance)
        ON CONFLICT (kind, lease) DO UPDATE SET id = $3, address = $4, instance = excluded.instance, is_contested = false
        WHERE t.id = $5 OR t.instance <> excluded.instance";
    let [kind, lease] = key;
    database.query(PUT, &[kind, lease, id, address, former_id]).await.map(drop)
}

/// Records that a store has moved.
pub(crate) async fn set_address(database: &dyn Database, id: &str, address: &str) -> Result<(), Fault> {
    const SET_ADDRESS: &str = "UPDATE @lease_store SET address = $2 WHERE id = $1";
    database.query(SET_ADDRESS, &[id, address]).await.map(drop)
}

/// Marks a binding as contested, which asks the running replicas of its store to object.
pub(crate) async fn contest(database: &dyn Database, key: Key<'_>) -> Result<(), Fault> {
    const SET_CONTESTED: &str = "UPDATE @lease_store SET is_contested = true WHERE kind = $1 AND lease = $2";
    database.query(SET_CONTESTED, &key).await.map(drop)
}

/// Lists the ids of the stores that have a contested row.
pub(crate) async fn contested(database: &dyn Database) -> Result<Vec<String>, Fault> {
    const CONTESTED: &str = "SELECT DISTINCT id FROM @lease_store WHERE is_contested";
    Columns::read_all(database.query(CONTESTED, &[]).await?, Columns::get)
}

/// Objects on behalf of the store `id`: clears the flag of each contested binding, and counts the objection.
pub(crate) async fn object(database: &dyn Database, id: &str) -> Result<(), Fault> {
    const OBJECT: &str = "UPDATE @lease_store @indexed_by(lease_store_contested)
        SET is_contested = false, objections = objections + 1 WHERE is_contested AND id = $1";
    database.query(OBJECT, &[id]).await.map(drop)
}
