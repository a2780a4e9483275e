use leasehold::{BoxError, Node, Term, shutdown};
use leasehold_fence::sqlite::Database;
use std::time::Duration;
use tour::{commit, connect, next_record, read_offset};

async fn import(term: Term, db: Database) -> Result<(), BoxError> {
    let feed = term.name().as_str();
    let ledger = term.open("ledger", db).await?;
    let mut offset = read_offset(&ledger, feed).await?;
    loop {
        let record = tokio::select! {
            biased;
            _ = term.quiescing() => return Ok(()),
            record = next_record(offset) => record,
        };
        offset += 1;
        commit(&ledger, feed, &record, offset).await?;
        println!("{feed}: {record} under token {}", term.fence());
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let db = connect("ledger.db")?;
    let node = Node::connect("sqlite:leases.db").await?;
    let stopped = shutdown::on_signal(&node, Duration::from_secs(20));
    println!("this is process {}", std::process::id());
    let group = node.shards("feeds", 4).settle(Duration::from_secs(3));
    let _shards = group.lead(move |_shard, term| import(term, db.clone())).await?;
    println!("stopped: {:?}", stopped.await?);
    Ok(())
}
