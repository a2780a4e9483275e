//! Opening the database, and creating it if it is missing. Files of other programs are never changed.

use crate::{busy_wait::BusyWait, entries, error::Fault, files::Files};
use leasehold_core::{StoreErrorKind, internal::format::not_migrated};
use rusqlite::{Connection, ErrorCode, OpenFlags, TransactionBehavior};
use std::fs::{File, TryLockError};

pub(crate) const SCHEMA: &str = include_str!("schema.sql");
/// `PRAGMA application_id` of leasehold's files: "Leas".
pub(crate) const APPLICATION_ID: i64 = 0x4C65_6173;
/// The *layout*, or schema version, that this program writes and supports. It is `PRAGMA user_version`.
const LAYOUT: i64 = 2;
/// The version that `migrate` converts from.
pub(crate) const PREVIOUS_LAYOUT: i64 = 1;

/// What a database contains, if a store can use it.
#[derive(PartialEq, Eq)]
enum Content {
    Empty,
    /// The current schema without the two numbers of the file's header, as `.dump` and `.schema` of SQLite's shell
    /// leave it.
    Dump,
    Current,
}

/// Opens a connection to the store, and creates the schema if there is none.
pub(crate) fn connect(files: &Files, busy_wait: &BusyWait) -> Result<Connection, Fault> {
    // SQLite must not open an empty file before the creation lock is held. The thread that creates the file
    // may still have it open, and closing that descriptor would release SQLite's locks in this process.
    if is_missing_or_empty(files)? {
        let lock = lock_creation(files, busy_wait)?;
        if is_missing_or_empty(files)? {
            make_file(files)?;
        }
        return open_and_configure(files, busy_wait, Some(&lock));
    }
    open_and_configure(files, busy_wait, None)
}

/// Opens the existing file. A missing schema is created only under the lock from [`lock_creation`]: without
/// `creation_lock`, this takes the lock and starts over.
fn open_and_configure(
    files: &Files,
    busy_wait: &BusyWait,
    creation_lock: Option<&File>,
) -> Result<Connection, Fault> {
    // SQLITE_OPEN_URI is left out, so that a path is never read as a URI. CREATE is left out, because
    // `make_file` creates the file with the right permissions.
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let mut conn = Connection::open_with_flags(&files.db, flags)?;
    set_busy_handler(&mut conn, busy_wait)?;
    if conn.is_readonly("main")? {
        return Err(StoreErrorKind::ReadOnly.into());
    }

    let content = inspect(&mut conn)?;
    if content == Content::Dump {
        conn.execute_batch(&format!(
            "BEGIN IMMEDIATE; PRAGMA application_id = {APPLICATION_ID}; PRAGMA user_version = {LAYOUT}; COMMIT"
        ))?;
    }
    if content == Content::Empty {
        if creation_lock.is_none() {
            // Another process is creating the schema at this moment, or has ended before it was done.
            drop(conn);
            let lock = lock_creation(files, busy_wait)?;
            return open_and_configure(files, busy_wait, Some(&lock));
        }
        enable_wal(&conn, busy_wait)?;
        let tx = conn.transaction_with_behavior(TransactionBehavior::Immediate)?;
        tx.execute_batch(SCHEMA)?;
        tx.commit()?;
    }
    // Another program may have changed the journal mode of an existing file.
    enable_wal(&conn, busy_wait)?;

    configure(&conn)?;
    Ok(conn)
}

/// Sets the options of a connection, and prepares all statements.
fn configure(conn: &Connection) -> Result<(), Fault> {
    // fullfsync: on macOS, an ordinary fsync does not reach the disk. trusted_schema, cell_size_check: a
    // damaged or hostile file must cause an error, and must not run code. The cache is small, because a store
    // has few rows, and a process may open many stores.
    conn.execute_batch(
        "PRAGMA fullfsync = ON; PRAGMA checkpoint_fullfsync = ON; PRAGMA trusted_schema = OFF; \
         PRAGMA cell_size_check = ON; PRAGMA cache_size = -512; PRAGMA temp_store = MEMORY; \
         PRAGMA mmap_size = 0; PRAGMA journal_size_limit = 4194304; PRAGMA synchronous = FULL;",
    )?;

    conn.set_prepared_statement_cache_capacity(2 * entries::STATEMENTS.len());
    // Detects missing tables and columns now, not during an acquire.
    for statement in entries::STATEMENTS {
        conn.prepare_cached(statement)?;
    }
    Ok(())
}

/// Returns whether the database has yet to be created. Fails with `Foreign` if it is not a regular file.
fn is_missing_or_empty(files: &Files) -> Result<bool, Fault> {
    let Some(metadata) = files.metadata()? else { return Ok(true) };
    if !metadata.is_file() {
        let found = if metadata.is_dir() { "a directory" } else { "not a regular file" };
        return Err(StoreErrorKind::Foreign { found: found.into() }.into());
    }
    Ok(metadata.len() == 0)
}

