//! Rows of a SQLite file.

use crate::paused::resource::{BARE, FENCED, Resource, mark};
use leasehold_fence::{Fence, FencedError, sqlite};
use rusqlite::Connection;
use std::time::Duration;
use tempfile::TempDir;

pub(crate) struct Rows {
    db: Connection,
    insert: String,
    select: String,
}

impl Resource for Rows {
    type Server = TempDir;

    async fn start() -> (TempDir, String) {
        let dir = tempfile::tempdir().unwrap();
        let address = dir.path().join("data.db").to_str().unwrap().to_owned();
        let db = Connection::open(&address).unwrap();
        // As most services have it. Writers wait for the disk less, and keep the others out for less long.
        db.pragma_update(None, "journal_mode", "WAL").unwrap();
        for name in [FENCED, BARE] {
            db.execute_batch(&format!("CREATE TABLE {name} (at INTEGER PRIMARY KEY, fence INTEGER)"))
                .unwrap();
        }
        (dir, address)
    }

    async fn open(address: &str, name: &'static str) -> Self {
        let db = Connection::open(address).unwrap();
        // A holder that is paused within its transaction keeps the others out until it wakes.
        db.busy_timeout(Duration::from_secs(60)).unwrap();
        db.pragma_update(None, "synchronous", "NORMAL").unwrap();
        let insert = format!("INSERT INTO {name} (fence) VALUES (?1)");
        Self { db, insert, select: format!("SELECT fence FROM {name} ORDER BY at") }
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        let insert = &self.insert;
        sqlite::write(&mut self.db, &mark(), fence, |tx| tx.execute(insert, [i64::from(fence)]).map(drop))
    }

    async fn write_bare(&mut self, fence: Fence) {
        self.db.execute(&self.insert, [i64::from(fence)]).unwrap();
    }

    async fn history(&mut self) -> Vec<u64> {
        let mut select = self.db.prepare(&self.select).unwrap();
        let fences = select.query_map([], |row| row.get::<_, i64>(0)).unwrap();
        fences.map(|fence| fence.unwrap().cast_unsigned()).collect()
    }
}
