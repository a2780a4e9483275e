//! Fails fast while a table is locked, for example by `CREATE INDEX`, so that requests which do not need that
//! table are not held up.
//!
//! A session sends one request at a time, so all requests wait while one waits for a lock. So once an SQL
//! function has timed out on a lock, further calls to it fail immediately until its tables are unlocked.

use super::sessions::Session;
use leasehold_postgres::extension::Query;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// How an SQL function accesses its tables, which determines the locks that block it.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Read,
    Write,
}

/// Looks for the locks that one function would wait for.
pub(super) struct LockCheck {
    query: Query,
    /// Set from a lock timeout until the tables are seen to be unlocked. The query runs only during that
    /// time.
    has_timed_out: AtomicBool,
}

impl LockCheck {
    /// Creates the check for `tables`. Returns `None` if there are none.
    pub(super) fn new(tables: &[String], access: Access) -> Option<Self> {
        if tables.is_empty() {
            return None;
        }
        // The lock modes that conflict with this access.
        let modes = match access {
            Access::Read => "AccessExclusiveLock",
            Access::Write => "ShareLock,ShareRowExclusiveLock,ExclusiveLock,AccessExclusiveLock",
        };
        // A lock that is not granted yet counts too, because later requests queue behind it.
        let sql = format!(
            "SELECT relation::regclass::text FROM pg_locks WHERE locktype = 'relation' AND mode = ANY ('{{{modes}}}') \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
             AND relation = ANY (ARRAY['{}']::regclass[]) LIMIT 1",
            tables.join("', '")
        );
        Some(Self { query: Query::new(sql, &[], None), has_timed_out: AtomicBool::new(false) })
    }

    /// Records that the function has timed out on a lock.
    pub(super) fn on_timeout(&self) {
        self.has_timed_out.store(true, Relaxed);
    }

    /// Returns a table that is still locked after the last timeout. If the query fails, returns `None`, so
    /// that the function is tried again.
    pub(super) async fn locked_table(&self, session: &Session) -> Option<String> {
        if !self.has_timed_out.load(Relaxed) {
            return None;
        }
        let rows = session.query(&self.query, &[]).await.unwrap_or_default();
        let table = rows.first().and_then(|row| row.try_get(0).ok());
        self.has_timed_out.store(table.is_some(), Relaxed);
        table
    }
}
