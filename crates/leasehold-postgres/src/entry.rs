//! Converts keys to parameters of a statement, and rows to entries.

use crate::error::Fault;
use leasehold_core::{
    AttemptId,
    driver::{Entry, Key, Liveness},
};
use std::time::SystemTime;
use tokio_postgres::Row;

// The columns of every statement that returns entries.
/// In a statement for several requests, the position of the request that the row answers.
const POSITION_COLUMN: usize = 0;
pub(crate) const VERSION_COLUMN: usize = 1;
pub(crate) const VALUE_COLUMN: usize = 2;
const EXPIRY_COLUMN: usize = 3;
const SERVER_TIME_COLUMN: usize = 4;
const SESSION_COLUMN: usize = 5;
/// Whether the session that the entry is bound to has ended. Null if it is bound to none.
const ORPHANED_COLUMN: usize = 6;

/// The keys of several entries, as parameters of a statement.
#[derive(Default)]
pub(crate) struct Keys<'a> {
    pub(crate) collections: Vec<&'a str>,
    /// The `group` of each key, which the table stores in its `name` column.
    pub(crate) names: Vec<&'a str>,
    pub(crate) items: Vec<&'a str>,
}

impl<'a> FromIterator<&'a Key> for Keys<'a> {
    fn from_iter<I: IntoIterator<Item = &'a Key>>(keys: I) -> Self {
        let mut columns = Self::default();
        for Key { collection, group, item } in keys {
            columns.collections.push(collection.as_str());
            columns.names.push(group);
            columns.items.push(item);
        }
        columns
    }
}

/// An entry as it is stored in the table.
pub(crate) struct StoredEntry {
    pub(crate) entry: Entry,
    /// The server's clock at the time of reading.
    pub(crate) now: SystemTime,
    /// The expiry, in milliseconds since the Unix epoch. `None` if the row has none, or one before the epoch.
    pub(crate) expires_at_ms: Option<u64>,
}

impl StoredEntry {
    /// Parses a row. Expiry is judged by the server's clock, which the row includes.
    pub(crate) fn read(row: &Row) -> Result<Self, Fault> {
        let version: i64 = row.try_get(VERSION_COLUMN)?;
        let value: &str = row.try_get(VALUE_COLUMN)?;
        let expires_at: Option<SystemTime> = row.try_get(EXPIRY_COLUMN)?;
        let now: SystemTime = row.try_get(SERVER_TIME_COLUMN)?;
        let session: Option<i64> = row.try_get(SESSION_COLUMN)?;
        let is_orphaned = row.try_get::<_, Option<bool>>(ORPHANED_COLUMN)?.unwrap_or(false);

        let remaining = expires_at
            .and_then(|expiry| expiry.duration_since(now).ok())
            .filter(|remaining| !remaining.is_zero());
        let liveness = match remaining {
            Some(_) if is_orphaned => Liveness::Orphaned,
            Some(remaining) => Liveness::Live(remaining),
            None => Liveness::Expired,
        };

        let entry = Entry {
            version: version.to_string().into(),
            value: value.into(),
            liveness,
            session: session.map(|session| session.to_string().into()),
        };
        let expires_at_ms = expires_at.and_then(|expiry| {
            expiry.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_millis().try_into().ok()
        });
        Ok(Self { entry, now, expires_at_ms })
    }
}

/// Returns the zero-based index of the request that a row answers. SQL counts positions from 1. A lower
/// position yields `usize::MAX`, which matches no request.
pub(crate) fn request_index(row: &Row) -> Result<usize, Fault> {
    Ok(usize::try_from(row.try_get::<_, i64>(POSITION_COLUMN)? - 1).unwrap_or(usize::MAX))
}

/// Returns a random number, for the stamp that identifies a write or the key of a session's lock.
pub(crate) fn random() -> i64 {
    let [a, b, c, d, e, f, g, h, ..] = *AttemptId::random().as_bytes();
    i64::from_ne_bytes([a, b, c, d, e, f, g, h])
}
