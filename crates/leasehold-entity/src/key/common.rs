//! The resources that all keys of one kind (a type of entity) share in a process: the user's code, the cache
//! of idle states, and the [`Pacer`]s, which decide when handlers may be polled.

use super::{
    cache::{Cache, CacheSize},
    handler::Runner,
    pacer::Pacer,
};
use crate::{
    lock,
    shard::{Kind, Takeover},
};
use leasehold_runtime::{extension::Instruments, shards::Layout};
use std::{
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;

/// How often idle entities are evicted, and the metrics of the cache are updated.
const CACHE_TRIM_INTERVAL: Duration = Duration::from_secs(1);

/// The shared resources of one kind. Each of its shards in this process holds a reference.
pub(crate) struct Common {
    pub(super) kind: Arc<Kind>,
    pub(super) runner: Box<dyn Runner>,
    pub(super) cache: Mutex<Cache>,
    /// Paces the first poll of each handler. That poll also parses the state, so its time is tracked
    /// separately.
    pub(super) first_steps: Pacer,
    /// Paces all further polls.
    pub(super) later_steps: Pacer,
    /// Counts the keys that are in a long wait. The more there are, the less often each checks for late
    /// calls.
    pub(super) blocked_keys: BlockedKeys,
    /// How many states were read from the database since the last report.
    pub(super) loads: AtomicU64,
}

/// A counter that is raised by cloning it, and lowered by dropping the clone.
#[derive(Clone, Default)]
pub(super) struct BlockedKeys(Arc<()>);

impl BlockedKeys {
    /// The number of handles: one for each blocked key, and the one in [`Common`].
    pub(super) fn count(&self) -> usize {
        Arc::strong_count(&self.0)
    }
}

impl Common {
    pub(crate) fn new(kind: Arc<Kind>, runner: Box<dyn Runner>) -> Arc<Self> {
        let cache = Mutex::new(Cache::new(&kind.settings, kind.budget.clone()));
        Arc::new(Self {
            kind,
            runner,
            cache,
            first_steps: Pacer::new(),
            later_steps: Pacer::new(),
            blocked_keys: BlockedKeys::default(),
            loads: 0.into(),
        })
    }

    /// Starts the kind's background tasks, and lets its shards begin to serve.
    pub(crate) fn start(self: &Arc<Self>, takeover: Takeover) {
        let common = Arc::downgrade(self);
        let instruments = self.kind.instruments.clone();
        let layout = self.kind.layout.clone();
        let trim = move |_| trim_cache(common.clone(), instruments.clone(), layout.clone());
        self.kind.backend.health.supervise("the cache", trim);
        self.kind.start(takeover);
    }
}

/// Periodically evicts idle entities and reports the size of the cache, until `common` is dropped.
async fn trim_cache(common: Weak<Common>, instruments: Instruments, layout: Layout) {
    // Report deltas, because several hosts in one process can share these metrics.
    let mut reported_entities = 0;
    let mut reported_bytes = 0;
    loop {
        sleep(CACHE_TRIM_INTERVAL).await;
        let Some(common) = common.upgrade() else { break };
        let CacheSize { entities, bytes } = lock(&common.cache).expire();
        let loads = common.loads.swap(0, Relaxed);
        let entities_delta = entities as i64 - reported_entities;
        let bytes_delta = bytes as i64 - reported_bytes;
        instruments.entity_cache(layout.name(), entities_delta, bytes_delta, loads);
        reported_entities += entities_delta;
        reported_bytes += bytes_delta;
    }
    // The cache is gone, so remove its share from the metrics.
    instruments.entity_cache(layout.name(), -reported_entities, -reported_bytes, 0);
}
