//! A small server behind a driver with time limits. It carries out a request also if its sender has left.

use crate::actors::{
    metered::{Metered, MeteredSubscription},
    stage::Stage,
};
use leasehold::{
    SharedStore,
    store::{
        Capabilities, DriverStore, Finding, StoreErrorKind,
        driver::{Collection, Driver, DriverError, Found, Key, Listed, Selection, Swap, Swapped},
    },
};
use leasehold_core::internal::{head::Head, link::Limits};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// How long the driver waits for one answer.
#[derive(Debug, Clone, Copy)]
pub(super) enum TimeLimit {
    /// A sixth of the ttl. Such a server also wakes sleeping waiters.
    OfRedis,
    /// A third of the ttl.
    OfEtcd,
}

/// The time that a request for this name is on its way.
type Distance = Arc<dyn Fn(&str) -> Duration + Send + Sync>;

/// Clones share everything.
#[derive(Clone)]
pub(super) struct Server {
    queue: Metered,
    limits: Arc<Limits>,
    time_limit: TimeLimit,
    distance: Arc<Mutex<Distance>>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Server")
    }
}

impl Server {
    /// Serves one request at a time. A hold of a new name takes three. Without a capacity, none waits.
    pub(super) fn new(stage: &Stage, requests_a_second: Option<u32>, time_limit: TimeLimit) -> Self {
        let cost = requests_a_second.map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate);
        Self {
            queue: Metered::new(stage).slow(cost),
            limits: Arc::default(),
            time_limit,
            distance: Arc::new(Mutex::new(Arc::new(|_| Duration::ZERO))),
        }
    }

    pub(super) fn store(&self) -> SharedStore {
        Arc::new(DriverStore::on(self.clone()))
    }

    pub(super) fn set_distance(&self, distance: impl Fn(&str) -> Duration + Send + Sync + 'static) {
        *self.distance.lock().unwrap() = Arc::new(distance);
    }

    /// Serves nothing for so long, and then all that has arrived meanwhile.
    pub(super) async fn stall(&self, length: Duration) {
        self.queue.wait_in_line(length).await;
    }

    async fn send<T: Send + 'static>(
        &self,
        name: &str,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, DriverError> {
        let distance = self.distance.lock().unwrap()(name);
        let answer = tokio::spawn(async move {
            sleep(distance).await;
            request.await
        });
        let limit = self.limits.for_caller(match self.time_limit {
            TimeLimit::OfRedis => self.limits.response(),
            TimeLimit::OfEtcd => self.limits.request(),
        });
        match timeout(limit, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            _ => Err(DriverError::unknown(StoreErrorKind::TimedOut(limit))),
        }
    }
}

fn name_of(key: Option<&Key>) -> String {
    key.map(|key| key.group.to_string()).unwrap_or_default()
}

impl Driver for Server {
    type Subscription = MeteredSubscription;

    fn address(&self) -> &str {
        self.queue.address()
    }

    fn limits(&self) -> Option<&Limits> {
        Some(&self.limits)
    }

    fn capabilities(&self) -> &Capabilities {
        self.queue.capabilities()
    }

    fn time(&self) -> Option<u64> {
        self.queue.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        let (queue, sent) = (self.queue.clone(), keys.to_vec());
        let answer = self.send(&name_of(keys.first()), async move { queue.get(&sent).await }).await;
        answer.unwrap_or_else(|error| keys.iter().map(|_| Err(error.clone())).collect())
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.queue.attachment(key).await
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        let (queue, sent) = (self.queue.clone(), swaps.to_vec());
        let name = name_of(swaps.first().map(|swap| &swap.key));
        let answer = self.send(&name, async move { queue.compare_and_swap(&sent).await }).await;
        answer.unwrap_or_else(|error| swaps.iter().map(|_| Err(error.clone())).collect())
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        // A read has no effect, so only its cost must outlive the sender.
        let queue = self.queue.clone();
        self.send("", async move { queue.occupy(Duration::ZERO).await }).await?;
        self.queue.driver.list(collection, selection).await
    }

    /// One request, as on etcd, which is the only server that reports no time.
    async fn list_and_get(
        &self,
        collection: Collection,
        selection: Selection<'_>,
        key: &Key,
    ) -> (Result<Listed, DriverError>, Found) {
        let listed = self.list(collection, selection).await;
        (listed, self.queue.driver.get(std::slice::from_ref(key)).await.remove(0))
    }

    fn can_wake(&self) -> bool {
        matches!(self.time_limit, TimeLimit::OfRedis)
    }

    async fn head(&self, group: &str, nodes: usize) -> Result<Head, DriverError> {
        let queue = self.queue.clone();
        self.send("", async move { queue.occupy(Duration::ZERO).await }).await?;
        self.queue.driver.head(group, nodes).await
    }

    async fn delete_and_wake(&self, leavers: &[(Key, usize)]) -> Result<(), DriverError> {
        let (queue, sent) = (self.queue.clone(), leavers.to_vec());
        let name = name_of(leavers.first().map(|(key, _)| key));
        self.send(&name, async move { queue.delete_and_wake(&sent).await }).await?
    }

    async fn subscribe(&self) -> Result<MeteredSubscription, DriverError> {
        self.queue.subscribe().await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.queue.diagnose().await
    }
}
