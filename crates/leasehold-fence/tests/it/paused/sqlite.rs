//! Rows of a SQLite file.

use super::{Resource, mark, rounds::play};
use leasehold_fence::{Fence, FencedError, sqlite};
use rusqlite::Connection;
use std::time::Duration;

pub(super) struct Rows(Connection);

impl Resource for Rows {
    async fn open(address: &str) -> Self {
        let db = Connection::open(address).unwrap();
        // A holder that is paused within its transaction keeps the others out until it wakes.
        db.busy_timeout(Duration::from_secs(60)).unwrap();
        db.pragma_update(None, "synchronous", "NORMAL").unwrap();
        Self(db)
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        let insert = "INSERT INTO history (fence) VALUES (?1)";
        sqlite::write(&mut self.0, &mark(), fence, |tx| tx.execute(insert, [i64::from(fence)]).map(drop))
    }

    async fn history(&mut self) -> Vec<u64> {
        let mut select = self.0.prepare("SELECT fence FROM history ORDER BY at").unwrap();
        let fences = select.query_map([], |row| row.get::<_, i64>(0)).unwrap();
        fences.map(|fence| fence.unwrap().cast_unsigned()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_holder_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data.db");
    // WAL, as most services have it. Writers wait for the disk less, and keep the others out for less long.
    let create = "PRAGMA journal_mode = WAL; CREATE TABLE history (at INTEGER PRIMARY KEY, fence INTEGER)";
    Connection::open(&path).unwrap().execute_batch(create).unwrap();
    play::<Rows>("sqlite", path.to_str().unwrap()).await;
}
