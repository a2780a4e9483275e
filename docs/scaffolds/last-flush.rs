use leasehold::{BoxError, Node, Stopped, Term};
use std::{sync::atomic::{AtomicBool, Ordering}, time::Duration};
static HAS_FLUSHED: AtomicBool = AtomicBool::new(false);
async fn flush(_: Term) {
    HAS_FLUSHED.store(true, Ordering::SeqCst);
}
async fn work(node: Node, term: Term) -> Result<(), BoxError> {
// The example goes here.
    Ok(())
}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let node = Node::connect("memory:").await?;
    let for_worker = node.clone();
    let election = node.election("prices").lead(move |term| work(for_worker.clone(), term)).await?;
    election.leaders().wait_for(Option::is_some).await?;
    assert_eq!(node.shutdown(Duration::from_secs(30)).await, Stopped::Clean);
    assert!(HAS_FLUSHED.load(Ordering::SeqCst));
    Ok(())
}
