//! Serving one kind of entity.

use crate::{
    Entity, ServeError, Storage, StorageError, alarms,
    cache::{Cache, CacheLimits},
    check_name,
    database::{CHECKPOINT, SLOTS},
    lock,
    proxy::check_count,
    shard::Shard,
    turn::{Runner, RunnerOf},
};
use leasehold::{
    extension::Instruments,
    shards::{Layout, Shards, ShardsBuilder},
};
use leasehold_service::{Network, extension};
use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc, Mutex, Once, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;

/// The time for which the receipt of a call without [`once`](crate::EntityRef::once) is kept.
pub(crate) const KEEP_RECEIPT: Duration = Duration::from_mins(5);
const LONGEST_RECEIPT: Duration = Duration::from_hours(10 * 365 * 24);
const TRIM_CACHE_EVERY: Duration = Duration::from_secs(1);

/// The settings for one kind of entity on this replica. Created by [`Storage::host`].
#[must_use = "nothing happens until `serve` is called"]
pub struct Host<E: Entity> {
    storage: Storage,
    shared: E::Shared,
    settings: Settings,
}

#[derive(Debug)]
pub(crate) struct Settings {
    cache: CacheLimits,
    pub(crate) turn_timeout: Duration,
    pub(crate) keep_receipts: Duration,
    replacing: Option<String>,
}

impl Storage {
    /// Sets up this replica to serve the entities of type `E`. Each turn can use `shared`.
    pub fn host<E: Entity>(&self, shared: E::Shared) -> Host<E> {
        let settings = Settings {
            cache: CacheLimits { entities: 100_000, bytes: 256 << 20, idle: Duration::from_mins(2) },
            turn_timeout: Duration::from_secs(10),
            keep_receipts: Duration::from_hours(24),
            replacing: None,
        };
        Host { storage: self.clone(), shared, settings }
    }
}

impl<E: Entity> Host<E> {
    /// How many idle entities this process keeps in memory. The least recently used go first, and are read again with their
    /// next call. Default: 100,000.
    pub const fn max_cached(mut self, entities: usize) -> Self {
        self.settings.cache.entities = entities;
        self
    }

    /// The same in bytes of keys and JSON. Each entity needs about 250 bytes more. Default: 256 MiB.
    pub const fn max_cached_bytes(mut self, bytes: usize) -> Self {
        self.settings.cache.bytes = bytes;
        self
    }

    /// How long an idle entity stays in memory. Default: 2 minutes.
    pub const fn passivate_after(mut self, idle: Duration) -> Self {
        self.settings.cache.idle = idle;
        self
    }

    /// How long a turn may take before it is dropped and fails. This also ends a cycle of entities that call each other. A
    /// handler that blocks its thread cannot be dropped. Default: 10 s. It must not be zero.
    pub const fn turn_timeout(mut self, timeout: Duration) -> Self {
        self.settings.turn_timeout = timeout;
        self
    }

    /// How long the reply to a call with [`once`](crate::EntityRef::once) is kept, at least. After that, a call with the same id
    /// runs again. Default: 24 hours. From 5 minutes to 10 years.
    pub const fn keep_receipts(mut self, time: Duration) -> Self {
        self.settings.keep_receipts = time;
        self
    }

    /// Takes this kind over from the group `former`, to change the number of shards. No row is moved. The former group can
    /// commit nothing from then on, and its callers fail until they use the new name and count. Once that has happened, this
    /// setting does nothing. Replicas of the former group stay out of service until they are restarted.
    pub fn replacing(mut self, former: impl Into<String>) -> Self {
        self.settings.replacing = Some(former.into());
        self
    }

