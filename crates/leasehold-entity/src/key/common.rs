//! What the keys of one kind share in a process.

use super::{cache::Cache, handler::Runner, pacer::Pacer};
use crate::{lock, shard::Kind};
use leasehold::{extension::Instruments, shards::Layout};
use std::{
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;

const TRIM_CACHE_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Common {
    pub(super) kind: Arc<Kind>,
    pub(super) runner: Box<dyn Runner>,
    pub(super) cache: Mutex<Cache>,
    /// For the first step of a turn, which reads its state, and for the later ones.
    pub(super) first_steps: Pacer,
    pub(super) later_steps: Pacer,
    /// Each key that is held up has a clone, so that they can be counted.
    pub(super) held_up: Arc<()>,
    /// Since the last report.
    pub(super) loads: AtomicU64,
}

impl Common {
    pub(crate) fn new(kind: Arc<Kind>, runner: Box<dyn Runner>) -> Arc<Self> {
        let cache = Mutex::new(Cache::new(&kind.settings, kind.room.clone()));
        let (first_steps, later_steps) = (Pacer::new(), Pacer::new());
        Arc::new(Self {
            kind,
            runner,
            cache,
            first_steps,
            later_steps,
            held_up: Arc::default(),
            loads: 0.into(),
        })
    }

    /// Lets terms claim their rows, and starts the tasks that end with the kind.
    pub(crate) fn start(self: &Arc<Self>) {
        let (common, instruments, layout) =
            (Arc::downgrade(self), self.kind.instruments.clone(), self.kind.layout.clone());
        self.kind
            .backend
            .health
            .supervise("the cache", move |_| trim_cache(common.clone(), instruments.clone(), layout.clone()));
        self.kind.start();
    }
}

/// Passivates idle entities, and reports the size of the cache.
async fn trim_cache(common: Weak<Common>, instruments: Instruments, layout: Layout) {
    let mut reported = (0, 0);
    loop {
        sleep(TRIM_CACHE_EVERY).await;
        let trimmed =
            common.upgrade().map(|common| (lock(&common.cache).expire(), common.loads.swap(0, Relaxed)));
        let ((entities, bytes), loads) = trimmed.unwrap_or_default();
        let size = (entities as i64, bytes as i64);
        instruments.entity_cache(layout.name(), size.0 - reported.0, size.1 - reported.1, loads);
        reported = size;
        if trimmed.is_none() {
            return;
        }
    }
}
