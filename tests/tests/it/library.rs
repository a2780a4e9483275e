//! The library as a service uses it: what a user writes, and what he may rely on.

mod belongings;
mod healing;
mod leaders;
mod predecessors;
mod shapes;
mod supervision;

use leasehold::{MemoryStore, Node, SharedStore};
use leasehold_testkit::steps::PATIENCE;
use std::sync::Arc;

/// Two replicas of a service.
async fn two() -> (Node, Node) {
    let store: SharedStore = Arc::new(MemoryStore::default());
    let replica = async |id: &str| Node::builder(store.clone()).replica(id).start().await.unwrap();
    (replica("a").await, replica("b").await)
}

/// Waits for what is to come soon.
async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, what).await.expect("in time")
}
