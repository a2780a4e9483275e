//! Installs the tables and functions that store and check marks. Whichever replica starts first creates them.
//!
//! A *fence mark* is the highest fencing token that a resource has accepted. A *slot mark* records that one
//! run of a schedule has taken effect.

use super::{Identifier, commit, holders::holders, progress, refused};
use leasehold_core::FencedError;
use leasehold_postgres_locks::work::FLUSH;
use tokio_postgres::{
    Client, IsolationLevel,
    types::{ToSql, Type},
};

/// Creates the tables and functions for fence marks and slot marks in an existing schema, unless they are up
/// to date.
///
/// Any number of processes may call this at once, at each start for example. The role must own the schema, or
/// the marks must already be installed. If the role does not own the functions, those installed by release
/// 0.1.3 or later are accepted without an upgrade.
///
/// It also creates the table `progress`, for the offsets of consumers. If only that is missing, and the role may
/// not create it, the call succeeds without it.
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
    let sql = objects(&schema);
    let params: [(&(dyn ToSql + Sync), Type); 3] =
        [(&schema, Type::TEXT), (&bodies(&sql), Type::TEXT_ARRAY), (&legacy_bodies(&sql), Type::TEXT_ARRAY)];
    let rows = tx.query_typed(ARE_CURRENT, &params).await.map_err(refused)?;
    let is_current = rows.first().map_or(Ok(false), |row| row.try_get(0)).map_err(refused)?;

    if !is_current {
        tx.batch_execute(&sql).await.map_err(refused)?;
    }

    let rows =
        tx.query_typed(progress::HAS_PROGRESS_TABLE, &[(&schema, Type::TEXT)]).await.map_err(refused)?;
    if !rows.first().map_or(Ok(false), |row| row.try_get(0)).map_err(refused)? {
        tx.batch_execute(&progress::create_progress_if_allowed(&schema)).await.map_err(refused)?;
    }
    commit(tx).await
}

/// The statement that takes an advisory lock to serialise installations. PostgreSQL fails if two sessions
/// replace one function at the same time.
pub(crate) const LOCK: &str =
    "SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('leasehold marks', 0))";

/// A query for whether the schema `$1` is up to date: it has the table of slots, and functions with all the
/// [`bodies`] `$2`. For a role that may not replace the functions, the [`legacy_bodies`] `$3` are enough.
///
/// Release 0.1.4 has the same bodies, so it does not replace newer functions. The functions that it installs
/// lack `row_security=off`, so that setting is checked too.
pub(crate) const ARE_CURRENT: &str =
    "SELECT pg_catalog.to_regclass($1 OPERATOR(pg_catalog.||) '.slot_mark') IS NOT NULL
      AND (pg_catalog.array_agg(p.prosrc) FILTER (WHERE NOT p.prosecdef OR p.proconfig OPERATOR(pg_catalog.@>) '{row_security=off}')
        OPERATOR(pg_catalog.@>) $2 OR pg_catalog.array_agg(p.prosrc)
        FILTER (WHERE NOT pg_catalog.pg_has_role(p.proowner, 'USAGE')) OPERATOR(pg_catalog.@>) $3) IS TRUE
    FROM pg_catalog.pg_proc p WHERE p.pronamespace OPERATOR(pg_catalog.=) pg_catalog.to_regnamespace($1)";

/// The functions of release 0.1.3. They must be installed last, where [`legacy_bodies`] expects them.
const COMPAT: &str = include_str!("compat.sql");

/// Returns the statements that create all tables and functions in a schema.
pub(crate) fn objects(quoted_schema: &str) -> String {
    [
        include_str!("version.sql"),
        include_str!("marks.sql"),
        include_str!("queue.sql"),
        include_str!("guards.sql"),
        include_str!("retire.sql"),
        include_str!("slot_mark.sql"),
        progress::TABLE,
        COMPAT,
    ]
    .concat()
    .replace("@holders@", &holders("l.virtualtransaction = ANY (xacts)"))
    .replace("@schema@", quoted_schema)
}

/// Returns the bodies of the functions of release 0.1.3, which come last in `sql`.
pub(crate) fn legacy_bodies(sql: &str) -> Vec<&str> {
    let legacy_count = bodies(COMPAT).len();
    bodies(sql).into_iter().rev().take(legacy_count).collect()
}

/// Returns the bodies of the functions in `sql`, which are quoted with `$$`.
pub(crate) fn bodies(sql: &str) -> Vec<&str> {
    // The pieces alternate between the text outside and inside of the quotes.
    sql.split("$$").skip(1).step_by(2).collect()
}
