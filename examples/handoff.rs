//! Copies a feed into `feed.db`, each record once. Start it in two terminals, and end the leader with Ctrl-C: the other one warms up,
//! and continues at the next offset. `leasehold handoff feed --store sqlite:leases.db` does the same while both stay. After `kill -9`,
//! it continues at the next offset too, without a warm-up.
//!
//! `cargo run --example handoff [STORE]`
//!
//! Also needs the feature `sqlite` of `leasehold-fence`, and `rusqlite`.

use leasehold::{
    BoxError, Node,
    feed::{Consumer, Handler, Record, Source},
    shutdown,
};
use leasehold_fence::sqlite::{Database, Transaction};
use std::time::Duration;
use tokio::time::sleep;

/// No constraint keeps a record from being entered twice here, so that you can see the consumer do it.
const TABLE: &str = "CREATE TABLE IF NOT EXISTS entry (record TEXT)";

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let connection = rusqlite::Connection::open("feed.db")?;
    connection.execute_batch(TABLE)?;
    let db = Database::new(connection);

    let store = std::env::args().nth(1).unwrap_or_else(|| "sqlite:leases.db".into());
    let node = Node::connect(&store).await?;
    // A node that shuts down hands its leases over to candidates that are ready.
    let stopped = shutdown::on_signal(&node, Duration::from_secs(10));

    let election = node
        .election("feed")
        .warm_up(warm_up)
        .lead(move |term| Consumer::new(term, "ledger", Feed, db.clone(), Ledger).start_at_oldest().run());
    let _election = election.await?;
    println!("{} campaigns", node.replica());

    println!("stopped: {:?}", stopped.await?);
    Ok(())
}

/// Runs on the successor while the old leader still leads: open connections and fill caches here, but write nothing.
async fn warm_up() {
    println!("warming up");
}

struct Ledger;

/// A batch passes its offsets from `write` to `committed`.
impl Handler<Transaction, String, Vec<String>> for Ledger {
    async fn write(
        &self,
        tx: &mut Transaction,
        records: &[Record<String>],
        offsets: &mut Vec<String>,
    ) -> Result<(), BoxError> {
        for record in records {
            tx.execute("INSERT INTO entry VALUES (?1)", [&record.value])?;
            offsets.push(record.offset.clone());
        }
        Ok(())
    }

    async fn committed(&mut self, offsets: Vec<String>) -> Result<(), BoxError> {
        for offset in offsets {
            println!("entered offset {offset}");
        }
        Ok(())
    }
}

/// Stands for a slow feed that can be read from any offset, such as a partition of Kafka.
struct Feed;

impl Source for Feed {
    type Value = String;

    fn name(&self) -> &str {
        "feed"
    }

    async fn read(&self, after: Option<&str>, limit: usize) -> Result<Vec<Record<String>>, BoxError> {
        if limit == 0 {
            return Ok(Vec::new());
        }
        sleep(Duration::from_millis(500)).await;
        let offset = after.map(str::parse::<u64>).transpose()?.map_or(0, |last| last + 1);
        Ok(vec![Record::new(offset, format!("record {offset}"))])
    }
}
