//! The state that all shards of one kind of entity share in a process, and the start of the kind's background
//! tasks.
//!
//! A *kind* is all entities of one Rust type, and one *group* of shards serves it at a time.

use super::{
    PageRequest, Screening, Shard, Takeover, assignment,
    due::{self, DueKeys, Source},
    lease_store::LeaseStore,
    places::TaskPlaces,
    search, task_runs,
};
use crate::{
    commit::{Backend, Receiver, WorkClass, budget::MemoryBudget},
    database::messages::{Backlog, Message},
    lock,
};
use leasehold_runtime::{
    LeaseName, Node, ReplicaId, RosterEntry,
    extension::{Health, Instruments, Ring},
    shards::Layout,
};
use leasehold_service::{
    Reason,
    extension::{Hints, Listening, Readiness, Unready},
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::sync::SetOnce;
use tracing::Span;

/// The memory that active keys may use beyond the limit of the cache, so that a small cache does not stall
/// them.
const SPARE_BYTES: usize = 16 << 20;

/// The settings of a kind. The methods of `Host` document them.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) kind: &'static str,
    pub(crate) max_cached: usize,
    pub(crate) max_cached_bytes: usize,
    pub(crate) passivate_after: Duration,
    pub(crate) turn_timeout: Duration,
    pub(crate) keep_receipts: Duration,
    pub(crate) keep_history: Option<Duration>,
    pub(crate) max_failures: u32,
    pub(crate) max_running_tasks: usize,
    /// How many types of tasks are registered.
    pub(crate) task_types: usize,
    /// The names of the former groups.
    pub(crate) replacing: Vec<String>,
    pub(crate) has_keys_in_spans: bool,
}

impl Settings {
    /// The groups that this one replaces. Only their names are meaningful.
    pub(crate) fn former_groups(&self) -> Vec<Layout> {
        self.replacing.iter().filter_map(|name| Layout::new(name, super::UNKNOWN_SHARD_COUNT).ok()).collect()
    }

    /// The limit of bytes for all keys in memory, idle or not.
    pub(crate) const fn memory(&self) -> usize {
        self.max_cached_bytes.saturating_add(SPARE_BYTES)
    }
}

/// The arguments of [`Kind::new`] that become the fields of the same names in [`Kind`].
pub(crate) struct Services<'a> {
    pub(crate) node: &'a Node,
    pub(crate) hints: Hints,
    pub(crate) rivals: Ring,
    pub(crate) network_health: Health,
    pub(crate) readiness: Readiness,
    pub(crate) is_new: bool,
    pub(crate) backend: Arc<Backend>,
    pub(crate) screening: Screening,
    pub(crate) lease_store: Arc<LeaseStore>,
}

/// One kind of entity. It lives as long as this replica is in the group.
pub(crate) struct Kind {
    pub(crate) name: Arc<str>,
    pub(crate) backend: Arc<Backend>,
    pub(crate) settings: Settings,
    pub(crate) layout: Layout,
    pub(crate) instruments: Instruments,
    /// The memory budget for the states and pages of the keys with work.
    pub(crate) budget: Arc<MemoryBudget>,
    /// The keys that wait to read their due work.
    pub(crate) due: Arc<DueKeys>,
    /// Limits how many tasks run at once.
    pub(crate) places: Arc<TaskPlaces>,
    pub(super) replica: ReplicaId,
    pub(super) node: Node,
    /// The replicas of the other groups that could serve this kind.
    pub(super) rivals: Ring,
    /// Tells whether another process has connected to this replica.
    pub(super) network_health: Health,
    /// Notifies other replicas that their keys have new messages.
    hints: Hints,
    /// Receives such notifications until it is dropped.
    _listening: Listening,
    /// Identifies stored work that crashes the process.
    pub(super) screening: Screening,
    /// The shards that have started on this replica, including retired ones, by their index.
    pub(super) shards: Mutex<HashMap<u32, Weak<Shard>>>,
    /// Checks that the kind is bound to this replica's lease store.
    pub(super) lease_store: Arc<LeaseStore>,
    /// Whether the database had no such kind when this replica started.
    pub(super) is_new: bool,
    /// Set once startup has tried to assign the kind. Shards wait for it, because the group is joined first.
    pub(super) is_assigned: SetOnce<()>,
    /// The refusal for callers, while the kind belongs to another group or store.
    pub(super) retirement: Mutex<Option<Reason>>,
    pub(super) readiness: Readiness,
    /// Fails the readiness check while the kind is unassigned or misconfigured.
    pub(super) unready: Mutex<Option<Unready>>,
    /// Keeps this replica's database and kind visible in the lease store, for other replicas to compare.
    _announced: Vec<RosterEntry>,
}

