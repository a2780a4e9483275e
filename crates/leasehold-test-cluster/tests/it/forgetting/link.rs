//! One process's link to a store in memory. A write that it delays still arrives after the process has died.

use crate::MS;
use leasehold::store::{
    Capabilities, DriverStore, Finding, Reach, StoreErrorKind, TokioClock,
    driver::{
        Collection, Driver, DriverError, Found, Key, Listed, Pages, Selection, Swap, Swapped, Write,
        pages_by_keys,
    },
    memory::{MemoryDriver, MemorySubscription},
};
use leasehold_core::internal::sync::lock;
use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;

#[derive(Debug, Clone, Copy)]
pub(super) enum Tokens {
    Counted,
    FromClock,
}

#[derive(Debug, Clone)]
pub(super) struct Server {
    memory: MemoryDriver,
    capabilities: Capabilities,
    /// How long a listing of all leases takes.
    pub(super) listing_time: Duration,
    /// How long a listing of all marks takes.
    pub(super) marks_listing_time: Duration,
    /// How much longer each of these listings takes for each of its keys.
    pub(super) key_time: Duration,
    /// How long the removal of an entry takes.
    pub(super) removal_time: Duration,
    /// How many listings that take time have begun.
    pub(super) listings: Arc<AtomicU32>,
    /// How long a page takes, and how much longer for each of its entries.
    pub(super) page_time: (Duration, Duration),
    /// The number of entries in each page that was read.
    pub(super) pages: Arc<Mutex<Vec<usize>>>,
    /// Whether a listing of all marks has an error for each entry, as on Redis after a failed request.
    pub(super) fails_marks: Arc<AtomicBool>,
    /// How often the floor was read.
    pub(super) floor_reads: Arc<AtomicU32>,
    /// Whether those reads are denied.
    pub(super) denies_floor: bool,
}

impl Server {
    pub(super) async fn start(tokens: Tokens) -> Self {
        let memory = MemoryDriver::new(Arc::new(TokioClock::new()));
        let mut capabilities = memory.capabilities().clone();
        if let Tokens::FromClock = tokens {
            capabilities.reach = Reach::Network;
        }
        // The clock begins at zero, which is no token.
        sleep(10 * MS).await;
        Self {
            memory,
            capabilities,
            listing_time: Duration::ZERO,
            marks_listing_time: Duration::ZERO,
            key_time: Duration::ZERO,
            removal_time: Duration::ZERO,
            listings: Arc::default(),
            page_time: Default::default(),
            pages: Arc::default(),
            fails_marks: Arc::default(),
            floor_reads: Arc::default(),
            denies_floor: false,
        }
    }

    pub(super) fn connect(&self) -> DriverStore<Link> {
        DriverStore::on(Link {
            server: self.clone(),
            delays: Mutex::default(),
            is_cut: AtomicBool::new(false),
        })
    }

    /// Returns the group of each entry of a collection.
    pub(super) async fn names(&self, collection: Collection) -> Vec<String> {
        let entries = self.memory.list(collection, Selection::Prefix("")).await.unwrap();
        entries.into_iter().map(|(key, _)| key.group.to_string()).collect()
    }
}

#[derive(Debug)]
pub(super) struct Link {
    server: Server,
    delays: Mutex<VecDeque<(Collection, Duration)>>,
    is_cut: AtomicBool,
}

impl Link {
    /// Delays the next write to `collection` that has no delay yet.
    pub(super) fn delay(&self, collection: Collection, by: Duration) {
        lock(&self.delays).push_back((collection, by));
    }

    /// From now on, no write leaves the process.
    pub(super) fn cut(&self) {
        self.is_cut.store(true, Relaxed);
    }

    fn take_delay(&self, swaps: &[Swap]) -> Duration {
        let mut delays = lock(&self.delays);
        let index = delays.iter().position(|(of, _)| swaps.iter().any(|swap| swap.key.collection == *of));
        index.and_then(|index| delays.remove(index)).map_or(MS, |(_, delay)| delay)
    }
}

impl Driver for Link {
    type Subscription = MemorySubscription;

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        if self.is_cut.load(Relaxed) {
            return std::future::pending().await;
        }
        let removals = swaps.iter().filter(|swap| swap.write == Write::Delete).count();
        let delay = self.take_delay(swaps) + self.server.removal_time * removals as u32;
        let memory = self.server.memory.clone();
        let swaps = swaps.to_vec();
        let request = tokio::spawn(async move {
            sleep(delay).await;
            memory.compare_and_swap(&swaps).await
        });
        match request.await {
            Ok(answers) => answers,
            // The run has ended.
            Err(_) => std::future::pending().await,
        }
    }

    fn address(&self) -> &str {
        self.server.memory.address()
    }

    fn capabilities(&self) -> &Capabilities {
        &self.server.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.server.memory.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        if keys == [Key::new(Collection::FenceMark, "leasehold", "forgotten-names")] {
            self.server.floor_reads.fetch_add(1, Relaxed);
            if self.server.denies_floor {
                return vec![Err(DriverError::refused(StoreErrorKind::Denied))];
            }
        }
        self.server.memory.get(keys).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.server.memory.attachment(key).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        let lists_all_marks = collection == Collection::FenceMark && selection == Selection::Prefix("");
        let listing_time = match collection {
            Collection::Lease => self.server.listing_time,
            _ if lists_all_marks => self.server.marks_listing_time,
            _ => Duration::ZERO,
        };
        if !listing_time.is_zero() {
            self.server.listings.fetch_add(1, Relaxed);
            let keys = self.server.names(collection).await.len();
            sleep(listing_time + self.server.key_time * keys as u32).await;
        }
        let mut listed = self.server.memory.list(collection, selection).await?;
        if lists_all_marks && self.server.fails_marks.load(Relaxed) {
            for (_, entry) in &mut listed {
                *entry = Err(DriverError::refused(StoreErrorKind::Unreachable));
            }
        }
        Ok(listed)
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        let (latency, per_entry) = self.server.page_time;
        let listing = self.list(collection, Selection::Prefix(prefix));
        if latency.is_zero() {
            return Box::pin(futures_util::stream::once(listing));
        }
        let keys = async { Ok(listing.await?.into_iter().map(|(key, _)| key).collect()) };
        pages_by_keys(keys, move |keys| async move {
            lock(&self.server.pages).push(keys.len());
            sleep(latency + per_entry * keys.len() as u32).await;
            let entries = self.get(&keys).await;
            Ok(keys
                .into_iter()
                .zip(entries)
                .filter_map(|(key, entry)| Some((key, entry.transpose()?)))
                .collect())
        })
    }

    async fn subscribe(&self) -> Result<MemorySubscription, DriverError> {
        self.server.memory.subscribe().await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.server.memory.diagnose().await
    }
}
