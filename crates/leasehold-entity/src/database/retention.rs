//! Applies a new retention time to the stored history entries of a kind (a type of entity). This *correction*
//! runs in small steps, while commits keep appending entries.
//!
//! The entries of a key must expire in order, even between two steps, or the history would have a hole. So
//! expiries are extended from the newest entry to the oldest, and shortened from the oldest to the newest.
//!
//! Running replicas need not be told of a correction. A commit looks up the expiry of the preceding entry,
//! and never gives the new entry an earlier one.

use super::{Database, Fault, beyond_all_keys, columns::Columns};
use std::{sync::Arc, time::Duration};

/// The key and the sequence number of an entry.
pub(crate) type EntryPosition = (String, i64);

/// Which way a *pass*, one scan over all entries of the kind, moves their expiries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Extend,
    Shorten,
}

impl Direction {
    /// The position before the first entry of a pass.
    pub(crate) fn start(self) -> EntryPosition {
        match self {
            Self::Extend => (beyond_all_keys(), 0),
            Self::Shorten => (String::new(), 0),
        }
    }
}

/// The arguments of one step, which visits up to `limit` entries.
#[derive(Clone)]
pub(crate) struct ExpiryStep {
    pub(crate) kind: Arc<str>,
    /// How long after its commit an entry is to expire.
    pub(crate) keep: Duration,
    pub(crate) direction: Direction,
    /// The step begins after this entry.
    pub(crate) from: EntryPosition,
    pub(crate) limit: u32,
}

/// What a step has done.
#[derive(Default)]
pub(crate) struct Corrected {
    /// How many entries were given a new expiry.
    pub(crate) changed: u64,
    /// How many visited entries still expire later than they should.
    pub(crate) kept_longer: u64,
    /// The last entry that the step has visited. `None` if the pass is over.
    pub(crate) last: Option<EntryPosition>,
}

/// The times of a stored entry, in milliseconds since its commit.
pub(crate) struct Lifetime {
    pub(crate) position: EntryPosition,
    pub(crate) age_ms: i64,
    /// How long the entry is kept. `None` if it has expired, or is a tombstone.
    pub(crate) kept_ms: Option<i64>,
}

/// Reads up to `limit` entries after a position, and changes nothing.
pub(crate) async fn lifetimes(
    database: &dyn Database,
    kind: &str,
    (key, sequence): &EntryPosition,
    limit: u32,
) -> Result<Vec<Lifetime>, Fault> {
    // `+ 0` removes the type affinity of the cast. With that affinity, SQLite would seek only by the key.
    const PAGE: &str = "SELECT key, sequence, CAST(@millis(@now) - @millis(committed_at) AS bigint),
            CASE WHEN expires_at > @now THEN CAST(@millis(expires_at) - @millis(committed_at) AS bigint) END
        FROM @history @indexed_by(history_pkey) WHERE kind = $1 AND (key, sequence) > ($2, CAST($3 AS bigint) + 0)
        ORDER BY key, sequence LIMIT (SELECT CAST($4 AS bigint))";
    let rows = database.query(PAGE, &[kind, key, &sequence.to_string(), &limit.to_string()]).await?;
    Columns::read_all(rows, |row| Lifetime {
        position: (row.get(), row.get()),
        age_ms: row.get(),
        kept_ms: row.optional(),
    })
}
