//! The worker loop with its functions for SQLite, which a successor interrupts at each await.

use leasehold::Node;
use leasehold_testkit::Interruption;
use std::sync::Arc;
use tokio::sync::Notify;

recipe!("worker-loop");
recipe!("worker-sqlite");

/// A feed whose records are their own offsets, and that reports when its reader waits for more.
struct Feed {
    records: i64,
    is_quiet: Arc<Notify>,
}

impl Feed {
    async fn read(&self, offset: i64) -> Result<String, BoxError> {
        if offset >= self.records {
            self.is_quiet.notify_one();
            std::future::pending::<()>().await;
        }
        tokio::task::yield_now().await;
        Ok(offset.to_string())
    }
}

/// Runs the worker until it has read a feed of this length, or has returned.
async fn work_until_quiet(term: &Term, db: Database, records: i64) -> Result<(), BoxError> {
    let is_quiet = Arc::new(Notify::new());
    tokio::select! {
        result = work(term.clone(), db, Feed { records, is_quiet: is_quiet.clone() }) => result,
        () = is_quiet.notified() => Ok(()),
    }
}

async fn check_each_await(interruption: Interruption) {
    let trials = interruption.at_every_await(async |point| {
        // With a store for each, the former holder keeps trusting its lease, so only the fence can stop it.
        let former_node = Node::connect("memory:").await.unwrap();
        let former = former_node.lease("feed").acquire().await.unwrap();
        let next_node = Node::connect("memory:").await.unwrap();
        next_node.lease("feed").acquire().await.unwrap().release().await.unwrap();
        let next = next_node.lease("feed").acquire().await.unwrap();
        assert!(next.term().fence() > former.term().fence());

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.db");
        let work = work_until_quiet(former.term(), connect(&path).unwrap(), 2);
        let successor = work_until_quiet(next.term(), connect(&path).unwrap(), 3);
        point.run(work, successor).await.rival.unwrap();

        let db = rusqlite::Connection::open(&path).unwrap();
        let entries =
            db.query_row("SELECT group_concat(record) FROM entry", [], |row| row.get::<_, String>(0));
        assert_eq!(entries.unwrap(), "0,1,2");
    });
    assert!(Box::pin(trials).await > 2);
}

#[tokio::test]
async fn a_worker_that_is_dropped_loses_and_doubles_no_record() {
    check_each_await(Interruption::Drop).await;
}

#[tokio::test]
async fn a_worker_that_is_paused_doubles_no_record_of_its_successor() {
    check_each_await(Interruption::Pause(Duration::from_millis(300))).await;
}
