//! A driver that yields once before each swap, so that a test can write in between.

use leasehold_core::{
    Capabilities, Finding, StoreErrorKind,
    driver::{Collection, Driver, DriverError, Found, Key, Listed, Selection, Swap, Swapped},
    memory::{MemoryDriver, MemorySubscription},
};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Stepped {
    memory: MemoryDriver,
    has_copies: bool,
}

impl Stepped {
    pub(super) fn new(memory: &MemoryDriver) -> Self {
        Self { memory: memory.clone(), has_copies: true }
    }

    /// Like a server whose replicas lag: it writes, and confirms nothing.
    pub(super) fn without_copies(self) -> Self {
        Self { has_copies: false, ..self }
    }
}

impl Driver for Stepped {
    type Subscription = MemorySubscription;

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        tokio::task::yield_now().await;
        let answers = self.memory.compare_and_swap(swaps).await.into_iter().zip(swaps);
        let answers = answers.map(|(answer, swap)| match answer {
            Ok(Swapped::Done(version)) if swap.confirmed && !self.has_copies => {
                Ok(Swapped::Unconfirmed(version, StoreErrorKind::NotWriting("no replica has it".into())))
            }
            answer => answer,
        });
        answers.collect()
    }

    fn address(&self) -> &str {
        self.memory.address()
    }

    fn capabilities(&self) -> &Capabilities {
        self.memory.capabilities()
    }

    fn time(&self) -> Option<u64> {
        self.memory.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        self.memory.get(keys).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.memory.attachment(key).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.memory.list(collection, selection).await
    }

    async fn subscribe(&self) -> Result<Self::Subscription, DriverError> {
        self.memory.subscribe().await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.memory.diagnose().await
    }
}
