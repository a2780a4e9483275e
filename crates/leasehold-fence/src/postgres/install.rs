//! The tables and functions behind the marks, made by whichever replica starts first.

use super::{Identifier, refused};
use leasehold_core::FencedError;
use tokio_postgres::{Client, IsolationLevel, types::Type};

/// Makes the marks of fences and of slots in a schema that is there, unless they are there already.
///
/// Any number of processes may call this at once, at each start for example. The role must own the schema, or the marks must be there.
///
/// # Errors
/// [`FencedError::Failed`] with what the server said. Nothing was changed then.
pub async fn install_marks(client: &mut Client, schema: &Identifier) -> Result<(), FencedError> {
    // Each statement sees what was committed while the lock was waited for, whatever the session's default.
    let begin = client.build_transaction().isolation_level(IsolationLevel::ReadCommitted).start();
    let tx = begin.await.map_err(refused)?;
    tx.batch_execute(LOCK).await.map_err(refused)?;
    let schema = schema.to_string();
    let sql = objects(&schema);
    let current =
        tx.query_typed(ARE_CURRENT, &[(&schema, Type::TEXT), (&bodies(&sql), Type::TEXT_ARRAY)]).await;
    if !current.and_then(|rows| rows.first().map_or(Ok(false), |row| row.try_get(0))).map_err(refused)? {
        tx.batch_execute(&sql).await.map_err(refused)?;
    }
    tx.commit().await.map_err(refused)
}

/// PostgreSQL fails if two sessions replace one function at the same time.
pub(crate) const LOCK: &str =
    "SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('leasehold marks', 0))";

/// Whether the schema `$1` has functions with all the [`bodies`] `$2`, and the table that is made last.
pub(crate) const ARE_CURRENT: &str = "SELECT pg_catalog.count(*) OPERATOR(pg_catalog.=) pg_catalog.cardinality($2)
      AND pg_catalog.to_regclass($1 OPERATOR(pg_catalog.||) '.slot_mark') IS NOT NULL
    FROM pg_catalog.pg_proc p
    WHERE p.pronamespace OPERATOR(pg_catalog.=) pg_catalog.to_regnamespace($1) AND p.prosrc OPERATOR(pg_catalog.=) ANY ($2)";

pub(crate) fn objects(quoted_schema: &str) -> String {
    concat!(include_str!("marks.sql"), include_str!("slot_mark.sql")).replace("@schema@", quoted_schema)
}

pub(crate) fn bodies(sql: &str) -> Vec<&str> {
    sql.split("$$").skip(1).step_by(2).collect()
}
