use leasehold::{Node, handoff::{Ending, To}};
use std::time::Duration;
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
let clock = std::sync::Arc::new(leasehold::store::TokioClock::new());
let store = std::sync::Arc::new(leasehold::MemoryStore::new(clock.clone()));
let one = Node::builder(store.clone()).clock(clock.clone()).replica("one").start().await?;
let two = Node::builder(store).clock(clock).replica("two").start().await?;
let elect = |node: &Node| node.election("feed").warm_up(|| async {}).lead(|term| async move {
    term.quiescing().await;
});
let election = elect(&one).await?;
election.position().wait_for(|p| matches!(p, leasehold::Position::Leading(_))).await?;
let _other = elect(&two).await?;
tokio::time::sleep(Duration::from_millis(300)).await;
// The example goes here.
Ok(())
}
