//! Reads the [`Revision`] of the tables on PostgreSQL.
//!
//! The number is stored in the body of the function `assign`, which all releases have. So it disappears when
//! an earlier release, or its dump, replaces the functions. A separate database object would survive that,
//! and show the wrong revision.

use super::{CallFailure, Postgres, get, schema_fault};
use crate::database::{Fault, Revision};
use tokio_postgres::error::SqlState;

/// An SQL expression for the number in the body of `assign`, or NULL before revision 2. It sees
/// the latest definition, whatever the transaction's snapshot is.
pub(super) const STORED_REVISION: &str =
    "substring(pg_get_functiondef(to_regprocedure('@assign(text, text, text[], text)'))
  FROM 'revision CONSTANT int := ([0-9]+)')::int";

/// Stands in for [`STORED_REVISION`] if the role may not read the definitions of functions. It goes by what each
/// revision has added or dropped, so a new revision needs a case here.
pub(super) const INFERRED_REVISION: &str = "(SELECT CASE
    WHEN to_regprocedure('@read_batch(text[], text[], text[], text[])') IS NOT NULL THEN 2
    WHEN to_regprocedure('@sweep_receipts(bigint)') IS NOT NULL THEN 3 ELSE 4 END
  FROM pg_attribute WHERE attrelid = to_regclass('@message') AND attname = 'failing_since')";

/// An SQL condition for the earliest tables, which lack the column `owner.era`. It tests a column, because
/// restoring an older dump removes that column, but may leave newer tables in place.
const LACKS_ERA: &str = "to_regclass('@owner') IS NOT NULL
  AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('@owner') AND attname = 'era')";

impl Postgres {
    /// Reads the revision from the database.
    pub(super) async fn read_revision(&self) -> Result<Revision, Fault> {
        match self.select_revision(STORED_REVISION).await {
            Err(failure) if failure.code == Some(SqlState::INSUFFICIENT_PRIVILEGE) => {
                Ok(self.select_revision(INFERRED_REVISION).await?)
            }
            answer => Ok(answer?),
        }
    }

    /// Queries the revision. `stored_revision_sql` is the SQL expression for the stored number.
    async fn select_revision(&self, stored_revision_sql: &str) -> Result<Revision, CallFailure> {
        let sql = self.translate(&["SELECT", LACKS_ERA, ",", stored_revision_sql].join(" "));
        let rows = self.send_texts(sql, &[]).await?;
        let row = rows.first().ok_or_else(|| schema_fault("no row"))?;
        let lacks_era: bool = get(row, 0)?;
        let stored: Option<i32> = get(row, 1)?;
        Ok(Revision(if lacks_era { 0 } else { stored.unwrap_or(0).unsigned_abs() }))
    }
}
