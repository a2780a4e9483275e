//! Lists the keys and versions of the stored states of a kind (a type of entity) page by page, without
//! reading their JSON.

pub(crate) mod samples;

use super::{Database, Fault, columns::Columns};

/// The key of an entity, and the format version of its stored state.
pub(crate) struct StoredVersion {
    pub(crate) key: String,
    pub(crate) version: i64,
}

/// Lists up to `limit` states after the key `after`, in the order of their keys. No key is empty, so the
/// empty string starts at the first key.
pub(crate) async fn versions(
    database: &dyn Database,
    kind: &str,
    after: &str,
    limit: usize,
) -> Result<Vec<StoredVersion>, Fault> {
    const PAGE: &str = "SELECT key, version FROM @state @indexed_by(state_pkey) WHERE kind = $1 AND key > $2
        ORDER BY key LIMIT (SELECT CAST($3 AS bigint))";
    let rows = database.query(PAGE, &[kind, after, &limit.to_string()]).await?;
    Columns::read_all(rows, |row| StoredVersion { key: row.get(), version: row.get() })
}
