use leasehold::Node;
use std::time::Duration;
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
let clock = std::sync::Arc::new(leasehold::store::TokioClock::new());
let store = std::sync::Arc::new(leasehold::MemoryStore::new(clock.clone()));
let node = Node::builder(store).clock(clock).start().await?;
// The example goes here.
tokio::time::sleep(Duration::from_millis(50)).await;
assert_eq!(election.stop(Duration::from_secs(5)).await, leasehold::Stopped::Clean);
Ok(())
}
async fn index_one(_fence: u64) { tokio::time::sleep(Duration::from_millis(5)).await }
