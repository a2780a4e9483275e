//! The effect of a slot on a SQLite file, made once.

use leasehold_core::schedule::{Slot, SlotId};
use leasehold_fence::sqlite::{OnceError, SlotTransaction, exactly_once};
use leasehold_testkit::steps::{PATIENCE, blocking_eventually};
use rusqlite::{Connection, OpenFlags, Transaction};
use std::{
    path::PathBuf,
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};
use tempfile::TempDir;

fn first_slot() -> SlotId {
    SlotId { schedule: "it's a run".try_into().unwrap(), slot: crate::recent_slot(0) }
}

/// A file of somebody who knows nothing of slots.
fn file() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("billing.db");
    Connection::open(&path).unwrap().execute_batch("CREATE TABLE invoice (id INTEGER PRIMARY KEY)").unwrap();
    (dir, path)
}

fn bill(tx: &Transaction<'_>) -> rusqlite::Result<usize> {
    tx.execute("INSERT INTO invoice DEFAULT VALUES", [])
}

fn number(db: &Connection, query: &str) -> u32 {
    db.query_row(query, [], |row| row.get(0)).unwrap()
}

#[test]
fn a_slot_has_its_effect_once_and_whoever_repeats_it_is_told() {
    let (_dir, path) = file();
    let mut db = Connection::open(&path).unwrap();
    let failed = exactly_once(&mut db, &first_slot(), |tx| {
        bill(tx)?;
        tx.execute("INSERT INTO invoice VALUES (1)", [])
    });
    assert!(matches!(failed, Err(OnceError::Effect(_))), "{failed:?}");
    assert_eq!(number(&db, "SELECT count(*) FROM invoice"), 0);

    assert!(exactly_once(&mut db, &first_slot(), bill).unwrap().is_new());
    let mut other = Connection::open(&path).unwrap();
    let again = exactly_once(&mut other, &first_slot(), bill).unwrap();
    assert_eq!((again.is_new(), again.id()), (false, &first_slot()));
    let later = SlotId { slot: Slot::from_unix(first_slot().slot.unix() + 1), ..first_slot() };
    assert!(exactly_once(&mut other, &later, bill).unwrap().is_new());
    assert_eq!(number(&db, "SELECT count(*) FROM invoice"), 2);
}

#[test]
fn of_two_runs_at_once_the_later_one_waits_and_finds_the_mark() {
    static WAITS: AtomicBool = AtomicBool::new(false);
    let (_dir, path) = file();
    let (begun, beginning) = mpsc::channel();
    let first = {
        let path = path.clone();
        thread::spawn(move || {
            let mut db = Connection::open(path).unwrap();
            db.busy_timeout(PATIENCE).unwrap();
            let run = exactly_once(&mut db, &first_slot(), |tx| {
                begun.send(()).unwrap();
                blocking_eventually("the later run waits", || WAITS.load(Ordering::SeqCst));
                bill(tx)
            });
            run.unwrap().is_new()
        })
    };
    beginning.recv().unwrap();
    let mut db = Connection::open(&path).unwrap();
    db.busy_timeout(Duration::ZERO).unwrap();
    let busy = exactly_once(&mut db, &first_slot(), bill).unwrap_err();
    assert!(matches!(busy, OnceError::Busy(_)), "{busy}");
    assert!(busy.to_string().contains("busy_timeout"), "{busy}");

    db.busy_handler(Some(|_| {
        WAITS.store(true, Ordering::SeqCst);
        thread::sleep(Duration::from_millis(1));
        true
    }))
    .unwrap();
    assert!(!exactly_once(&mut db, &first_slot(), bill).unwrap().is_new());
    assert!(first.join().unwrap());
    assert_eq!(number(&db, "SELECT count(*) FROM invoice"), 1);
}

