//! The watcher, an actor that shares the store's watches within a node. It keeps one watch for each lease
//! that has subscribers, and one for all leases that the node holds.

mod holdings;

use crate::{
    client::handle::StoreHandle,
    observe::telemetry,
    support::{
        reply::{Callback, Reply},
        seed,
    },
};
use holdings::Holdings;
use leasehold_core::{
    AttemptId, Claim, LeaseName, LeaseRecord, LeaseState, Scope, WatchEvent,
    internal::sync::{AbortOnDrop, spawn},
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;

/// Requests to the [`Watcher`], and records from its watches.
#[derive(Debug)]
pub(crate) enum WatcherMsg {
    /// Report the states of this lease to this subscriber, beginning with the present one.
    Subscribe { id: u64, name: LeaseName, subscriber: Callback<LeaseRecord> },
    /// Remove the subscriber that `Subscribe` has added under this id.
    Unsubscribe { id: u64, name: LeaseName },
    /// The watch of a subscribed lease has reported a record.
    Observed { name: LeaseName, record: LeaseRecord },
    /// A lease was read by another actor.
    Inspected(LeaseRecord),
    /// Notify the holder when a record contradicts its claim, and so suggests that it has lost the lease. The
    /// callback gets `None` if the lease was granted to this node again.
    WatchClaim { claim: Claim, holder: Callback<Option<LeaseRecord>> },
    /// Cancel the notifications that `WatchClaim` has asked for.
    UnwatchClaim { name: LeaseName, attempt: AttemptId },
    /// The watch of the held leases has reported a record.
    ObservedHeld(LeaseRecord),
    /// Close all watches.
    Close { done: Reply<()> },
}

#[cfg(feature = "cluster")]
impl ractor::Message for WatcherMsg {}

/// A guard for one subscriber of a lease. Dropping the guard unsubscribes.
#[derive(Debug)]
pub(crate) struct LeaseWatch {
    watcher: ActorRef<WatcherMsg>,
    name: LeaseName,
    id: u64,
}

impl LeaseWatch {
    /// Subscribes to the records of a lease. `subscriber` runs in the watcher, so it must not block.
    pub(crate) fn begin(
        watcher: &ActorRef<WatcherMsg>,
        name: &LeaseName,
        subscriber: impl Fn(LeaseRecord) + Send + Sync + 'static,
    ) -> Self {
        let id = seed::fresh();
        let subscriber = Callback::new(subscriber);
        let _ = watcher.cast(WatcherMsg::Subscribe { id, name: name.clone(), subscriber });
        Self { watcher: watcher.clone(), name: name.clone(), id }
    }
}

impl Drop for LeaseWatch {
    fn drop(&mut self) {
        let _ = self.watcher.cast(WatcherMsg::Unsubscribe { id: self.id, name: self.name.clone() });
    }
}

/// The actor that owns a node's watches, and passes their records to subscribers and holders.
pub(crate) struct Watcher;

/// The state of the [`Watcher`].
pub(crate) struct Subscriptions {
    store: StoreHandle,
    by_lease: HashMap<LeaseName, Subscription>,
    holdings: Holdings,
}

/// The watch of one lease, with its subscribers.
struct Subscription {
    subscribers: HashMap<u64, Callback<LeaseRecord>>,
    /// The last record and when it was seen. It is replayed to new subscribers, which would otherwise miss
    /// earlier changes. Watches do not report renewals, so the remaining time may be outdated.
    last: Option<(LeaseRecord, Instant)>,
    _listener: AbortOnDrop,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Watcher {
    type Msg = WatcherMsg;
    type State = Subscriptions;
    type Arguments = StoreHandle;

    async fn pre_start(
        &self,
        _: ActorRef<WatcherMsg>,
        store: StoreHandle,
    ) -> Result<Subscriptions, ActorProcessingErr> {
        Ok(Subscriptions { store, by_lease: HashMap::new(), holdings: Holdings::default() })
    }

    async fn handle(
        &self,
        me: ActorRef<WatcherMsg>,
        msg: WatcherMsg,
        state: &mut Subscriptions,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            WatcherMsg::Subscribe { id, name, subscriber } => state.subscribe(id, name, subscriber, me),
            WatcherMsg::Unsubscribe { id, name } => state.unsubscribe(id, &name),
            WatcherMsg::Observed { name, record } => {
                if let Some(subscription) = state.by_lease.get_mut(&name) {
                    subscription.publish(record);
                }
            }
            WatcherMsg::Inspected(record) => state.on_inspected(record),
            WatcherMsg::WatchClaim { claim, holder } => state.holdings.add(claim, holder, &state.store, &me),
            WatcherMsg::UnwatchClaim { name, attempt } => state.holdings.remove(&name, attempt),
            WatcherMsg::ObservedHeld(record) => state.holdings.on_record(&record),
            WatcherMsg::Close { done } => {
                state.clear();
                done.send(());
            }
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<WatcherMsg>,
        state: &mut Subscriptions,
    ) -> Result<(), ActorProcessingErr> {
        state.clear();
        Ok(())
    }
}

impl Subscription {
    /// Sends the record to all subscribers, and keeps it for later ones.
    fn publish(&mut self, record: LeaseRecord) {
        for subscriber in self.subscribers.values() {
            subscriber.call(record.clone());
        }
        self.last = Some((record, Instant::now()));
    }
}

impl Subscriptions {
    /// Adds a subscriber, and replays the last record to it. The first subscriber of a lease opens the watch.
    fn subscribe(
        &mut self,
        id: u64,
        name: LeaseName,
        subscriber: Callback<LeaseRecord>,
        me: ActorRef<WatcherMsg>,
    ) {
        let Self { store, by_lease, .. } = self;
        let subscription = by_lease.entry(name.clone()).or_insert_with(|| Subscription {
            subscribers: HashMap::new(),
            last: None,
            _listener: listen(store, Scope::Names(vec![name.clone()]), me, move |record| {
                WatcherMsg::Observed { name: name.clone(), record }
            }),
        });
        if let Some((record, seen_at)) = &subscription.last {
            subscriber.call(with_age(record, seen_at.elapsed()));
        }
        subscription.subscribers.insert(id, subscriber);
    }

    /// Removes a subscriber, and closes the watch if it was the last.
    fn unsubscribe(&mut self, id: u64, name: &LeaseName) {
        let Some(subscription) = self.by_lease.get_mut(name) else { return };
        subscription.subscribers.remove(&id);
        if subscription.subscribers.is_empty() {
            self.by_lease.remove(name);
        }
    }

    /// Publishes a record that another actor has read, so that subscribers learn of renewals, which the watch
    /// does not report. A record with any other change is ignored, because only the watch delivers changes in
    /// order.
    fn on_inspected(&mut self, record: LeaseRecord) {
        if let Some(subscription) = self.by_lease.get_mut(&record.name)
            && subscription.last.as_ref().is_some_and(|(last, _)| last.same_standing(&record))
        {
            subscription.publish(record);
        }
    }

    /// Closes all watches.
    fn clear(&mut self) {
        self.by_lease.clear();
        self.holdings.close();
    }
}

/// Spawns a task that forwards the records of `scope` to the watcher, until the returned handle is dropped.
fn listen(
    store: &StoreHandle,
    scope: Scope,
    me: ActorRef<WatcherMsg>,
    to_message: impl Fn(LeaseRecord) -> WatcherMsg + Send + 'static,
) -> AbortOnDrop {
    let mut events = store.subscribe(scope.clone());
    let incidents = store.incidents().clone();
    let task = spawn(async move {
        loop {
            match events.next().await {
                WatchEvent::State(record) => drop(me.cast(to_message(record))),
                WatchEvent::Trouble(error) => telemetry::watch_failed(&incidents, &scope, &error),
            }
        }
    });
    task.into()
}

/// Returns the record, with its remaining time reduced by its age.
fn with_age(record: &LeaseRecord, age: Duration) -> LeaseRecord {
    let mut record = record.clone();
    if let LeaseState::Held { remaining, .. } | LeaseState::Reserved { remaining, .. } = &mut record.state {
        *remaining = remaining.saturating_sub(age);
    }
    record
}
