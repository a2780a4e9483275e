//! A store driver that adds network latency, and optionally limits the store's throughput.
//!
//! The faults in [`crate::store`] delay a whole operation, whose read and swap then happen at one moment.
//! This driver delays the read and the swap separately, so a nearer replica can write in between.

use crate::capacity::Capacity;
use leasehold_core::{
    Capabilities, Finding,
    driver::{
        Collection, Driver, DriverError, Event, Found, Key, Listed, Selection, Subscription, Swap, Swapped,
        Topic,
    },
    internal::head::Head,
    memory::{MemoryDriver, MemorySubscription},
};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

/// An in-memory store behind a simulated network link.
#[derive(Debug)]
pub(crate) struct DistantDriver {
    pub(crate) driver: MemoryDriver,
    /// The latency in each direction.
    pub(crate) one_way_latency: Duration,
    /// The throughput limit that the replicas share, if there is one.
    pub(crate) capacity: Option<Arc<Capacity>>,
}

impl DistantDriver {
    /// Runs `request` as a remote store would: after its transit, and after it has queued for capacity.
    async fn request<T>(&self, request: impl Future<Output = T>) -> T {
        let response = async {
            if let Some(capacity) = &self.capacity {
                capacity.serve().await;
            }
            request.await
        };
        round_trip(self.one_way_latency, response).await
    }
}

/// Runs `request`, with a delay of `one_way_latency` before and after it.
async fn round_trip<T>(one_way_latency: Duration, request: impl Future<Output = T>) -> T {
    sleep(one_way_latency).await;
    let response = request.await;
    sleep(one_way_latency).await;
    response
}

impl Driver for DistantDriver {
    type Subscription = DistantSubscription;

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
        self.request(self.driver.get(keys)).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.request(self.driver.attachment(key)).await
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        self.request(self.driver.compare_and_swap(swaps)).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.request(self.driver.list(collection, selection)).await
    }

    fn can_wake(&self) -> bool {
        self.driver.can_wake()
    }

    async fn head(&self, group: &str, nodes: usize) -> Result<Head, DriverError> {
        self.request(self.driver.head(group, nodes)).await
    }

    async fn delete_and_wake(&self, leavers: &[(Key, usize)]) -> Result<(), DriverError> {
        self.request(self.driver.delete_and_wake(leavers)).await
    }

    async fn subscribe(&self) -> Result<DistantSubscription, DriverError> {
        let events = self.request(self.driver.subscribe()).await?;
        Ok(DistantSubscription { events, one_way_latency: self.one_way_latency, in_transit: VecDeque::new() })
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.driver.diagnose().await
    }
}

/// A subscription whose events arrive after the one-way latency.
pub(crate) struct DistantSubscription {
    events: MemorySubscription,
    one_way_latency: Duration,
    /// The events in transit, each with its arrival time.
    in_transit: VecDeque<(Instant, Event)>,
}

impl Subscription for DistantSubscription {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        round_trip(self.one_way_latency, self.events.update(add, remove)).await
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            let event = match self.in_transit.front() {
                None => self.events.next().await?,
                // Keep receiving while the oldest event is in transit, so that the delays do not add up.
                Some(&(arrival, _)) => tokio::select! {
                    biased;
                    event = self.events.next() => event?,
                    () = sleep_until(arrival) => {
                        let (_, event) = self.in_transit.pop_front().expect("an event is in transit");
                        return Ok(event);
                    }
                },
            };
            self.in_transit.push_back((Instant::now() + self.one_way_latency, event));
        }
    }
}
