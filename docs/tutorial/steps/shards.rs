use leasehold::{BoxError, Node, shutdown};
use std::time::Duration;
use tour::{connect, importer};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let db = connect("ledger.db")?;
    let node = Node::connect("sqlite:leases.db").await?;
    let stopped = shutdown::on_signal(&node, Duration::from_secs(20));
    println!("this is process {}", std::process::id());
    let group = node.shards("feeds", 4).settle(Duration::from_secs(3));
    let _shards = group.lead(move |_shard, term| importer(term, db.clone()).run()).await?;
    println!("stopped: {:?}", stopped.await?);
    Ok(())
}
