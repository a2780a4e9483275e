use leasehold::{BoxError, Node, Term};
use std::{cell::Cell, sync::atomic::{AtomicU64, Ordering}};
struct Cache(Cell<Option<u64>>);
impl Cache {
    async fn get(&self) -> Result<Option<u64>, BoxError> { Ok(self.0.get()) }
    async fn set(&self, _: &Term, value: u64) -> Result<(), BoxError> { Ok(self.0.set(Some(value))) }
}
async fn compute() -> u64 {
    static RUNS: AtomicU64 = AtomicU64::new(1);
    tokio::task::yield_now().await;
    RUNS.fetch_add(1, Ordering::Relaxed)
}
// The example goes here.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
let cache = Cache(Cell::new(None));
let ask = || report(&node, &cache);
assert_eq!(tokio::try_join!(ask(), ask(), ask())?, (1, 1, 1));
Ok(())
}
