//! Spreads the fan-out of a feed over the replicas: the worker of each shard delivers every event to the subscribers in its
//! shard. Start it in several terminals, and end some with Ctrl-C: shards move, and continue at their next event.
//! After a `kill -9`, they continue from their checkpoints in `offsets.db`, and repeat at most one event.
//! `leasehold status fanout --store sqlite:leases.db` shows where they are.
//!
//! `cargo run --example sharded_fanout [STORE]`
//!
//! Also needs `leasehold-entity`.

use leasehold::{BoxError, Node, Term, shards::Layout, shutdown};
use leasehold_entity::Storage;
use std::time::Duration;

/// Fixed for the life of the group. A real service takes several times as many as it will ever have replicas.
const SHARDS: u32 = 4;
/// The version of the checkpoints.
const VERSION: u32 = 1;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let store = std::env::args().nth(1).unwrap_or_else(|| "sqlite:leases.db".into());
    let node = Node::connect(&store).await?;
    let stopped = shutdown::on_signal(&node, Duration::from_secs(10));

    let storage = Storage::connect("sqlite:offsets.db").await?;
    let work = move |shard, term| deliver(shard, term, storage.clone());
    // The default of 30 s saves moves in a rolling restart, but is long to watch.
    let _shards = node.shards("fanout", SHARDS).settle(Duration::from_secs(1)).lead(work).await?;
    println!("{} has joined", node.replica());

    println!("stopped: {:?}", stopped.await?);
    Ok(())
}

async fn deliver(shard: u32, term: Term, storage: Storage) -> Result<(), BoxError> {
    let layout = Layout::new("fanout", SHARDS)?;
    let all = (1..=12).map(|number| format!("user-{number}"));
    let subscribers: Vec<_> = all.filter(|subscriber| layout.shard_of(subscriber) == shard).collect();
    let mut checkpoint = storage.checkpoint(&term).await?;
    let mut event: u64 = checkpoint.load(VERSION)?.unwrap_or(0);
    loop {
        let permit = term.check()?;
        println!("shard {shard}, fence token {}: {subscribers:?} get event {event}", permit.fence());
        event += 1;
        checkpoint.save(VERSION, &event).await?;
        tokio::select! {
            _ = term.quiescing() => return Ok(()),
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
        }
    }
}
