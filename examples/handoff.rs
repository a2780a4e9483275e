//! Copies a feed into `feed.db`, each record once. Start it in two terminals, and end the leader with Ctrl-C: the other one warms up,
//! and continues at the next offset. `leasehold handoff feed --store sqlite:leases.db` does the same while both stay. After `kill -9`,
//! it continues at the next offset too, without a warm-up.
//!
//! `cargo run --example handoff [STORE]`
//!
//! Also needs the feature `sqlite` of `leasehold-fence`, and `rusqlite`.

use leasehold::{BoxError, Node, Term, shutdown};
use leasehold_fence::sqlite::{Database, Opened};
use std::time::Duration;
use tokio::time::sleep;

/// No constraint keeps a record from being entered twice here, so that you can see the fence do it.
const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS entry (record TEXT);
    CREATE TABLE IF NOT EXISTS progress (lease TEXT PRIMARY KEY, next INTEGER NOT NULL)";
const READ_OFFSET: &str = "SELECT coalesce(max(next), 0) FROM progress WHERE lease = ?1";

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let connection = rusqlite::Connection::open("feed.db")?;
    connection.execute_batch(TABLES)?;
    let db = Database::new(connection);

    let store = std::env::args().nth(1).unwrap_or_else(|| "sqlite:leases.db".into());
    let node = Node::connect(&store).await?;
    // A node that shuts down hands its leases over to candidates that are ready.
    let stopped = shutdown::on_signal(&node, Duration::from_secs(10));

    let _election = node.election("feed").warm_up(warm_up).lead(move |term| work(term, db.clone())).await?;
    println!("{} campaigns", node.replica());

    println!("stopped: {:?}", stopped.await?);
    Ok(())
}

/// Runs on the successor while the old leader still leads: open connections and fill caches here, but write nothing.
async fn warm_up() {
    println!("warming up");
}

async fn work(term: Term, db: Database) -> Result<(), BoxError> {
    let ledger = term.open("ledger", db).await?;
    // After an error, the last commit may or may not have happened. The stored offset says which.
    while let Err(error) = copy(&term, &ledger).await {
        eprintln!("reading the offset again: {error}");
        tokio::select! {
            _ = term.quiescing() => break,
            () = sleep(Duration::from_secs(1)) => {}
        }
    }
    Ok(())
}

/// Copies records from the stored offset on, until the term is asked to stop.
async fn copy(term: &Term, ledger: &Opened) -> Result<(), BoxError> {
    let lease = term.name().as_str();
    let mut offset: i64 = ledger.begin().await?.query_row(READ_OFFSET, [lease], |row| row.get(0))?;
    loop {
        let record = tokio::select! {
            biased;
            _ = term.quiescing() => return Ok(()),
            record = fetch(offset) => record,
        };
        let tx = ledger.begin().await?;
        tx.execute("INSERT INTO entry VALUES (?1)", [record])?;
        tx.execute("REPLACE INTO progress VALUES (?1, ?2)", (lease, offset + 1))?;
        tx.commit().await?;
        println!("under fence token {}: entered offset {offset}", term.fence());
        offset += 1;
    }
}

/// Stands for a feed that can be read from any offset, such as a partition of Kafka.
async fn fetch(offset: i64) -> String {
    sleep(Duration::from_millis(500)).await;
    format!("record {offset}")
}
