//! Runs one step of the [correction](crate::database::retention) of history expiries on SQLite.

use super::{execute, prepare};
use crate::database::{
    millis,
    retention::{Corrected, Direction, ExpiryStep},
};
use rusqlite::{Connection, Result, params};

/// A history entry. Its times are Unix milliseconds.
struct Entry {
    key: String,
    sequence: i64,
    committed_at: i64,
    expires_at: i64,
}

/// Reads the entries that `step` visits: in descending order to extend, and in ascending order to shorten.
fn read_page(db: &Connection, step: &ExpiryStep) -> Result<Vec<Entry>> {
    let sql = match step.direction {
        Direction::Extend => {
            "SELECT key, sequence, committed_at, expires_at FROM leasehold_entity_history
            WHERE kind = ? AND (key, sequence) < (?, ?) ORDER BY key DESC, sequence DESC LIMIT ?"
        }
        Direction::Shorten => {
            "SELECT key, sequence, committed_at, expires_at FROM leasehold_entity_history
            WHERE kind = ? AND (key, sequence) > (?, ?) ORDER BY key, sequence LIMIT ?"
        }
    };
    let (from_key, from_sequence) = &step.from;
    prepare(db, sql)?
        .query_map(params![&*step.kind, from_key, from_sequence, step.limit], |row| {
            Ok(Entry {
                key: row.get(0)?,
                sequence: row.get(1)?,
                committed_at: row.get(2)?,
                expires_at: row.get(3)?,
            })
        })?
        .collect()
}

/// Makes each entry of one page expire `step.keep` after its commit, if that moves its expiry in the step's
/// direction. Entries that have already expired are left alone.
pub(super) fn correct(db: &Connection, step: &ExpiryStep, now: i64) -> Result<Corrected> {
    let update =
        "UPDATE leasehold_entity_history SET expires_at = ? WHERE kind = ? AND key = ? AND sequence = ?";
    let mut corrected = Corrected::default();
    for Entry { key, sequence, committed_at, expires_at } in read_page(db, step)? {
        let new_expiry = committed_at + millis(step.keep);
        let needs_update = match step.direction {
            Direction::Extend => expires_at < new_expiry,
            Direction::Shorten => expires_at > new_expiry,
        };
        // Never revive an expired entry: the sweep may have deleted later ones, which would leave a hole.
        // This also skips the tombstones of erased histories, whose expiry is 0.
        if needs_update && expires_at > now {
            execute(db, update, params![new_expiry, &*step.kind, key, sequence])?;
            corrected.changed += 1;
        } else if expires_at > new_expiry.max(now) {
            // The entry expires too late, but this pass only extends.
            corrected.kept_longer += 1;
        }
        corrected.last = Some((key, sequence));
    }
    Ok(corrected)
}
