//! Runs a job every two seconds, on one of the replicas. Start it in two terminals; Ctrl-C ends it.
//!
//! `cargo run --example schedule [STORE]`

use leasehold::{
    BoxError, Node,
    schedule::{AtLeastOnce, Run},
    shutdown,
};
use std::time::Duration;

/// A row is stamped before it is committed, so the import stays behind by more than the longest transaction.
const LAG_SECONDS: i64 = 600;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let store = std::env::args().nth(1).unwrap_or_else(|| "sqlite:leases.db".into());
    let node = Node::connect(&store).await?;
    let stopped = shutdown::on_signal(&node, Duration::from_secs(10));

    let _schedule = node
        .schedule("import", AtLeastOnce::default())
        .every(Duration::from_secs(2)) // or .cron("30 2 * * *", "Europe/Berlin")
        .run(import)
        .await?;

    println!("stopped: {:?}", stopped.await?);
    Ok(())
}

/// Repeated after an error or a crash, so a second run of a slot must do no harm.
async fn import(run: Run) -> Result<(), BoxError> {
    let permit = run.term().check()?;
    // The times come from the slot, not from the clock: a late or repeated run covers the same period.
    let from = run.since().plus(-LAG_SECONDS);
    let to = run.slot().plus(-LAG_SECONDS);
    println!("under fence token {}: importing from {from} to {to}", permit.fence());
    Ok(())
}
