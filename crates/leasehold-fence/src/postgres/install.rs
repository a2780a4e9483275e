//! Installs the tables and functions that store and check marks. Whichever replica starts first creates them.
//!
//! A *fence mark* is the highest fencing token that a resource has accepted. A *slot mark* records that one
//! run of a schedule has taken effect.

use super::{Identifier, commit, holders::holders, objects::Objects, progress, refused, topic};
use leasehold_core::FencedError;
use leasehold_postgres_locks::work::FLUSH;
use tokio_postgres::{Client, IsolationLevel, types::Type};

/// Creates the tables and functions for fence marks and slot marks in an existing schema, unless they are up
/// to date.
///
/// Any number of processes may call this at once, at each start for example. The functions have a revision:
/// those of an earlier one are replaced, and those of a later one never are.
///
/// The role must own the schema, or the marks must already be installed. A role that may not replace earlier
/// functions goes on with them, unless they are too old for this program.
///
/// It also creates the table `progress`, for the offsets of consumers, and the tables and functions of topics. If
/// only these are missing, and the role may not create them, the call succeeds without them.
///
/// # Errors
/// [`FencedError`] with the server's message. The call can be repeated.
pub async fn install_marks(client: &mut Client, schema: &Identifier) -> Result<(), FencedError> {
    // `READ COMMITTED` lets the check below see an installation that was committed during the wait for the
    // lock.
    let begin = client.build_transaction().isolation_level(IsolationLevel::ReadCommitted).start();
    let tx = begin.await.map_err(refused)?;
    tx.batch_execute(&format!("{LOCK}, {FLUSH}")).await.map_err(refused)?;

    let schema = schema.to_string();
    tx.batch_execute(&marks().start_sql(&schema)).await.map_err(refused)?;

    let rows =
        tx.query_typed(progress::HAS_PROGRESS_TABLE, &[(&schema, Type::TEXT)]).await.map_err(refused)?;
    if !rows.first().map_or(Ok(false), |row| row.try_get(0)).map_err(refused)? {
        tx.batch_execute(&progress::create_progress_if_allowed(&schema)).await.map_err(refused)?;
    }
    tx.batch_execute(&topic::install::install_if_allowed(&schema)).await.map_err(refused)?;
    commit(tx).await
}

/// The statement that takes an advisory lock to serialise installations. PostgreSQL fails if two sessions
/// replace one function at the same time.
pub(crate) const LOCK: &str =
    "SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('leasehold marks', 0))";

/// Returns the tables and functions of marks.
///
/// Release 0.1.12 puts its own functions back if it misses one of their bodies. So no body may change while a
/// rolling deploy from that release is supported.
pub(crate) fn marks() -> Objects {
    let files = [
        include_str!("former_bodies.sql"),
        include_str!("marks.sql"),
        include_str!("queue.sql"),
        include_str!("guards.sql"),
        include_str!("retire.sql"),
        include_str!("slot_mark.sql"),
        progress::TABLE,
    ];
    Objects {
        name: "marks",
        revision: 2,
        script: files.concat().replace("@holders@", &holders("l.virtualtransaction = ANY (xacts)")),
        // Functions without a stamp serve too, if they have the queue.
        usable: "to_regproc('@schema@.lock_mark') IS NOT NULL AND to_regclass('@schema@.slot_mark') IS NOT NULL",
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_change_of_the_sql_raises_the_revision() {
        super::marks().assert_revision_describes_script(&[3_932_729_354, 4_141_755_848]);
    }
}
