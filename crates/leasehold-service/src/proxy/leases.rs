//! Tracks who holds the leases that a proxy calls, with one watch of the store for all of them.
//!
//! A proxy calls either one lease, or a *group* of shards with one lease each. A group's *layout* is its name
//! and its number of shards. Entities can move to another group, the *successor*, which is also looked up
//! here.

use super::client::Client;
use crate::{
    REMIND_EVERY, Reason, TARGET, lock,
    successor::{self, Fitness},
};
use leasehold_core::{
    EndReason, LeaseRecord, NameSet, Scope, StoreError, WatchEvent,
    backoff::Backoff,
    internal::{WorkFailure, link, sync::AbortOnDrop},
};
use leasehold_runtime::{
    Fence, Leader, LeaseName, ReplicaId, Subscription,
    shards::{Layout, ShardsError},
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{Mutex as AsyncMutex, OnceCell, watch},
    time::Instant,
};

/// How long the successor of a group is cached. Thousands of vacant shards may each ask for it.
const SUCCESSOR_CACHE_TTL: Duration = Duration::from_millis(250);

/// The watched leases: a single lease, or all shards of a group.
pub(super) struct Leases {
    pub(super) client: Arc<Client>,
    /// The name of the lease or the group, for metrics.
    pub(super) label: LeaseName,
    views: Arc<Views>,
    /// The layout that the caller expects, or `None` for a single lease.
    layout: Option<Layout>,
    /// Set once `layout` is known to match the layout in the store.
    layout_verified: OnceCell<()>,
    /// The search for a group that has replaced this one. Only groups of entities have it.
    successor_cache: Option<SuccessorCache>,
    /// When the last warning of a missing leader was logged.
    warned_at: Mutex<Option<Instant>>,
    _watch: AbortOnDrop,
}

/// The cached search for the group that has replaced a group of entities.
struct SuccessorCache {
    /// The group that the caller originally asked for, before any redirect.
    origin: Layout,
    last_lookup: AsyncMutex<Option<SuccessorLookup>>,
}

struct SuccessorLookup {
    ended_at: Instant,
    /// `None` if the group has not been replaced.
    successor: Option<Layout>,
}

type Views = HashMap<LeaseName, watch::Sender<View>>;

/// What is known of a lease. It stays as it is while the store cannot be reached.
#[derive(Clone, Default, PartialEq)]
pub(super) struct View {
    pub(super) leader: Option<Leader>,
    /// The latest term that was seen to end without a release. Its process may never answer again.
    pub(super) lost: Option<Fence>,
    /// The last term that has ended, if it was released. Its process may exit soon.
    pub(super) released: Option<Leader>,
    /// Why the last term that has ended has failed, if it has.
    failure: Option<WorkFailure>,
}

impl View {
    /// Applies `record`, and returns whether the view has changed.
    fn update(&mut self, record: &LeaseRecord) -> bool {
        let leader =
            record.claim().map(|claim| Leader { replica: claim.replica.clone(), fence: claim.fence });
        let is_lost = !matches!(record.predecessor.end_reason(), EndReason::Released | EndReason::HandedOff);
        let mut lost = if is_lost { record.predecessor.fence().or(self.lost) } else { self.lost };
        // A store that has lost its counter issues old tokens again. Forget the lost term then, so that a new
        // term with the same token is not mistaken for it.
        if let Some(fence) = lost
            && let Some(leader) = &leader
            && leader.fence <= fence
        {
            lost = None;
        }

        let released = match record.predecessor.ended() {
            Some(ended) if !is_lost => Some(Leader { replica: ended.replica.clone(), fence: ended.fence }),
            _ => None,
        };
        let updated = Self { leader, lost, released, failure: record.predecessor.failure() };
        let has_changed = updated != *self;
        *self = updated;
        has_changed
    }
}

/// Returns the backoff between two searches for a leader.
pub(super) fn search_backoff() -> Backoff {
    link::backoff(Duration::from_millis(20), Duration::from_secs(1))
}

impl Leases {
    pub(super) fn one(client: &Arc<Client>, name: &LeaseName) -> Arc<Self> {
        Arc::new(Self::watch(client, name.clone(), vec![name.clone()], Scope::Names(vec![name.clone()])))
    }

    /// Watches one named partition. Its metrics have the name of its `group`.
    pub(super) fn partition(client: &Arc<Client>, group: &LeaseName, name: &LeaseName) -> Arc<Self> {
        Arc::new(Self::watch(client, group.clone(), vec![name.clone()], Scope::Names(vec![name.clone()])))
    }

    pub(super) fn group(client: &Arc<Client>, layout: &Layout) -> Arc<Self> {
        Arc::new(Self::watch_group(client, layout))
    }

    /// Watches a group of entities. `origin` is the group that the caller originally asked for.
    pub(super) fn of_entities(client: &Arc<Client>, layout: &Layout, origin: &Layout) -> Arc<Self> {
        let successor_cache = SuccessorCache { origin: origin.clone(), last_lookup: AsyncMutex::default() };
        Arc::new(Self { successor_cache: Some(successor_cache), ..Self::watch_group(client, layout) })
    }

    fn watch_group(client: &Arc<Client>, layout: &Layout) -> Self {
        let names: Vec<_> = (0..layout.count()).map(|shard| layout.lease(shard)).collect();
        // Use `Scope::Live`, because `Scope::Names` would read each lease again whenever it could have
        // expired.
        let live = NameSet::default();
        for name in &names {
            live.insert(name.clone());
        }
        let leases = Self::watch(client, layout.name().clone(), names, Scope::Live(live));
        Self { layout: Some(layout.clone()), ..leases }
    }

