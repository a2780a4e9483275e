//! What the shards of one kind of entity share in a process.

use super::{
    Shard, alarms, assignment,
    mailboxes::{self, Mailboxes},
    tasks::Tasks,
};
use crate::{
    Storage,
    cache::{Cache, CacheLimits},
    database::messages::{Backlog, Message},
    lease_store::LeaseStore,
    lock,
    pacer::Pacer,
    turn::Runner,
};
use leasehold::{Node, RosterEntry, extension::Instruments, shards::Layout};
use leasehold_service::{
    Reason,
    extension::{Hints, Listening},
};
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::SetOnce, time::sleep};
use tracing::Span;

const TRIM_CACHE_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) cache: CacheLimits,
    pub(crate) turn_timeout: Duration,
    pub(crate) keep_receipts: Duration,
    pub(crate) max_failures: u32,
    pub(crate) max_running_tasks: usize,
    pub(crate) replacing: Option<String>,
}

/// One kind of entity. It lives as long as this replica is in the group.
pub(crate) struct Kind {
    pub(crate) name: Arc<str>,
    pub(super) storage: Storage,
    pub(super) settings: Settings,
    pub(crate) layout: Layout,
    pub(crate) mailboxes: Arc<Mailboxes>,
    pub(super) tasks: Tasks,
    pub(crate) hints: Hints,
    _listening: Listening,
    pub(super) runner: Box<dyn Runner>,
    pub(super) instruments: Instruments,
    pub(super) cache: Mutex<Cache>,
    /// For a turn until its handler first waits, and for the writing of its state after that.
    pub(super) starts: Pacer,
    pub(super) ends: Pacer,
    /// Each key that is held up has a clone, so that they can be counted.
    pub(super) held_up: Arc<()>,
    /// Since the last report.
    pub(super) loads: AtomicU64,
    /// Those that have claimed their rows.
    pub(super) shards: Mutex<HashMap<u32, Weak<Shard>>>,
    pub(super) lease_store: Arc<LeaseStore>,
    /// Terms wait for this, because a group is joined before it gets its kind.
    pub(super) is_assigned: SetOnce<()>,
    /// Set while the kind belongs to another group or store: what callers are told.
    pub(super) retirement: Mutex<Option<Reason>>,
    _announced: [RosterEntry; 2],
}

impl Kind {
    /// The `announced` entries end with the kind.
    pub(crate) fn new(
        name: &str,
        storage: Storage,
        settings: Settings,
        layout: Layout,
        runner: Box<dyn Runner>,
        (node, hints): (&Node, Hints),
        announced: [RosterEntry; 2],
    ) -> Arc<Self> {
        let mailboxes = Arc::<Mailboxes>::default();
        let hinted = mailboxes.clone();
        let wake = move |keys, has_more| {
            hinted.wake(keys);
            if has_more {
                hinted.search_soon();
            }
        };
        Arc::new(Self {
            name: name.into(),
            mailboxes,
            tasks: Tasks::new(settings.max_running_tasks),
            _listening: hints.listen(layout.name(), wake),
            hints,
            cache: Mutex::new(Cache::new(settings.cache)),
            starts: Pacer::new(),
            ends: Pacer::new(),
            held_up: Arc::default(),
            loads: AtomicU64::new(0),
            shards: Mutex::default(),
            lease_store: storage.lease_store(node.store()),
            is_assigned: SetOnce::new(),
            retirement: Mutex::default(),
            instruments: Instruments::of(node),
            _announced: announced,
            storage,
            settings,
            layout,
            runner,
        })
    }

    /// Lets terms claim their rows, and starts the tasks that end with the kind.
    pub(crate) fn start(self: &Arc<Self>) {
        let _ = self.is_assigned.set(());
        let (health, weak) = (&self.storage.0.health, || Arc::downgrade(self));
        let (kind, instruments, layout) = (weak(), self.instruments.clone(), self.layout.clone());
        health.supervise("the cache", move |_| trim_cache(kind.clone(), instruments.clone(), layout.clone()));
        let kind = weak();
        health.supervise("the check of the group", move |check| assignment::follow(kind.clone(), check));
        let kind = weak();
        health.supervise("the search for alarms", move |check| alarms::poll(kind.clone(), check));
        let (kind, all) = (weak(), self.mailboxes.clone());
        health.supervise("the mailboxes", move |_| mailboxes::dispatch(kind.clone(), all.clone()));
        let (kind, all) = (weak(), self.mailboxes.clone());
        health.supervise("the search for messages", move |check| {
            mailboxes::search(kind.clone(), all.clone(), check)
        });
        self.storage.0.destinations.serve(self);
    }

    /// The shard of a slot, if turns can begin in it here.
    pub(crate) fn open_shard(&self, slot: u32) -> Option<Arc<Shard>> {
        let shard = lock(&self.shards).get(&(slot % self.layout.count()))?.upgrade()?;
        shard.refusal().is_none().then_some(shard)
    }

    /// Makes `span` a child of the one that has sent the row, or else links it to that.
    pub(super) fn continue_trace(&self, span: Span, row: &Message, is_child: bool) -> Span {
        if is_child {
            return self.instruments.child(span, &row.trace());
        }
        self.instruments.link(&span, &row.trace());
        span
    }

    pub(crate) fn report(&self, Backlog { waiting, dead, oldest, .. }: &Backlog) {
        self.instruments.entity_backlog(
            self.layout.name(),
            waiting.unsigned_abs(),
            dead.unsigned_abs(),
            *oldest,
        );
    }

    /// Those in which turns can begin.
    pub(super) fn open_shards(&self) -> impl Iterator<Item = Arc<Shard>> {
        self.led_shards().into_iter().filter(|shard| shard.refusal().is_none())
    }

    pub(super) fn led_shards(&self) -> Vec<Arc<Shard>> {
        lock(&self.shards).values().filter_map(Weak::upgrade).collect()
    }
}

impl Drop for Kind {
    fn drop(&mut self) {
        self.mailboxes.close();
        self.report(&Backlog::default());
    }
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
