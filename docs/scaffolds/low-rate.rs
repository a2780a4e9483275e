use leasehold::{BoxError, MemoryStore, Node};
use std::{sync::{Arc, Mutex}, time::Duration};
use tokio::time::{Instant, sleep};
static CALLS: Mutex<Vec<Instant>> = Mutex::new(Vec::new());
async fn call_partner() -> Result<(), BoxError> { Ok(CALLS.lock().unwrap().push(Instant::now())) }
// The example goes here.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), BoxError> {
let clock = Arc::new(leasehold_testkit::RuntimeClock::current());
let node = Node::builder(Arc::new(MemoryStore::new(clock.clone()))).clock(clock).start().await?;
let mut callers = tokio::task::JoinSet::new();
for node in vec![node; 20] {
    callers.spawn(async move { call_slowly(&node).await.unwrap() });
}
callers.join_all().await;
let calls = CALLS.lock().unwrap();
assert_eq!(calls.len(), 20);
assert!(calls.windows(6).all(|six| six[5] - six[0] >= Duration::from_secs(1)));
Ok(())
}
