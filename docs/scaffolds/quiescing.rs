use leasehold::{BoxError, Node};
use std::time::Duration;
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
let clock = std::sync::Arc::new(leasehold::store::TokioClock::new());
let store = std::sync::Arc::new(leasehold::MemoryStore::new(clock.clone()));
let node = Node::builder(store).clock(clock).start().await?;
// The example goes here.
tokio::time::sleep(Duration::from_millis(50)).await; // it leads meanwhile
let stopped = election.stop(Duration::from_secs(5)).await;
assert_eq!(stopped, leasehold::Stopped::Clean, "everything ended in time, and was released");
let note = node.lease("import").hold(|term| async move { Ok::<_, BoxError>(term.inherited().cloned()) }).await?.output;
assert!(note.is_some());
Ok(())
}
async fn import(_part: u32) { tokio::time::sleep(Duration::from_millis(5)).await }
