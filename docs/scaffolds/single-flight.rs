use leasehold::{BoxError, Node, Term};
use std::{cell::Cell, time::Duration};
struct Cache(Cell<Option<u64>>);
impl Cache {
    async fn get(&self) -> Result<Option<u64>, BoxError> { Ok(self.0.get()) }
    async fn set(&self, _: &Term, value: u64) -> Result<(), BoxError> { Ok(self.0.set(Some(value))) }
}
struct Sales(Cell<u64>);
impl Sales {
    async fn compute(&self) -> Result<u64, BoxError> {
        tokio::task::yield_now().await;
        Ok(self.0.replace(self.0.get() + 1))
    }
}
// The example goes here.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
let cache = Cache(Cell::new(None));
let sales = Sales(Cell::new(1));
let ask = || report(&node, &cache, &sales);
assert_eq!(tokio::try_join!(ask(), ask(), ask())?, (1, 1, 1));
Ok(())
}