#[test]
fn marks_are_removed_when_they_have_expired_and_no_sooner() {
    let (_dir, path) = file();
    let mut db = Connection::open(&path).unwrap();
    let later = SlotId { slot: Slot::from_unix(first_slot().slot.unix() + 1), ..first_slot() };
    assert!(exactly_once(&mut db, &first_slot(), bill).unwrap().is_new());
    assert!(SlotTransaction::new(&later).keep_for(Duration::ZERO).run(&mut db, bill).unwrap().is_new());
    let days = "SELECT CAST(sum(round(julianday(expires_at) - julianday(marked_at))) AS INTEGER) FROM leasehold_slot_mark";
    assert_eq!(number(&db, days), 90 + 1);
    db.execute(
        "UPDATE leasehold_slot_mark SET expires_at = datetime('now', '-1 second') WHERE slot = ?1",
        [first_slot().slot.to_string()],
    )
    .unwrap();
    assert!(!exactly_once(&mut db, &later, bill).unwrap().is_new());
    assert!(exactly_once(&mut db, &first_slot(), bill).unwrap().is_new(), "its mark had expired");
}

#[test]
fn a_slot_whose_mark_may_have_expired_is_refused() {
    const DAY: i64 = 86_400;
    let (_dir, path) = file();
    let mut db = Connection::open(&path).unwrap();
    let old = SlotId { slot: crate::recent_slot(-91 * DAY), ..first_slot() };
    let kept = SlotTransaction::new(&old).keep_for(Duration::from_hours(92 * 24));
    assert!(kept.run(&mut db, bill).unwrap().is_new());
    assert!(!exactly_once(&mut db, &old, bill).unwrap().is_new(), "its mark is still there");

    db.execute("UPDATE leasehold_slot_mark SET expires_at = datetime('now', '-1 second')", []).unwrap();
    let refused = exactly_once(&mut db, &old, bill).unwrap_err();
    assert!(refused.to_string().contains("keep_for") && !refused.is_unknown(), "{refused}");
    assert_eq!(number(&db, "SELECT count(*) FROM invoice"), 1);

    // The mark of a slot that has run early lasts for as long as that slot is accepted.
    let early = SlotId { slot: crate::recent_slot(10 * DAY), ..first_slot() };
    assert!(exactly_once(&mut db, &early, bill).unwrap().is_new());
    let days =
        "SELECT CAST(round(julianday(expires_at) - julianday(slot)) AS INTEGER) FROM leasehold_slot_mark";
    assert_eq!(number(&db, days), 90);
}

#[test]
fn what_cannot_be_marked_has_no_effect() {
    let (_dir, path) = file();
    let never = |_: &Transaction<'_>| -> rusqlite::Result<()> { panic!("no mark, no effect") };
    let mut db = Connection::open_with_flags(&path, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
    let refused = exactly_once(&mut db, &first_slot(), never).unwrap_err();
    assert!(refused.to_string().contains("readonly database"), "{refused}");
    let mut db = Connection::open(&path).unwrap();
    let before_time = SlotId { slot: Slot::from_unix(i64::MIN), ..first_slot() };
    let refused = exactly_once(&mut db, &before_time, never).unwrap_err();
    assert!(refused.to_string().contains("CHECK constraint failed"), "{refused}");
    assert!(refused.to_string().contains("nothing was written"), "{refused}");
}

#[test]
fn work_that_ends_its_transaction_is_told_and_the_next_one_is_rolled_back() {
    let mark = leasehold_fence::Mark::new("invoices", "invoice-run").unwrap();
    for (end, written) in
        [("ROLLBACK; BEGIN", 0), ("COMMIT; BEGIN", 1), ("COMMIT; BEGIN; nonsense", 1), ("COMMIT", 2)]
    {
        let (_dir, path) = file();
        let mut db = Connection::open(&path).unwrap();
        let work =
            |tx: &Transaction<'_>| bill(tx).and_then(|_| tx.execute_batch(end)).and_then(|()| bill(tx));
        let ended = exactly_once(&mut db, &first_slot(), work).unwrap_err();
        assert!(matches!(ended, OnceError::Ended(_)) && ended.is_unknown(), "{end}: {ended}");
        let ended =
            leasehold_fence::sqlite::write(&mut db, &mark, leasehold_fence::Fence::FIRST, work).unwrap_err();
        assert!(ended.is_unknown(), "{end}: {ended}");
        assert_eq!(number(&db, "SELECT count(*) FROM invoice"), 2 * written, "{end}");
    }
}
