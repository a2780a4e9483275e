//! The first program of `guide/feeds.md`.

use crate::recipes::interrupted::{PAUSE, next_holder};
use leasehold::Term;
use leasehold_testkit::{
    Interruption,
    process::{Process, Signal, is_role},
    steps::{PATIENCE, eventually},
};
use std::{fs, io::Write, path::Path};
use tokio::sync::watch;

recipe!("feed-lines");

const ROLE: &str = "recipes::feeds::sqlite::role_of_consumer";
const PAYMENTS: &str = "SELECT group_concat(cents ORDER BY rowid) FROM payment";

#[test]
#[ignore = "a part of another test, which plays it in a process of its own"]
fn role_of_consumer() {
    if is_role(ROLE) {
        main().unwrap();
    }
}

/// Returns `None` for NULL, and while the table is missing.
fn query(dir: &Path, sql: &str) -> Option<String> {
    let db = rusqlite::Connection::open(dir.join("ledger.db")).unwrap();
    db.query_row(sql, [], |row| row.get(0)).ok()
}

#[tokio::test]
async fn the_program_enters_whole_lines_once_and_stalls_at_a_bad_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = fs::File::create(dir.path().join("payments.log")).unwrap();
    let start = || Process::spawn(Process::role(ROLE).current_dir(&dir)).unwrap();
    let until = async |sql: &str, wanted: &str| {
        eventually(sql, async || query(dir.path(), sql).as_deref() == Some(wanted)).await;
    };
    let mut first = start();
    eventually("the file is set up", async || dir.path().join("leases.db").exists()).await;
    until("SELECT position FROM leasehold_progress", "").await;
    log.write_all(b"1\n2\n3").unwrap();
    until(PAYMENTS, "1,2").await;

    let _second = start();
    first.signal(Signal::INT);
    first.line("stopped: Clean", PATIENCE).await;
    log.write_all(b"0\ntea\n4\n").unwrap();
    until("SELECT skip_to FROM leasehold_progress", "4").await;
    assert_eq!(query(dir.path(), PAYMENTS).unwrap(), "1,2,30", "I36");

    let db = rusqlite::Connection::open(dir.path().join("ledger.db")).unwrap();
    db.busy_timeout(PATIENCE).unwrap();
    let skip =
        recipe_text!("feed-skip").replace("leasehold.", "leasehold_").replace("payments:3", "payments.log");
    db.execute_batch(&skip).unwrap();
    until(PAYMENTS, "1,2,30,4").await;
}

/// The first lines of the file, which reports when its reader has them all.
struct FirstLines {
    file: Lines,
    count: usize,
    is_quiet: watch::Sender<bool>,
}

impl Source for FirstLines {
    type Value = String;

    fn name(&self) -> &str {
        self.file.name()
    }

    async fn read(&self, after: Option<&str>, limit: usize) -> Result<Vec<Record<String>>, BoxError> {
        tokio::task::yield_now().await;
        let left = self.count.saturating_sub(after.map_or(Ok(0), str::parse)?);
        self.is_quiet.send_replace(left == 0);
        self.file.read(after, limit.min(left)).await
    }
}

/// Runs the consumer until it has read this many lines, or has returned.
async fn consume_until_quiet(term: &Term, dir: &Path, count: usize) -> Result<(), BoxError> {
    let db = Database::new(rusqlite::Connection::open(dir.join("ledger.db"))?);
    let file = Lines(dir.join("payments.log").display().to_string());
    let (is_quiet, mut quiet) = watch::channel(false);
    let consumer = Consumer::new(term.clone(), "ledger", FirstLines { file, count, is_quiet }, db, Ledger);
    tokio::select! {
        biased;
        result = consumer.batch(1).start_at_oldest().run() => result,
        _ = quiet.wait_for(|is_quiet| *is_quiet) => Ok(()),
    }
}

async fn check_each_await(interruption: Interruption) {
    let trials = interruption.at_every_await(async |point| {
        let former = next_holder("feed").await;
        let next = next_holder("feed").await;
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("payments.log"), "1\n2\n3\n").unwrap();
        let db = rusqlite::Connection::open(dir.path().join("ledger.db")).unwrap();
        db.execute_batch("CREATE TABLE payment (cents INTEGER)").unwrap();

        let work = consume_until_quiet(former.guard.term(), dir.path(), 2);
        let successor = consume_until_quiet(next.guard.term(), dir.path(), 3);
        point.run(work, successor).await.rival.unwrap();
        assert_eq!(query(dir.path(), PAYMENTS).unwrap(), "1,2,3", "I36");
    });
    assert!(Box::pin(trials).await > 2);
}

#[tokio::test]
async fn a_consumer_that_is_dropped_loses_and_doubles_no_record() {
    check_each_await(Interruption::Drop).await;
}

#[tokio::test]
async fn a_consumer_that_is_paused_doubles_no_record_of_its_successor() {
    check_each_await(PAUSE).await;
}
