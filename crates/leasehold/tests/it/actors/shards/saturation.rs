//! A store that serves one request at a time, and needs longer than a ttl to grant all shards.

use super::fleet::Fleet;
use crate::actors::stage::{MS, TTL};
use leasehold::store::{
    Capabilities, DriverStore, Finding,
    driver::{Collection, Driver, DriverError, Found, Key, Listed, Selection, Swap, Swapped},
    memory::{MemoryDriver, MemorySubscription},
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};

#[derive(Debug, Clone)]
struct Queued {
    driver: MemoryDriver,
    /// A request costs its time also if the caller stops waiting.
    busy_until: Arc<Mutex<Instant>>,
}

impl Queued {
    fn serve(&self, cost: Duration) -> impl Future<Output = ()> {
        let mut until = self.busy_until.lock().unwrap();
        *until = Instant::now().max(*until) + cost;
        sleep_until(*until)
    }
}

impl Driver for Queued {
    type Subscription = MemorySubscription;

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
        self.serve(MS).await;
        self.driver.get(keys).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.driver.attachment(key).await
    }

    /// Only grants are confirmed.
    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        self.serve(swaps.iter().map(|swap| if swap.confirmed { 150 * MS } else { 5 * MS }).sum()).await;
        self.driver.compare_and_swap(swaps).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.serve(MS).await;
        self.driver.list(collection, selection).await
    }

    async fn subscribe(&self) -> Result<MemorySubscription, DriverError> {
        self.driver.subscribe().await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.driver.diagnose().await
    }
}

#[tokio::test(start_paused = true)]
async fn acquisitions_leave_room_for_renewals() {
    let mut fleet = Fleet::new(96);
    let queued =
        Queued { driver: fleet.stage.memory.driver().clone(), busy_until: Arc::new(Instant::now().into()) };
    for id in ["a", "b", "c"] {
        fleet.join_on(Arc::new(DriverStore::on(queued.clone())), id, |group| group).await;
    }
    for stall in [Duration::ZERO, 2 * TTL] {
        queued.serve(stall).await;
        let took = fleet.until_led().await;
        sleep(2 * TTL).await;
        let terms = fleet.take_terms().len();
        println!("all were led after {took:?}, in {terms} terms");
        assert!(terms < if stall.is_zero() { 2 * 96 } else { 5 * 96 });
    }
}
