//! Creates and migrates the tables, and detects their version.
//!
//! The tables have two version numbers. The *revision* counts compatible migrations, and the *layout* changes
//! only if earlier releases can no longer use the tables.

use super::{PREFIX, exists, query_optional};
use crate::database::{Revision, revision::LAYOUT};
use rusqlite::{Connection, Result};

/// The statements that bring the tables to each revision. A file gets those above its own revision, in this
/// order.
const MIGRATIONS: [(Revision, &str); 4] = [
    (Revision(1), include_str!("tables.sql")),
    (Revision(2), include_str!("revision_2.sql")),
    (Revision(3), include_str!("revision_3.sql")),
    // Both databases share the number, and revision 4 has only changed PostgreSQL.
    (Revision(4), "UPDATE leasehold_entity_revision SET revision = 4;"),
];

/// A dump of the schema alone has no row with the layout.
const RESTORE_LAYOUT: &str = "INSERT INTO leasehold_entity_layout SELECT 1, hex(randomblob(16))
    WHERE NOT EXISTS (SELECT 1 FROM leasehold_entity_layout)";
/// Nor has it the revision. Its table shows that it is at least 2, and the later migrations may be repeated.
const RESTORE_REVISION: &str = "INSERT INTO leasehold_entity_revision SELECT 2 WHERE NOT EXISTS (SELECT 1 FROM leasehold_entity_revision)";

/// What [`layout`] returns if the version's row is missing. No release has this layout.
pub(super) const NO_LAYOUT: i64 = 0;

/// The tables that every release creates.
const CORE_TABLES: [&str; 5] = ["state", "alarm", "receipt", "assignment", "owner"];

/// Restores missing versions and applies the missing migrations, unless the tables have another layout or a core
/// table is missing. Returns their layout.
pub(super) fn migrate(db: &Connection) -> Result<i64> {
    if let Some(stored_layout) = layout(db)? {
        // Do not recreate a lost table: it would be empty, and hide that the entities' data is gone.
        if ![LAYOUT, NO_LAYOUT].contains(&stored_layout) || has_lost_table(db)? {
            return Ok(stored_layout);
        }
        db.execute(RESTORE_LAYOUT, ())?;
        if has_table(db, "revision")? {
            db.execute(RESTORE_REVISION, ())?;
        }
    }
    let installed_revision = revision(db)?;
    for (target_revision, statements) in MIGRATIONS {
        if installed_revision < target_revision {
            db.execute_batch(statements)?;
        }
    }
    Ok(LAYOUT)
}

/// Reads the layout version. Returns `None` if the file has no tables for entities, and [`NO_LAYOUT`] if the
/// version's row is missing.
pub(super) fn layout(db: &Connection) -> Result<Option<i64>> {
    if !has_table(db, "layout")? {
        return Ok(None);
    }
    let version = query_optional(db, "SELECT version FROM leasehold_entity_layout", (), |row| row.get(0))?;
    Ok(Some(version.unwrap_or(NO_LAYOUT)))
}

/// Reads the revision. Revisions 0 and 1 store no number, and only the latter has the table `history`.
pub(super) fn revision(db: &Connection) -> Result<Revision> {
    if has_table(db, "revision")? {
        db.query_row("SELECT revision FROM leasehold_entity_revision", (), |row| row.get(0)).map(Revision)
    } else if has_table(db, "history")? {
        Ok(Revision(1))
    } else {
        Ok(Revision(0))
    }
}

fn has_lost_table(db: &Connection) -> Result<bool> {
    for table in CORE_TABLES {
        if !has_table(db, table)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_table(db: &Connection, name: &str) -> Result<bool> {
    exists(db, "SELECT 1 FROM sqlite_schema WHERE name = ?", [format!("{PREFIX}{name}")])
}

#[test]
fn a_change_of_the_sql_raises_the_revision() {
    let script = MIGRATIONS.map(|(_, statements)| statements).concat();
    super::super::revision::assert_describes(&script, (4, 472_639_039));
    assert_eq!(MIGRATIONS.last().map(|(revision, _)| *revision), Some(Revision::CURRENT));
}
