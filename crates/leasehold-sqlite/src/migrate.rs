//! The migration of layout 1 to layout 2.
//!
//! A *layout* is a version of the schema. The migration refuses to run while a program of the earlier version
//! holds a lease, or a *gate*, which is a lock on a resource.

use crate::{
    Config, SqliteDriver, SqliteStore,
    error::Fault,
    files::{Files, sibling_path},
    open::{APPLICATION_ID, PREVIOUS_LAYOUT, SCHEMA},
    platform::SessionState,
    session,
    shared::Shared,
};
use leasehold_core::{
    Clock, StoreError, StoreErrorKind, Verb,
    driver::{Connect, DriverError},
    internal::{format::still_held, lease::Lease},
};
use rusqlite::{Connection, OpenFlags, TransactionBehavior};
use std::{
    fs::{File, TryLockError},
    time::Duration,
};

/// How long a migration waits for the file, which another migration may have locked.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// Upgrades a file to the current schema, preserving fencing tokens, the highest token that each resource has
/// accepted, and each lease's note and previous holder. A missing file is created.
///
/// The upgrade runs in one transaction, so it is safe to interrupt, to repeat, and to run from several
/// processes at once.
///
/// # Errors
/// Returns the same errors as opening a [`SqliteStore`]. It also fails, without changing the file, with:
///
/// - `NotLaidOut` while a program of the earlier version holds a lease or a gate (a lock on a resource);
/// - `Locked` if the file stays locked for 30 s.
pub async fn migrate(config: &Config) -> Result<(), StoreError> {
    // Opening succeeds for a missing or current file. Only `NotLaidOut` calls for a migration.
    match SqliteStore::with(config).await {
        Err(error) if matches!(error.kind(), StoreErrorKind::NotLaidOut(_)) => {}
        opened => return opened.map(drop),
    }
    let owned_config = config.clone();
    let result = match tokio::task::spawn_blocking(|| migrate_file(&Shared::new(owned_config)?)).await {
        Ok(result) => result.map_err(|fault| fault.into_error(&config.path, BUSY_TIMEOUT)),
        Err(error) => Err(DriverError::unknown(StoreErrorKind::Other).because(error)),
    };
    result.map_err(|error| error.into_store_error(Verb::Connect, &SqliteDriver::shown(config), None))
}

/// Migrates the file in one transaction, unless it no longer has layout 1. Blocks.
fn migrate_file(shared: &Shared) -> Result<(), Fault> {
    let mut conn = Connection::open_with_flags(&shared.files.db, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    conn.busy_timeout(BUSY_TIMEOUT)?;
    conn.execute_batch("PRAGMA trusted_schema = OFF; PRAGMA fullfsync = ON; PRAGMA synchronous = FULL")?;
    let tx = conn.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let query_integer = |sql| tx.query_row(sql, (), |row| row.get::<_, i64>(0));
    let application = query_integer("PRAGMA application_id")?;
    let layout = query_integer("PRAGMA user_version")?;
    if application != APPLICATION_ID || layout != PREVIOUS_LAYOUT {
        return Ok(()); // Another migration came first.
    }
    end_terms(&tx, shared)?;
    check_gates(&tx, &shared.files)?;
    tx.execute_batch(SCHEMA)?;
    tx.execute_batch(include_str!("migrate.sql"))?;
    check_leases(&tx)?;
    tx.commit().map_err(Fault::Commit)
}

/// A *term*, one holder's tenure of a lease, whose end layout 1 has not recorded.
struct OpenTerm {
    name: String,
    /// Whether its ttl is still running.
    is_live: bool,
    /// The file that the holder keeps locked while its process lives, if it has one.
    witness: Option<String>,
}

/// Records the end of each term that has expired or whose holder has crashed. Fails if any other is open.
fn end_terms(conn: &Connection, shared: &Shared) -> Result<(), Fault> {
    // Witness files work like the session files of layout 2, but are in another directory.
    let witnesses = Files { sessions: sibling_path(&shared.files.db, "-witness"), ..shared.files.clone() };
    let now = shared.config.clock.now().as_nanos().cast_signed();
    let terms: Vec<OpenTerm> = conn
        .prepare("SELECT name, boot = ?1 AND until > ?2, witness FROM lease WHERE replica IS NOT NULL")?
        .query_map((shared.boot(), now), |row| {
            Ok(OpenTerm { name: row.get(0)?, is_live: row.get(1)?, witness: row.get(2)? })
        })?
        .collect::<Result<_, _>>()?;
    for OpenTerm { name, is_live, witness } in terms {
        let end_reason = match witness {
            _ if !is_live => "expired",
            Some(witness) if session::state(&witnesses, &witness) == SessionState::Ended => "crashed",
            _ => return Err(still_held(format_args!("lease {name:?}")).into()),
        };
        let sql = "UPDATE lease SET fate = ?2, past_fence = counter, past_replica = replica, \
                   past_trace = trace WHERE name = ?1";
        conn.execute(sql, (name, end_reason))?;
    }
    Ok(())
}

/// Fails if a gate is still held. In layout 1, a gate was a locked file, and the child process that holds it
/// may outlive the lease.
fn check_gates(conn: &Connection, files: &Files) -> Result<(), Fault> {
    let mut gates = conn.prepare("SELECT number, resource FROM gate")?;
    for gate in gates.query_map((), |row| <(i64, String)>::try_from(row))? {
        let (number, resource) = gate?;
        let file = File::open(sibling_path(&files.db, "-gates").join(number.to_string()));
        if file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))) {
            return Err(still_held(format_args!("the gate of resource {resource:?}")).into());
        }
    }
    Ok(())
}

/// Fails if a migrated lease cannot be read. That rolls the migration back, so the original row can still be
/// repaired.
fn check_leases(conn: &Connection) -> Result<(), Fault> {
    let mut leases = conn.prepare("SELECT name, value FROM entry WHERE collection = 'lease'")?;
    for lease in leases.query_map((), |row| <(String, String)>::try_from(row))? {
        let (name, value) = lease?;
        if let Err(problem) = Lease::from_text(&value) {
            let key = format!("table lease, row {name:?}").into();
            return Err(StoreErrorKind::Corrupt { key, problem: problem.into() }.into());
        }
    }
    Ok(())
}