    fn watch(client: &Arc<Client>, label: LeaseName, names: Vec<LeaseName>, scope: Scope) -> Self {
        let views: Arc<Views> =
            Arc::new(names.into_iter().map(|name| (name, watch::Sender::default())).collect());
        Self {
            _watch: AbortOnDrop::from(
                client.runtime.spawn(update_views(client.store.subscribe(scope), views.clone())),
            ),
            client: client.clone(),
            label,
            views,
            layout: None,
            layout_verified: OnceCell::new(),
            successor_cache: None,
            warned_at: Mutex::default(),
        }
    }

    /// Logs a warning that no leader can be reached, at most once per [`REMIND_EVERY`] for the whole group. A
    /// subscriber sees only a single gap however long the outage lasts, so it could otherwise go unnoticed.
    pub(super) fn warn_of_no_leader(&self, lease: &LeaseName, reason: &Reason) {
        let mut warned_at = lock(&self.warned_at);
        if warned_at.is_none_or(|at| at.elapsed() >= REMIND_EVERY) {
            *warned_at = Some(Instant::now());
            drop(warned_at);
            let failure = self.views.get(lease).and_then(|view| view.borrow().failure.clone());
            tracing::warn!(
                target: TARGET,
                %lease,
                %reason,
                failed_terms = failure.as_ref().map(|failure| failure.in_a_row),
                last_error = failure.as_ref().and_then(|failure| failure.error.as_deref()),
                "no leader has been reached for a while; calls and subscriptions wait for one"
            );
        }
    }

    /// Subscribes to the view of a lease. Panics if `name` is not one of the watched leases.
    pub(super) fn view(&self, name: &LeaseName) -> watch::Receiver<View> {
        self.views[name].subscribe()
    }

    /// Returns the last known holder of a lease. Panics if `name` is not one of the watched leases.
    pub(super) fn leader(&self, name: &LeaseName) -> Option<ReplicaId> {
        self.views[name].borrow().leader.as_ref().map(|leader| leader.replica.clone())
    }

    /// Fails if the leader has a different shard count, because a key would then reach a shard that does not
    /// own it.
    pub(super) fn check_count(&self, leader_count: Option<u32>) -> Result<(), Reason> {
        match (self.layout.as_ref().map(Layout::count), leader_count) {
            (Some(expected), Some(actual)) if expected != actual => Err(Reason::Layout(format!(
                "group {} has {actual} shards, but this caller expects {expected} shards",
                self.label
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if another group has taken over these entities, which explains a vacant or unreachable shard.
    /// Also fails if the store cannot be read. A successful lookup is cached for [`SUCCESSOR_CACHE_TTL`].
    pub(super) async fn check_successor(&self) -> Result<(), Reason> {
        let Some(successor_cache) = &self.successor_cache else { return Ok(()) };
        let Some(layout) = &self.layout else { return Ok(()) };
        let mut last_lookup = successor_cache.last_lookup.lock().await;
        if last_lookup.as_ref().is_none_or(|lookup| lookup.ended_at.elapsed() >= SUCCESSOR_CACHE_TTL) {
            let result = self.find_successor(layout, &successor_cache.origin).await;
            let next_group = result.map_err(|error| Reason::Store(error.to_string()))?;
            *last_lookup = Some(SuccessorLookup { ended_at: Instant::now(), successor: next_group });
        }
        match &*last_lookup {
            Some(SuccessorLookup { successor: Some(next_group), .. }) => {
                Err(successor::refusal(next_group, &self.label, ""))
            }
            _ => Ok(()),
        }
    }

    /// Returns the group that callers should use in place of `layout`, or `None` if they should stay.
    async fn find_successor(&self, layout: &Layout, origin: &Layout) -> Result<Option<Layout>, StoreError> {
        let store = &self.client.store;
        if let Some(next_group) = successor::read(store, layout).await? {
            return Ok(Some(next_group));
        }
        if layout == origin {
            return Ok(None);
        }
        // The caller was redirected to `layout`. If that deploy is rolled back, nobody may be left to
        // announce the way back. So return to `origin` if `layout` has no members, or less healthy ones.
        let fitness = successor::fitness(store, layout).await?;
        if fitness == Fitness::Absent || fitness < successor::fitness(store, origin).await? {
            return Ok(Some(origin.clone()));
        }
        Ok(None)
    }

    /// Fails unless the store has the layout that the caller expects. This distinguishes a vacant shard from
    /// one that does not exist. A match is cached.
    pub(super) async fn check_stored_layout(&self) -> Result<(), Reason> {
        let Some(layout) = &self.layout else { return Ok(()) };
        let check = || async {
            match layout.check(self.client.store.shared()).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(Reason::NoLeader),
                Err(error @ ShardsError::Mismatch { .. }) => Err(Reason::Layout(error.to_string())),
                Err(error) => Err(Reason::Store(error.to_string())),
            }
        };
        self.layout_verified.get_or_try_init(check).await.copied()
    }

    /// Reads a lease from the store and updates its view, in case the watch lags behind.
    pub(super) async fn refresh(&self, name: &LeaseName) -> Result<(), Reason> {
        let before = self.views[name].borrow().clone();
        let record =
            self.client.store.inspect(name).await.map_err(|error| Reason::Store(error.to_string()))?;
        // Keep a view that the watch has changed meanwhile, because it may be newer than this read.
        self.views[name].send_if_modified(|view| if *view == before { view.update(&record) } else { false });
        Ok(())
    }
}

/// Applies the changes that the store reports to the views.
async fn update_views(mut watch: Subscription, views: Arc<Views>) {
    loop {
        // Errors of the watch are ignored here. Callers learn of a failing store from `refresh`.
        if let WatchEvent::State(record) = watch.next().await
            && let Some(view) = views.get(&record.name)
        {
            view.send_if_modified(|view| view.update(&record));
        }
    }
}