impl Kind {
    /// Creates the kind, and listens for notifications of new messages. The kind keeps the `announced`
    /// entries in the lease store until it is dropped.
    pub(crate) fn new(
        services: Services<'_>,
        settings: Settings,
        layout: Layout,
        announced: Vec<RosterEntry>,
    ) -> Arc<Self> {
        let Services {
            node,
            hints,
            rivals,
            network_health,
            readiness,
            is_new,
            backend,
            screening,
            lease_store,
        } = services;
        let due = Arc::<DueKeys>::default();
        let due_keys = due.clone();
        let on_hint = move |keys, has_more| {
            due_keys.wake_all(WorkClass::Announced, keys, PageRequest::rows);
            if has_more {
                due_keys.request_search(Source::Messages);
            }
        };
        Arc::new(Self {
            name: settings.kind.into(),
            instruments: Instruments::of(node),
            replica: node.replica().clone(),
            budget: MemoryBudget::new(settings.memory()),
            places: TaskPlaces::new(settings.max_running_tasks, settings.task_types, &due),
            _listening: hints.listen(layout.name(), on_hint),
            shards: Mutex::default(),
            is_assigned: SetOnce::new(),
            retirement: Mutex::default(),
            unready: Mutex::default(),
            node: node.clone(),
            readiness,
            is_new,
            _announced: announced,
            backend,
            settings,
            layout,
            due,
            hints,
            rivals,
            network_health,
            screening,
            lease_store,
        })
    }

    /// Lets the shards begin to serve, and starts the background tasks, which end when the kind is dropped.
    /// Also registers the kind as the [`Receiver`] of the messages that this process commits for it.
    pub(crate) fn start(self: &Arc<Self>, takeover: Takeover) {
        let _ = self.is_assigned.set(());
        let health = &self.backend.health;
        let kind = Arc::downgrade(self);
        health.supervise("the check of the group", move |check| {
            assignment::follow(kind.clone(), takeover, check)
        });

        let kind = Arc::downgrade(self);
        let due = self.due.clone();
        let budget = self.budget.clone();
        health.supervise("the mailboxes", move |_| due::dispatch(kind.clone(), due.clone(), budget.clone()));

        for source in Source::ALL {
            let kind = Arc::downgrade(self);
            let due = self.due.clone();
            let run = move |check| search::run(source, kind.clone(), due.clone(), check);
            health.supervise(search::name(source), run);
        }
        if self.settings.task_types > 0 {
            let kind = Arc::downgrade(self);
            health.supervise("the list of running tasks", move |_| task_runs::follow(kind.clone()));
        }
        self.backend.destinations.serve(&(self.clone() as _), self.layout.clone());
    }

    /// Returns the shard of a key's hash `slot`, if this replica leads it and it accepts work.
    pub(super) fn serving_shard(&self, slot: u32) -> Option<Arc<Shard>> {
        let shard = lock(&self.shards).get(&(slot % self.layout.count()))?.upgrade()?;
        if shard.refusal().is_none() { Some(shard) } else { None }
    }

    /// Returns the key if spans are configured to show keys, which may be secrets.
    pub(crate) fn key_for_span<'a>(&self, key: &'a str) -> Option<&'a str> {
        if self.settings.has_keys_in_spans { Some(key) } else { None }
    }

    /// Connects `span` to the span that sent `row`: as a child if `is_child`, and otherwise with a link.
    pub(crate) fn continue_trace(&self, span: Span, row: &Message, is_child: bool) -> Span {
        if is_child {
            return self.instruments.child(span, &row.trace());
        }
        self.instruments.link(&span, &row.trace());
        span
    }

    /// Returns the shards that this replica leads, including those that refuse work.
    pub(super) fn led_shards(&self) -> Vec<Arc<Shard>> {
        lock(&self.shards).values().filter_map(Weak::upgrade).collect()
    }
}

impl Receiver for Kind {
    fn kind(&self) -> &str {
        &self.name
    }

    fn wake(&self, key: &Arc<str>, slot: u32) -> bool {
        let Some(_shard) = self.serving_shard(slot) else { return false };
        self.due.wake(WorkClass::Announced, key.clone(), PageRequest::rows());
        true
    }

    fn hint(&self, group: &Layout, keys: Vec<Arc<str>>) {
        self.hints.send(group, keys);
    }

    fn report(&self, Backlog { waiting, dead, oldest, .. }: &Backlog) {
        self.instruments.entity_backlog(
            self.layout.name(),
            waiting.unsigned_abs(),
            dead.unsigned_abs(),
            *oldest,
        );
    }

    fn report_unserved(&self, group: &LeaseName, waited: Duration) {
        self.instruments.entity_unserved(group, waited);
    }
}

impl Drop for Kind {
    fn drop(&mut self) {
        self.due.close();
        // Reset the gauges, which would otherwise keep their last values.
        self.report(&Backlog::default());
        if self.settings.task_types > 0 {
            // No task is running, slow or waiting.
            self.instruments.entity_tasks(self.layout.name(), [0; 3], Duration::ZERO);
        }
    }
}