/// Prevents two processes from creating the schema at the same time. Closing the file releases the lock.
fn lock_creation(files: &Files, busy_wait: &BusyWait) -> Result<File, Fault> {
    // The wake file, which otherwise notifies subscribers, serves as the lock. Opening and closing the
    // database itself would release SQLite's locks in this process.
    let file = files.open_beside(&files.wake)?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(cause)) => return Err(Fault::file(&files.wake)(cause)),
            Err(TryLockError::WouldBlock) => {
                let may_retry = busy_wait.wait();
                if !may_retry {
                    return Err(StoreErrorKind::Locked(busy_wait.timeout).into());
                }
            }
        }
    }
}

/// Creates a missing database file, after removing any stale WAL files. The creation lock must be held.
fn make_file(files: &Files) -> Result<(), Fault> {
    if files.metadata()?.is_some() {
        return Ok(()); // It exists but is empty. Its creator chose the permissions.
    }
    // A database that was deleted while open leaves its write-ahead log and index behind, so remove them.
    // Processes that still have them open continue to use the deleted files; sharing the index with them
    // would damage the new database.
    for leftover in files.wal_files() {
        drop(std::fs::remove_file(leftover));
    }
    files.make_db()
}

/// Makes the connection wait for other processes' locks as long as the request allows. This replaces SQLite's
/// own busy handler, which sleeps up to 100 ms at a time and cannot be cancelled.
pub(crate) fn set_busy_handler(conn: &mut Connection, busy_wait: &BusyWait) -> Result<(), Fault> {
    let busy_wait = busy_wait.clone();
    Ok(conn.busy_handler(Some(move |_| busy_wait.wait()))?)
}

/// Finds out what the database contains. Another layout, or the tables of another program, are an error.
fn inspect(conn: &mut Connection) -> Result<Content, Fault> {
    // Read in one transaction, because another process may be creating the schema at this moment.
    let tx = conn.transaction()?;
    let query_integer = |sql| tx.query_row(sql, (), |row| row.get::<_, i64>(0));
    let application = query_integer("PRAGMA application_id")?;
    let layout = query_integer("PRAGMA user_version")?;
    let object_count = query_integer("SELECT count(*) FROM sqlite_schema")?;

    match (application, layout) {
        (APPLICATION_ID, LAYOUT) => Ok(Content::Current),
        (APPLICATION_ID, found) if found > LAYOUT => {
            Err(StoreErrorKind::NewerSchema { found, known: LAYOUT }.into())
        }
        (APPLICATION_ID, PREVIOUS_LAYOUT) => Err(not_migrated("the file").into()),
        (APPLICATION_ID, found) => {
            let problem = format!("layout version {found} does not exist; this program supports {LAYOUT}");
            Err(StoreErrorKind::Corrupt { key: "PRAGMA user_version".into(), problem: problem.into() }.into())
        }
        (0, 0) if object_count == 0 => Ok(Content::Empty),
        (0, 0) if has_current_objects(&tx)? => Ok(Content::Dump),
        _ => {
            let found = format!(
                "a SQLite database of another application: application_id {application:#x}, \
                 user_version {layout}, {object_count} tables and indexes"
            );
            Err(StoreErrorKind::Foreign { found: found.into() }.into())
        }
    }
}

/// Whether the database has the tables of [`SCHEMA`], with exactly its columns, indexes and triggers.
fn has_current_objects(conn: &Connection) -> rusqlite::Result<bool> {
    const OBJECTS: &str = "SELECT name, tbl_name FROM sqlite_schema WHERE tbl_name IN ('entry', 'attachment') \
        UNION SELECT name, 'entry' FROM pragma_table_info('entry') \
        UNION SELECT name, 'attachment' FROM pragma_table_info('attachment') ORDER BY 1, 2";
    let objects = |conn: &Connection| -> rusqlite::Result<Vec<(String, String)>> {
        conn.prepare(OBJECTS)?.query_map((), |row| row.try_into())?.collect()
    };
    let model = Connection::open_in_memory()?;
    model.execute_batch(SCHEMA)?;
    Ok(objects(conn)? == objects(&model)?)
}

/// Switches to a write-ahead log, with which readers never wait for writers, and a commit is one sequential
/// write.
fn enable_wal(conn: &Connection, busy_wait: &BusyWait) -> Result<(), Fault> {
    let mode: String = loop {
        match conn.query_row("PRAGMA journal_mode = WAL", (), |row| row.get(0)) {
            // The switch reads before it writes, so SQLite does not call the busy handler for another writer.
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => {
                let may_retry = busy_wait.wait();
                if !may_retry {
                    return Err(error.into());
                }
            }
            mode => break mode?,
        }
    };
    if mode == "wal" {
        return Ok(());
    }
    Err(Fault::config(format!(
        "SQLite cannot use a write-ahead log here (it uses {mode:?}), because this filesystem has no shared \
         memory: put the store on a local disk"
    )))
}
