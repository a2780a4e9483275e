//! Fence tokens on a server that answers at once, so that terms follow each other at any rate.

use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Capabilities, Claim, DriverStore, Fence, Finding, LeaseName,
    LeaseStore, ManualClock, Moment, Reach, Release, ReleaseOptions, ReplicaId, TraceContext,
    driver::{Collection, Driver, DriverError, Found, Key, Listed, Selection, Swap, Swapped},
    memory::{MemoryDriver, MemorySubscription},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
/// The server's time at the start of a test.
const START: u64 = 1_800_000_000_000;

/// Entries in memory, with tokio's clock as the time of day.
#[derive(Debug)]
struct Server(MemoryDriver, Capabilities, Instant);

fn empty_store(started: Instant) -> DriverStore<Server> {
    let memory = MemoryDriver::new(Arc::new(ManualClock::starting_at(Moment::from_nanos(1))));
    let mut capabilities = memory.capabilities().clone();
    capabilities.reach = Reach::Network;
    DriverStore::on(Server(memory, capabilities, started))
}

impl Driver for Server {
    type Subscription = MemorySubscription;

    fn address(&self) -> &str {
        self.0.address()
    }

    fn capabilities(&self) -> &Capabilities {
        &self.1
    }

    fn time(&self) -> Option<u64> {
        Some(START + u64::try_from(self.2.elapsed().as_millis()).unwrap())
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        self.0.get(keys).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.0.attachment(key).await
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        self.0.compare_and_swap(swaps).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.0.list(collection, selection).await
    }

    async fn subscribe(&self) -> Result<MemorySubscription, DriverError> {
        self.0.subscribe().await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.0.diagnose().await
    }
}

fn request(name: &str) -> AcquireRequest {
    AcquireRequest {
        name: LeaseName::new(name).unwrap(),
        replica: ReplicaId::new("me").unwrap(),
        attempt: AttemptId::random(),
        ttl: Duration::from_secs(30),
        floor: None,
        crash_witness: false,
        trace: TraceContext::NONE,
    }
}

fn claim(answer: Acquire) -> Claim {
    let Acquire::Granted(granted) = answer else { panic!("{answer:?}") };
    granted.claim
}

async fn term(store: &DriverStore<Server>, request: AcquireRequest) -> Fence {
    let claim = claim(store.acquire(&request).await);
    assert_eq!(store.release(&claim, &ReleaseOptions::default()).await, Release::Released);
    claim.fence
}

#[tokio::test(start_paused = true)]
async fn after_a_loss_of_data_the_next_token_is_above_those_of_a_busy_lease() {
    let (started, options) = (Instant::now(), ReleaseOptions::default());
    for is_passed_on in [false, true] {
        let store = empty_store(started);
        let mut last = claim(store.acquire(&request("job")).await);
        for _ in 0..500 {
            let next = request("job");
            last = claim(if is_passed_on {
                store.release_and_acquire(&last, &options, &next).await.unwrap().1
            } else {
                assert_eq!(store.release(&last, &options).await, Release::Released);
                store.acquire(&next).await
            });
        }
        sleep(5 * MS).await;
        let next = term(&empty_store(started), request("job")).await;
        assert!(next > last.fence, "I2: {next} after {}", last.fence);
        assert_eq!(next.get(), store.driver().time().unwrap(), "the token that release 0.1.4 would issue");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_lease_that_is_ahead_of_the_clock_waits_and_only_for_a_millisecond() {
    let started = Instant::now();
    let store = empty_store(started);
    for name in 0..100 {
        term(&store, request(&name.to_string())).await;
        term(&store, request(&name.to_string())).await;
    }
    assert_eq!(started.elapsed(), Duration::ZERO);
    // As after a clock was set back, or after a busy replica of an earlier release.
    let ahead = AcquireRequest { floor: Fence::new(START + 3_600_000).ok(), ..request("job") };
    assert_eq!(term(&store, ahead).await.get(), START + 3_600_001);
    assert_eq!(started.elapsed(), MS);
}
