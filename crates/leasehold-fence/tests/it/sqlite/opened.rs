//! SQLite as a resource that a term opens. Each test has one thread, so a wait that blocked it would hang.

use crate::{
    fence,
    holder::{Holder, LEASE, acquire},
};
use futures_util::{FutureExt, future::try_join_all};
use leasehold::resource::Resource;
use leasehold_fence::{
    FencedError, Mark,
    sqlite::{self, Database, Opened, Transaction},
};
use leasehold_testkit::{Stepper, steps::within};
use rusqlite::{Connection, OpenFlags};
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::sleep;

struct Ledger(TempDir);

impl Ledger {
    fn new() -> Self {
        let ledger = Self(TempDir::new().unwrap());
        ledger.connect().execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE record (n INTEGER)").unwrap();
        ledger
    }

    fn connect(&self) -> Connection {
        Connection::open(self.0.path().join("ledger.db")).unwrap()
    }

    async fn open(&self, holder: &Holder) -> Result<Opened, FencedError> {
        within(holder.term().open("ledger", Database::new(self.connect()))).await
    }

    fn records(&self) -> Vec<u32> {
        let connection = self.connect();
        let mut select = connection.prepare("SELECT n FROM record ORDER BY rowid").unwrap();
        select.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    }
}

async fn last(opened: &Opened) -> u32 {
    let tx = within(opened.begin()).await.unwrap();
    tx.query_row("SELECT coalesce(max(n), 0) FROM record", [], |row| row.get(0)).unwrap()
}

async fn insert(opened: &Opened, number: u32) -> Transaction {
    let tx = within(opened.begin()).await.unwrap();
    tx.execute("INSERT INTO record VALUES (?1)", [number]).unwrap();
    tx
}

#[tokio::test]
async fn a_paused_holder_cannot_write_after_its_successor_has_read() {
    let ledger = Ledger::new();
    let paused = Holder::with_token(1).await;
    let old = ledger.open(&paused).await.unwrap();
    let successor = Holder::with_token(2).await;
    let new = ledger.open(&successor).await.unwrap();
    let next = last(&new).await + 1;
    assert!(matches!(old.begin().await, Err(FencedError::Stale(_))));
    insert(&new, next).await.commit().await.unwrap();
    assert_eq!(ledger.records(), [1]);
    within(paused.term().ended()).await;
}

#[tokio::test]
async fn a_successor_waits_for_an_open_transaction() {
    let ledger = Ledger::new();
    let slow = Holder::with_token(1).await;
    let successor = Holder::with_token(2).await;
    let tx = insert(&ledger.open(&slow).await.unwrap(), 1).await;
    let (new, committed) = tokio::join!(ledger.open(&successor), tx.commit());
    committed.unwrap();
    assert_eq!(last(&new.unwrap()).await, 1);
}

#[tokio::test]
async fn handoffs_during_commits_double_no_record() {
    let ledger = Ledger::new();
    let mut holder = Holder::with_token(1).await;
    for _ in 0..10 {
        let opened = ledger.open(&holder).await.unwrap();
        let _ = insert(&opened, last(&opened).await + 1).await.commit().now_or_never();
        holder = holder.next_term().await;
    }
    ledger.open(&holder).await.unwrap();
    assert_eq!(ledger.records(), Vec::from_iter(1..=10));
}

#[tokio::test]
async fn the_read_after_a_drop_at_any_await_is_conclusive() {
    let ledger = Ledger::new();
    let holder = Holder::with_token(1).await;
    let opened = ledger.open(&holder).await.unwrap();
    for polls in 0..10 {
        let next = last(&opened).await + 1;
        Stepper::allowing(polls).run(async { insert(&opened, next).await.commit().await.unwrap() }).await;
    }
    let count = last(&opened).await;
    assert!(count > 0);
    assert_eq!(ledger.records(), Vec::from_iter(1..=count));
}

#[tokio::test]
async fn only_a_commit_within_the_term_writes() {
    let ledger = Ledger::new();
    let holder = Holder::with_token(1).await;
    let opened = ledger.open(&holder).await.unwrap();
    drop(insert(&opened, 1).await);
    insert(&opened, 2).await.rollback().await.unwrap();
    let late = insert(&opened, 3).await;
    holder.next_term().await;
    assert!(matches!(late.commit().await, Err(FencedError::Lost(_))));
    assert!(ledger.records().is_empty());
}

