//! Reads and caches the [`Revision`] of the tables on PostgreSQL.
//!
//! The number is stored in the body of the function `assign`, which all releases have. So it disappears when
//! an earlier release, or its dump, replaces the functions. A separate database object would survive that,
//! and show the wrong revision.

use super::{CallFailure, Postgres, get, schema_fault};
use crate::{
    database::{Fault, Revision},
    lock,
};
use tokio_postgres::error::SqlState;

/// An SQL expression for the number in the body of `assign`, or NULL for the releases up to 0.1.6. It sees
/// the latest definition, whatever the transaction's snapshot is.
pub(super) const STORED_REVISION: &str =
    "substring(pg_get_functiondef(to_regprocedure('@assign(text, text, text[], text)'))
  FROM 'revision CONSTANT int := ([0-9]+)')::int";

/// An SQL condition for tables from before release 0.1.6, which added the column `owner.era`. It tests a
/// column, because restoring an older dump removes that column, but may leave newer tables in place.
const LACKS_ERA: &str = "to_regclass('@owner') IS NOT NULL
  AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('@owner') AND attname = 'era')";

impl Postgres {
    /// Whether the tables were current when their revision was last read.
    pub(super) fn has_current_tables(&self) -> bool {
        lock(&self.known_revision).is_current()
    }

    /// Falls back to the calls that all supported tables understand, until the next sweep has read the
    /// revision.
    pub(super) fn reset_revision(&self) {
        *lock(&self.known_revision) = Revision::OLDEST_SUPPORTED;
    }

    /// Reads the revision from the database, and caches it.
    pub(super) async fn read_revision(&self) -> Result<Revision, Fault> {
        let revision = match self.select_revision(STORED_REVISION).await {
            // This role is not allowed to read function definitions. Query again without the
            // stored number, so that the tables count as those of release 0.1.6 at best.
            Err(failure) if failure.code == Some(SqlState::INSUFFICIENT_PRIVILEGE) => {
                self.select_revision("NULL::int").await?
            }
            answer => answer?,
        };
        *lock(&self.known_revision) = revision;
        Ok(revision)
    }

    /// Queries the revision. `stored_revision_sql` is the SQL expression for the stored number.
    async fn select_revision(&self, stored_revision_sql: &str) -> Result<Revision, CallFailure> {
        let sql = self.translate(&["SELECT", LACKS_ERA, ",", stored_revision_sql].join(" "));
        let rows = self.send_texts(sql, &[]).await?;
        let row = rows.first().ok_or_else(|| schema_fault("no row"))?;
        let lacks_era: bool = get(row, 0)?;
        let stored: Option<i32> = get(row, 1)?;
        if lacks_era {
            return Ok(Revision::BEFORE_0_1_6);
        }
        Ok(stored.map_or(Revision::OF_0_1_6, |number| Revision(number.unsigned_abs())))
    }
}
