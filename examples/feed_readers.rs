//! Spreads the readers of a feed over the replicas. Start it in several terminals. After Ctrl-C, another replica warms up before it takes
//! a shard. After `kill -9`, it starts cold. Both go on from the shard's checkpoint.
//!
//! `cargo run --example feed_readers`
//!
//! It starts from the variables in `docs/guide/running.md`, and without them uses files in the current folder.
//!
//! Also needs `leasehold-entity` with its feature `sqlite`.

use leasehold::{BoxError, Term};
use leasehold_entity::{Replica, Storage};
use std::time::Duration;
use tokio::time::sleep;

/// Fixed for the life of a group. A real service takes several times as many as it will ever have replicas.
const SHARDS: u32 = 4;
/// The version of the checkpoints.
const VERSION: u32 = 1;

struct Subscribers(Vec<String>);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let replica = Replica::from_env("feed").await?;
    let storage = replica.storage.clone();
    let group = replica.node.shards("feed", SHARDS).warm_up(load_subscribers).pause_after_crashes(true);
    replica.keep(group.lead(move |shard, term| read(shard, term, storage.clone())).await?);
    println!("joined as {}", replica.node.replica());
    println!("stopped: {:?}", replica.run(|stopping| stopping).await?);
    Ok(())
}

/// The slow part of a start. As a warm-up, it runs beside the old reader, so it must not write.
async fn load_subscribers(shard: u32) -> Result<Subscribers, BoxError> {
    sleep(Duration::from_millis(500)).await;
    Ok(Subscribers(vec![format!("ada-{shard}"), format!("bob-{shard}")]))
}

async fn read(shard: u32, term: Term, storage: Storage) -> Result<(), BoxError> {
    let (subscribers, start) = match term.take_warmed::<Subscribers>() {
        Some(subscribers) => (subscribers, "warm"),
        None => (load_subscribers(shard).await?, "cold"),
    };
    // Only now is the offset final. From here on, the checkpoint refuses the old reader.
    let mut checkpoint = storage.checkpoint(&term).await?;
    let mut offset: u64 = checkpoint.load(VERSION)?.unwrap_or(0);
    println!("shard {shard} starts {start} at {offset}");
    while !term.is_quiescing() {
        term.check()?;
        // A crash before the save repeats this record. The example `sharded_fanout` delivers exactly once.
        println!("shard {shard} sends {:?} record {offset}", subscribers.0);
        offset += 1;
        checkpoint.save(VERSION, &offset).await?;
        sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}
