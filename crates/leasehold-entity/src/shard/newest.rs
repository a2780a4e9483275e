//! Lets new messages bypass a backlog.
//!
//! The regular search visits the mailboxes round-robin, and with a backlog, one round can take minutes. This
//! search looks only at the highest message ids, and skips the bulk of large transactions. The keys that it
//! finds are queued as [`WorkClass::Announced`], apart from the backlog. It is only an optimization: the
//! regular search finds whatever this one misses.

use super::Kind;
use crate::{
    commit::WorkClass,
    database::{
        Fault,
        newest::{self, NewestSearch},
    },
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// The shortest time between two searches. The regular search calls this one much more often, and each search
/// reads [`OVERLAP`] rows again.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
/// How many ids below the previous search's highest id are scanned again. Ids can commit out of order.
const OVERLAP: i64 = 4096;
/// The maximum number of ids that a search looks at. A large transaction can bury a new message under its own
/// rows, so this is more than a bulk `INSERT` can add between two searches.
const MAX_DEPTH: i64 = 128 << 10;
/// The maximum number of messages that a search returns from one transaction; it takes the last ones. A
/// transaction that sent more is treated as a backlog.
const MAX_PER_TRANSACTION: u32 = 8;

/// What one search for new messages remembers for the next.
#[derive(Default)]
pub(super) struct Newest {
    /// The highest id at the time of the last search that was not cut short by its limit.
    high_water_mark: i64,
    /// The ids that the last search has found, and whose keys were woken for them. A message behind a failing
    /// one is found again and again, and must wake its key only once.
    woken_ids: BTreeSet<i64>,
    searched_at: Option<Instant>,
}

impl Newest {
    /// Returns the keys of up to `limit` new messages, newest first. Returns an empty list if the last search
    /// ended less than [`SHORTEST_PAUSE`] ago.
    pub(super) async fn search(
        &mut self,
        kind: &Kind,
        shards: &[i64],
        limit: usize,
    ) -> Result<Vec<String>, Fault> {
        if self.searched_at.is_some_and(|at| at.elapsed() < SHORTEST_PAUSE) {
            return Ok(Vec::new());
        }
        let keys = self.search_now(kind, shards, limit).await;
        self.searched_at = Some(Instant::now());
        keys
    }

    async fn search_now(&mut self, kind: &Kind, shards: &[i64], limit: usize) -> Result<Vec<String>, Fault> {
        let database = &*kind.backend.database;
        let highest = newest::highest_id(database).await?;
        // The highest id can fall, when its row is handled or after a restore, so the mark is capped by it.
        let resume_at = self.high_water_mark.min(highest) - OVERLAP;
        let above = resume_at.max(highest - MAX_DEPTH);
        let search = NewestSearch {
            kind: &kind.name,
            shard_count: kind.layout.count(),
            shards,
            above,
            max_per_transaction: MAX_PER_TRANSACTION,
            limit,
        };
        let found = newest::keys(database, search).await?;
        if found.len() < limit {
            self.high_water_mark = highest;
        }
        let new = found.iter().filter(|(_, id)| !self.woken_ids.contains(id));
        let mut keys: Vec<_> = new.map(|(key, _)| key.clone()).collect();
        // Skip the keys that are handling messages right now. They may have read their mailbox before this
        // message came, so its id is not recorded, and the next search finds it again.
        kind.due.remove_open(WorkClass::Announced, &mut keys);
        let woken = found.iter().filter(|(key, id)| self.woken_ids.contains(id) || keys.contains(key));
        self.woken_ids = woken.map(|(_, id)| *id).collect();
        Ok(keys)
    }
}
