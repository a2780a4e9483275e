//! A driver that counts the swaps of leases.

use crate::link::Limits;
use leasehold_core::{
    Capabilities, Finding,
    driver::{Collection, Driver, DriverError, Found, Key, Listed, Selection, Swap, Swapped},
};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

#[derive(Debug)]
pub(super) struct Counting<D> {
    pub(super) driver: D,
    pub(super) swaps: Arc<AtomicUsize>,
}

impl<D: Driver> Driver for Counting<D> {
    type Subscription = D::Subscription;

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        let of_leases = swaps.iter().filter(|swap| swap.key.collection == Collection::Lease).count();
        self.swaps.fetch_add(of_leases, Ordering::Relaxed);
        self.driver.compare_and_swap(swaps).await
    }

    fn limits(&self) -> Option<&Limits> {
        self.driver.limits()
    }

    fn address(&self) -> &str {
        self.driver.address()
    }

    fn capabilities(&self) -> &Capabilities {
        self.driver.capabilities()
    }

    fn time(&self) -> Option<u64> {
        self.driver.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        self.driver.get(keys).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.driver.attachment(key).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.driver.list(collection, selection).await
    }

    async fn subscribe(&self) -> Result<Self::Subscription, DriverError> {
        self.driver.subscribe().await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.driver.diagnose().await
    }
}