    /// Joins the group, and serves the entities of the shards that this replica leads. The number of shards must be a power of
    /// two. A kind belongs to the first group that serves it, and each kind needs a group of its own.
    ///
    /// The group's warm-up is replaced by a check of the database.
    ///
    /// # Errors
    /// [`ServeError`] for a setting that cannot work, a network that does not listen, a kind that belongs to another group, or a
    /// database or store that does not answer.
    pub async fn serve(self, network: &Network, shards: ShardsBuilder) -> Result<Shards, ServeError> {
        let Self { storage, shared, settings } = self;
        extension::check(network, shards.node())?;
        let layout = assign(&storage, E::KIND, &settings, &shards).await?;
        let kind = Arc::new(Kind {
            name: E::KIND.into(),
            slots: Layout::new("slots", SLOTS)?,
            layout,
            runner: Box::new(RunnerOf::<E>(Arc::new(shared))),
            instruments: Instruments::of(shards.node()),
            cache: Mutex::new(Cache::new(settings.cache)),
            loads: AtomicU64::new(0),
            shards: Mutex::default(),
            retirement: Once::new(),
            storage: storage.clone(),
            settings,
        });
        tokio::spawn(alarms::poll(Arc::downgrade(&kind)));
        tokio::spawn(trim_cache(Arc::downgrade(&kind), kind.instruments.clone(), kind.layout.clone()));

        let unfit = storage.0.health.unfit.subscribe();
        let shards = shards.warm_up(move |_| {
            let storage = storage.clone();
            async move { storage.0.database.read(Vec::new()).await.map(drop).map_err(StorageError::from) }
        });
        let make = move |index, term, outlet| Shard::new(kind.clone(), index, term, outlet) as _;
        Ok(extension::serve::<E::Protocol>(network, shards, unfit, make).await?)
    }
}

/// Checks the settings, and then that the kind belongs to the group.
async fn assign(
    storage: &Storage,
    kind: &str,
    settings: &Settings,
    shards: &ShardsBuilder,
) -> Result<Layout, ServeError> {
    let refuse = |why: String| Err(StorageError::Config(why).into());
    let (count, replacing) = (shards.count().unwrap_or_default(), settings.replacing.as_deref());
    check_name("kind", kind).and_then(|()| check_count(count)).map_err(StorageError::Config)?;
    let layout = Layout::new(shards.group(), count)?;
    if kind == CHECKPOINT {
        return refuse(format!("the kind `{CHECKPOINT}` is reserved for checkpoints"));
    } else if settings.turn_timeout.is_zero() {
        return refuse("`turn_timeout` must not be zero".into());
    } else if !(KEEP_RECEIPT..=LONGEST_RECEIPT).contains(&settings.keep_receipts) {
        return refuse(format!(
            "`keep_receipts` is {:?}, but must be from 5 minutes to 10 years",
            settings.keep_receipts
        ));
    } else if replacing == Some(layout.name().as_str()) {
        return refuse(format!(
            "the group {} cannot replace itself: give the new one another name",
            layout.name()
        ));
    }
    // The former group must not be retired for one that cannot be joined.
    layout.check(shards.node().store()).await?;
    let (group, assigned) =
        storage.0.database.assign(kind, &layout, replacing).await.map_err(StorageError::from)?;
    if (group.as_str(), assigned) != (layout.name().as_str(), count.into()) {
        return refuse(format!(
            "the entities of the kind `{kind}` belong to the group `{group}`, with {assigned} shards: use that name and count, or \
             move them to a group of a new name with `.replacing({group:?})`"
        ));
    }
    Ok(layout)
}

/// What the shards of one kind share in this process. It lives as long as this replica is in the group.
pub(crate) struct Kind {
    pub(crate) name: Arc<str>,
    pub(crate) storage: Storage,
    pub(crate) settings: Settings,
    pub(crate) layout: Layout,
    /// Maps a key to its slot.
    pub(crate) slots: Layout,
    pub(crate) runner: Box<dyn Runner>,
    pub(crate) instruments: Instruments,
    pub(crate) cache: Mutex<Cache>,
    /// Since the last report.
    pub(crate) loads: AtomicU64,
    /// Those that have claimed their rows.
    pub(crate) shards: Mutex<HashMap<u32, Weak<Shard>>>,
    /// Logs that the group was replaced.
    pub(crate) retirement: Once,
}

/// Passivates idle entities, and reports the size of the cache.
async fn trim_cache(kind: Weak<Kind>, instruments: Instruments, layout: Layout) {
    let mut reported = (0, 0);
    loop {
        sleep(TRIM_CACHE_EVERY).await;
        let trimmed = kind.upgrade().map(|kind| (lock(&kind.cache).expire(), kind.loads.swap(0, Relaxed)));
        let ((entities, bytes), loads) = trimmed.unwrap_or_default();
        let size = (entities as i64, bytes as i64);
        instruments.entity_cache(layout.name(), size.0 - reported.0, size.1 - reported.1, loads);
        reported = size;
        if trimmed.is_none() {
            return;
        }
    }
}

impl<E: Entity> fmt::Debug for Host<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Host({} in {:?}, {:?})", E::KIND, self.storage, self.settings)
    }
}