#[tokio::test]
async fn a_transaction_that_a_statement_has_ended_is_unknown() {
    let ledger = Ledger::new();
    let holder = Holder::with_token(1).await;
    let opened = ledger.open(&holder).await.unwrap();
    let tx = insert(&opened, 1).await;
    tx.execute_batch("COMMIT; BEGIN; INSERT INTO record VALUES (2)").unwrap();
    assert!(tx.commit().await.unwrap_err().is_unknown());
    assert_eq!(last(&opened).await, 1);
}

#[tokio::test]
async fn sixty_four_leases_take_turns_on_two_connections() {
    let ledger = Ledger::new();
    let node = leasehold::Node::connect("memory:").await.unwrap();
    let databases = [Database::new(ledger.connect()), Database::new(ledger.connect())];
    let shards = (0..64).map(|shard| {
        let node = node.clone();
        let database = databases[shard % 2].clone();
        tokio::spawn(async move {
            let guard = acquire(&node, &format!("feed/shard/{shard}")).await;
            let tx = guard.term().open("ledger", database).await.unwrap().begin().await.unwrap();
            let count: u32 = tx.query_row("SELECT count(*) FROM record", [], |row| row.get(0)).unwrap();
            tokio::task::yield_now().await;
            tx.execute("INSERT INTO record VALUES (?1)", [count + 1]).unwrap();
            tx.commit().await.unwrap();
        })
    });
    within(try_join_all(shards)).await.unwrap();
    assert_eq!(ledger.records(), Vec::from_iter(1..=64));
}

#[tokio::test]
async fn after_a_move_of_the_store_the_second_term_writes() {
    let ledger = Ledger::new();
    let mark = Mark::new("ledger", LEASE).unwrap();
    sqlite::write(&mut ledger.connect(), &mark, fence(500), |tx| {
        tx.execute("INSERT INTO record VALUES (1)", [])
    })
    .unwrap();
    let first = Holder::with_token(1).await;
    assert!(matches!(ledger.open(&first).await, Err(FencedError::Stale(_))));
    let second = first.next_term().await;
    insert(&ledger.open(&second).await.unwrap(), 2).await.commit().await.unwrap();
    assert_eq!(ledger.records(), [1, 2]);
}

#[tokio::test]
async fn a_database_that_cannot_be_written_fails_at_once() {
    let connection = Connection::open_in_memory().unwrap();
    connection.execute_batch("PRAGMA query_only = ON").unwrap();
    let holder = Holder::with_token(1).await;
    let error = within(holder.term().open("ledger", Database::new(connection))).await.unwrap_err();
    assert!(error.to_string().contains("readonly"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn transactions_keep_their_order_through_a_long_wait() {
    let ledger = Ledger::new();
    let holder = Holder::with_token(1).await;
    let opened = ledger.open(&holder).await.unwrap();
    let write = async |number: u32| {
        sleep(Duration::from_millis(number.into())).await;
        let tx = opened.begin().await?;
        tx.execute("INSERT INTO record VALUES (?1)", [number]).unwrap();
        sleep(Duration::from_secs(2)).await;
        tx.commit().await
    };
    try_join_all((0..28).map(write)).await.unwrap();
    assert_eq!(ledger.records(), (0..28).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_waits_for_its_own_connection_fails_after_a_minute() {
    let database = Database::new(Connection::open_in_memory().unwrap());
    let node = leasehold::Node::connect("memory:").await.unwrap();
    let (error_tx, mut errors) = tokio::sync::mpsc::unbounded_channel();
    // A blocking thread keeps the paused clock from moving, so the lease lasts while the worker opens.
    let lead = node.election(LEASE).ttl(Duration::from_secs(3600)).lead(move |term| {
        let (database, error_tx) = (database.clone(), error_tx.clone());
        async move {
            let opened = term.open("ledger", database).await.unwrap();
            let _outer = opened.begin().await.unwrap();
            error_tx.send(opened.begin().await.unwrap_err().to_string()).unwrap();
        }
    });
    let _election = lead.await.unwrap();
    let error = tokio::time::timeout(Duration::from_secs(90), errors.recv()).await.unwrap().unwrap();
    assert!(error.contains("kept the SQLite connection of resource ledger"), "{error}");
}

#[tokio::test]
async fn a_file_that_is_open_read_only_fails_the_probe() {
    let ledger = Ledger::new();
    let path = ledger.0.path().join("ledger.db");
    let read_only = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
    assert!(Database::new(read_only).probe().await.unwrap_err().is_unknown());
    Database::new(ledger.connect()).probe().await.unwrap();
}
