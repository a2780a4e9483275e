//! Joins the events of successive terms into one sequence, for all subscribers of a proxy.
//!
//! A *term* is one period of leadership, under one fencing token. A *gap* tells subscribers that events may
//! be missing. A *route* is a connection to the process that serves a term. *Entities* are virtual actors,
//! which can move from one group of shards to another.
//!
//! There is no gap between two terms if the first was read to its end, and the second names it as its
//! predecessor. A slow subscriber holds up the stream only if the term's publisher is willing to wait.
//!
//! The subscribers of keys share a second relay, whose stream the leader filters by their [`Keys`].
//!
//! Tokens normally grow from term to term. A new term whose token is not higher is read only if the store
//! confirms that it is current, which means that the store has lost its counter.

use super::{
    client::Route,
    keys::{KeyGuard, Keys},
    sleepers::Item,
    target::Target,
};
use crate::{
    Gap, Reason, TARGET, lock,
    ring::{Amount, Cursor, OVERHEAD, Ring},
    successor,
    wire::{Batch, BatchPart, ProbeMode},
};
use futures_util::StreamExt;
use leasehold_core::{AttemptId, Claim, internal::sync::AbortOnDrop};
use leasehold_runtime::{Fence, Leader, LeaseName, ReplicaId};
use std::{
    iter::from_fn,
    pin::pin,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{
    sync::SetOnce,
    time::{sleep, timeout},
};

/// After this long without a leader, subscribers get a gap. They must not wait forever, because the lease
/// stays vacant if its entities have moved to a new group.
const MAX_VACANCY: Duration = Duration::from_secs(30);
/// The pause before the relay looks again for a leader that has refused it, or that the store has not
/// confirmed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long a new subscriber waits for the stream of events to open. If it opens later, the events in between
/// are still read from the leader's buffer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How many bytes of events the buffer keeps as one item.
const ITEM_BYTES: usize = 2 << 10;

/// A task that reads the leader's events, and the buffer from which the local subscribers take them.
pub(super) struct Relay {
    pub(super) target: Arc<Target>,
    pub(super) items: Arc<Ring<Item>>,
    /// `None` if the relay reads all events.
    keys: Option<Arc<Keys>>,
    /// This is set when the stream has first opened, or failed to.
    connected: Arc<SetOnce<()>>,
    _reader_task: AbortOnDrop,
}

/// The relay and the position at which a new subscriber starts.
pub(super) struct Start {
    pub(super) relay: Arc<Relay>,
    /// The position of its first item in the relay's buffer.
    pub(super) next: u64,
    pub(super) cursor: Cursor,
    pub(super) key_guard: Option<KeyGuard>,
}

/// The state that the clones of a proxy share: the target of their calls, and the relays of their events. A
/// relay runs only while there are subscribers.
pub(super) struct Hub {
    pub(super) target: Arc<Target>,
    /// Finds entities that have moved. It is `None` for a service without entities. It is also `None` in a
    /// successor group, because the proxy's original group tracks all redirects.
    pub(super) follower: Option<Arc<dyn Follow>>,
    relay: Mutex<Weak<Relay>>,
    relay_of_keys: Mutex<Weak<Relay>>,
}

/// Redirects entity keys to the *successor*: the group that has replaced their original group.
pub(super) trait Follow: Send + Sync {
    /// Returns the hub of `key` in the successor group, if there is one.
    fn hub_of(&self, key: &str) -> Option<Arc<Hub>>;

    /// Follows a refusal from the group `from`. Returns whether the refusal names another group.
    fn follow(&self, from: &LeaseName, refusal: &Reason) -> bool;
}

impl Hub {
    pub(super) fn new(target: Arc<Target>, follower: Option<Arc<dyn Follow>>) -> Arc<Self> {
        Arc::new(Self { target, follower, relay: Mutex::default(), relay_of_keys: Mutex::default() })
    }

    /// Connects to the leader, starts the relay unless it is running, and returns the position at which a new
    /// subscriber of `key`, or of all events, starts.
    pub(super) async fn join(&self, key: Option<&str>) -> Result<Start, Reason> {
        let target = &self.target;
        let (route, next_event) = loop {
            let route = target.route(|_| true).await?;
            let result = tokio::select! {
                result = route.link.probe(ProbeMode::Immediate) => result,
                () = target.wait_for_next_term(route.fence()) => Err(Reason::LeaderLost),
            };
            match result {
                Ok(info) => break (route, info.next_event),
                Err(reason) => target.on_route_failed(&route, reason),
            }
        };

        let start = self.get_or_start_relay(&route, next_event, key);
        // Wait for the stream to open, because the leader applies backpressure only for connected
        // subscribers.
        let _ = timeout(CONNECT_TIMEOUT, start.relay.connected.wait()).await;
        if let Some(key_guard) = &start.key_guard {
            key_guard.wait_until_applied().await;
        }
        Ok(start)
    }

    /// Joins the relay, which is started if necessary, at its next item. A new relay reads the term of `route`
    /// from the sequence number `next_event`.
    fn get_or_start_relay(&self, route: &Route, next_event: u64, key: Option<&str>) -> Start {
        let target = &self.target;
        let insert_key = |keys: &Option<Arc<Keys>>| Some(keys.as_ref()?.insert(key?));
        let mut slot = lock(if key.is_some() { &self.relay_of_keys } else { &self.relay });
        if let Some(relay) = slot.upgrade() {
            let key_guard = insert_key(&relay.keys);
            let next = relay.items.end();
            return Start { next, cursor: relay.items.cursor(next), key_guard, relay };
        }

        let keys = key.map(|_| Keys::new());
        // The key is inserted before the reader starts, so that the first filter has it.
        let key_guard = insert_key(&keys);
        let items = Arc::new(Ring::new(target.limits.event_bytes));
        let cursor = items.cursor(0);
        let connected = Arc::new(SetOnce::new());
        let reader = Reader {
            target: target.clone(),
            items: items.clone(),
            keys: keys.clone(),
            connected: connected.clone(),
            progress: TermProgress::of(route, next_event),
        };
        let relay = Arc::new(Relay {
            target: target.clone(),
            items,
            keys,
            connected,
            _reader_task: AbortOnDrop::from(target.leases.client.runtime.spawn(reader.run())),
        });
        *slot = Arc::downgrade(&relay);
        Start { relay, next: 0, cursor, key_guard }
    }
}

/// The state of a relay's task.
struct Reader {
    target: Arc<Target>,
    items: Arc<Ring<Item>>,
    keys: Option<Arc<Keys>>,
    connected: Arc<SetOnce<()>>,
    progress: TermProgress,
}

/// How far a term was read.
struct TermProgress {
    process: AttemptId,
    replica: ReplicaId,
    fence: Fence,
    /// The sequence number of the next event to read.
    next: u64,
    /// Whether the term was read to its end.
    is_complete: bool,
}

impl TermProgress {
    fn of(route: &Route, next: u64) -> Self {
        let (process, fence) = route.term();
        Self { process, replica: route.replica.clone(), fence, next, is_complete: false }
    }

    fn is_same_term(&self, route: &Route) -> bool {
        route.term() == (self.process, self.fence)
    }

    /// Returns the lowest fencing token that may have unread events.
    fn lowest_unread_fence(&self) -> u64 {
        self.fence.get() + u64::from(self.is_complete)
    }
}

impl Reader {
    /// Reads one term after the other, until the relay is dropped.
    async fn run(mut self) {
        let target = self.target.clone();
        loop {
            let latest_route = self.wait_for_unread_term().await;

            for route in self.unread_terms(latest_route).await.iter().rev() {
                let reason = tokio::select! {
                    biased;
                    reason = self.read(route) => reason,
                    () = target.wait_for_next_term(route.fence()) => Reason::LeaderLost,
                };
                target.on_route_failed(route, reason);
            }
        }
    }

    /// Waits for a term that may have unread events. Reports a gap if that takes more than [`MAX_VACANCY`].
    async fn wait_for_unread_term(&self) -> Arc<Route> {
        let mut search = pin!(async {
            tokio::select! {
                biased;
                route = self.next_route() => route,
                route = self.route_to_skipped() => route,
            }
        });
        let result = timeout(MAX_VACANCY, &mut search).await;
        if let Ok(route) = result {
            return route;
        }
        self.push_gap(Gap::LeaderLost);
        search.await
    }

    /// Waits for a route to the current term, or to the next one if the current term was read to its end.
    /// Refusals in the meantime are reported to subscribers as gaps.
    async fn next_route(&self) -> Arc<Route> {
        let Self { target, progress, .. } = self;
        let mut last_refusal = None;
        loop {
            match target.route(|route| !(progress.is_complete && progress.is_same_term(route))).await {
                Ok(route) if route.fence() > progress.fence || progress.is_same_term(&route) => return route,
                // A different term without a higher token. Check with the store, because a lagging watch may
                // be reporting a former leader.
                Ok(route) => {
                    if self.is_confirmed_by_store(&route).await {
                        tracing::warn!(
                            target: TARGET, lease = %target.name,
                            "the fence tokens have gone back, as after a restore of the store"
                        );
                        return route;
                    }
                }
                // Report a refusal once, and not on each retry.
                Err(reason) => {
                    let previous = last_refusal.replace(reason.clone());
                    if previous.as_ref() != Some(&reason) {
                        self.report_refusal(&reason);
                    }
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns whether the store names the term of `route` as the current one. Returns `false` if the store
    /// cannot be read.
    async fn is_confirmed_by_store(&self, route: &Route) -> bool {
        let record = self.target.leases.client.store.inspect(&self.target.name).await;
        let matches_route = |claim: &Claim| claim.fence == route.fence() && claim.replica == route.replica;
        record.is_ok_and(|record| record.claim().is_some_and(matches_route))
    }

    /// Reports a refused subscription as a gap. A redirect to another group is expected, so it is not logged.
    fn report_refusal(&self, reason: &Reason) {
        if successor::named_by(reason).is_some() {
            self.push_gap(Gap::LeaderLost);
        } else {
            tracing::warn!(
                target: TARGET, lease = %self.target.name, %reason,
                "the leader refuses a subscription"
            );
            self.push_gap(Gap::Unreadable);
        }
    }

    /// Waits for a route to a term that was released before the relay connected to it. Such a term is read
    /// right away, because its process may exit before the next term opens.
    async fn route_to_skipped(&self) -> Arc<Route> {
        let mut view = self.target.view.clone();
        loop {
            let released = view.borrow_and_update().released.clone();
            if let Some(term) = released
                && term.fence > self.progress.fence
                && let Ok(route) = Box::pin(self.target.route_to_ended(&term)).await
            {
                return route;
            }
            // This cannot fail, because the target keeps the sender alive.
            let _ = view.changed().await;
        }
    }

    /// Returns `route`, and the unread terms before it that can still be reached, the newest first. The watch
    /// of the store may skip short terms, so this follows the predecessor that each term names.
    async fn unread_terms(&self, mut route: Arc<Route>) -> Vec<Arc<Route>> {
        let lost_fence = self.target.view.borrow().lost;
        let mut terms = vec![route.clone()];
        while let Some((replica, fence)) = route.info.predecessor.clone() {
            let unread_fences = self.progress.lowest_unread_fence()..route.fence().get();
            // The process of a lost term may never answer, so it is not asked.
            if !unread_fences.contains(&fence.get()) || Some(fence) == lost_fence {
                break;
            }
            let Ok(earlier) = self.target.route_to_ended(&Leader { replica, fence }).await else { break };
            terms.push(earlier.clone());
            route = earlier;
        }
        terms
    }

    /// Buffers a term's events until its stream ends or fails. Returns the reason for discarding the route,
    /// which is `NotReady` after a complete term, because the next term has yet to be found.
    ///
    /// Also reports a gap wherever events may be missing, and sets `connected`.
    async fn read(&mut self, route: &Route) -> Reason {
        if !self.progress.is_same_term(route) {
            let is_direct_successor =
                route.info.predecessor == Some((self.progress.replica.clone(), self.progress.fence));
            if !(is_direct_successor && self.progress.is_complete) || route.info.follows_failure {
                self.push_gap(Gap::LeaderLost);
            }
            self.progress = TermProgress::of(route, 0);
        }

        let subscribe = Box::pin(route.link.subscribe(self.progress.next, self.keys.as_deref()));
        let subscribe_result = route.link.unless_replaced(subscribe).await;
        let mut max_wait = Duration::ZERO;
        let _ = self.connected.set(());
        let mut batches = match subscribe_result {
            Ok(Ok(batches)) => batches,
            Ok(Err(reason)) | Err(reason) => return reason,
        };

        // The leader keeps its events, so they can be read on from another connection.
        while let Ok(Some(mut batch)) = route.link.unless_replaced(batches.next()).await {
            if batch.first != self.progress.next {
                self.push_gap(Gap::Lagged);
            }
            // The leader ends its term's events with an empty batch.
            self.progress.is_complete = batch.events.is_empty();
            self.progress.next = batch.first;

            self.buffer_batch(route, &mut batch, &mut max_wait).await;
            // Yield, so that subscribers on this thread can read before the buffer is overwritten.
            tokio::task::yield_now().await;
        }

        if self.progress.is_complete {
            Reason::NotReady
        } else {
            Reason::Unreachable("its events broke off".into())
        }
    }

    /// Moves the events of `batch` into the subscribers' buffer, and advances `self.progress` past them.
    ///
    /// If that would evict unread events, this waits for up to `max_wait` for each event. While `max_wait` is
    /// zero, it first asks the leader how long its publisher waits, and updates `max_wait` for later batches.
    async fn buffer_batch(&mut self, route: &Route, batch: &mut Batch, max_wait: &mut Duration) {
        let fence = route.fence();
        let ring = &self.items;
        let mut parts: Vec<BatchPart> = from_fn(|| batch.split(ITEM_BYTES)).collect();
        let mut total = Amount::default();
        for part in &parts {
            total.count += part.count;
            total.bytes += part.json_bytes();
        }

        // The ring does not see sleepers, who would lose the first events of a batch that exceeds it.
        let may_evict_itself =
            self.keys.is_some() && total.count > 1 && total.bytes + total.count * OVERHEAD > ring.max_bytes();
        let has_room = !may_evict_itself && ring.has_room(total);
        if !has_room
            && max_wait.is_zero()
            && let Ok(info) = route.link.probe(ProbeMode::Immediate).await
        {
            // The relay waits only half as long as the leader, so that a stuck subscriber does not make
            // the leader give up on the others in this process.
            *max_wait = Duration::from_millis(info.event_wait_ms.unwrap_or(0)) / 2;
        }
        if !has_room {
            // Make each event an item of its own, so that it can be added as soon as it fits.
            parts = parts.into_iter().flat_map(|mut part| from_fn(move || part.batch.split(1))).collect();
        }

        let to_item = |part: BatchPart| {
            // Each event is charged `OVERHEAD`. The ring adds it once for each item, so add the rest here.
            let size = part.json_bytes() + (part.count - 1) * OVERHEAD;
            (Ok((fence, part.batch)), size)
        };
        if has_room || max_wait.is_zero() {
            // A batch of skips has no events, and must not wake the subscribers.
            if !parts.is_empty() {
                ring.with_room(total, Duration::ZERO, || self.push(parts.into_iter().map(to_item))).await;
            }
        } else {
            for part in parts {
                let next = part.batch.first + 1;
                let (item, size) = to_item(part);
                ring.with_room(Amount::one(size), *max_wait, || self.push([(item, size)])).await;
                self.progress.next = next;
            }
        }
        self.progress.next = batch.first;
    }

    fn push_gap(&self, cause: Gap) {
        self.push([(Err(cause), 0)]);
    }

    fn push(&self, items: impl IntoIterator<Item = (Item, usize)>) {
        if let Some(keys) = &self.keys {
            keys.sleepers.push(&self.items, items);
        } else {
            self.items.push(items);
        }
    }
}
