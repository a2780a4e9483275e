//! The library as a service uses it, and the guarantees that it can rely on.

mod belongings;
pub(crate) mod healing;
mod leaders;
mod predecessors;
mod shapes;
mod supervision;

use leasehold::{MemoryStore, Node, SharedStore, store::TokioClock};
use leasehold_testkit::steps::PATIENCE;
use std::sync::Arc;

/// Two replicas of a service. They follow tokio's clock, so that a test can pause it.
async fn two() -> (Node, Node) {
    let clock = Arc::new(TokioClock::new());
    let store: SharedStore = Arc::new(MemoryStore::new(clock.clone()));
    let replica =
        async |id: &str| Node::builder(store.clone()).clock(clock.clone()).replica(id).start().await.unwrap();
    (replica("a").await, replica("b").await)
}
