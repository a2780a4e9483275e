//! The task that delivers the store's changes to all watches and inboxes of a process. It uses one
//! subscription, which is reopened after each failure.
//!
//! ```text
//! watch, inbox ── requests ──► Subscriber   one task
//!                              ├─ subscription   the driver's stream of events
//!                              ├─ topics         what it is subscribed to, and what the store refuses
//!                              ├─ watches        the watched leases, and the last reported state of each
//!                              ├─ expiries       when each of them must be read, unless an event comes first
//!                              └─ inboxes        the replicas that receive messages
//! ```
//!
//! Subscribing and reading fail independently, and a retry repeats only what is outstanding. A lease that is
//! unreadable or refused does not affect the watches of other leases. A refused topic is polled.
//!
//! A lease or an inbox is *unread* if it may have changed, and must be read from the store. A *session* shows
//! the store that a holder's process is alive.

mod expiries;
mod inboxes;
mod refusals;
mod requests;
mod topics;
mod watches;

pub(super) use requests::Subscribers;

use super::{Shared, cache::Snapshot, dyn_driver::DynSubscription, messages};
use crate::{
    LeaseName, LeaseState, ReplicaId, Scope, Verb,
    backoff::{Retry, now, until},
    driver::{Collection, DriverError, Entry, Event, Key, Liveness, SessionId, Topic},
    roster::WakeUp,
};
use expiries::Expiries;
use inboxes::Inboxes;
use requests::{Request, Requests};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::interval;
use topics::Topics;
use watches::Watches;

/// How often the subscription is checked, and changes that produce no event are polled.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How many requests are served together: they share one update of the topics and one read.
const MAX_BATCH: usize = 1_024;
/// The shortest delay before an expiring lease is read. Leases that expire within it share one read.
const MIN_EXPIRY_INTERVAL: Duration = Duration::from_millis(5);

/// The state of the task.
struct Subscriber {
    shared: Arc<Shared>,
    subscription: Option<Box<dyn DynSubscription>>,
    topics: Topics,
    watches: Watches,
    inboxes: Inboxes,
    /// The replicas whose messages could not be read at the last attempt, and why.
    inbox_errors: BTreeMap<ReplicaId, DriverError>,
    /// The leases whose holder had no visible session at the last read. The store sends no event when a
    /// session reappears, so these leases are read at each check.
    orphaned: BTreeSet<LeaseName>,
    expiries: Expiries,
    /// When to call `sync` again after a failure.
    retry: Retry,
    /// Whether a queue has fallen asleep, and the topic of its watch is still subscribed.
    has_new_sleeper: bool,
}

/// The results of subscribing, of reading the watched leases, and of fetching messages.
struct SyncResult {
    subscribe_result: Result<(), DriverError>,
    leases_result: Result<(), DriverError>,
    messages_result: Result<(), DriverError>,
}

impl Subscriber {
    fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            subscription: None,
            topics: Topics::default(),
            watches: Watches::default(),
            inboxes: Inboxes::default(),
            inbox_errors: BTreeMap::new(),
            orphaned: BTreeSet::new(),
            expiries: Expiries::default(),
            retry: Retry::new(),
            has_new_sleeper: false,
        }
    }

    /// Runs until there are no more watches and inboxes.
    async fn run(mut self, mut requests: Requests) {
        let watch_dropped = self.watches.drop_signal();
        let inbox_dropped = self.inboxes.drop_signal();
        let mut checks = interval(CHECK_EVERY);
        let mut batch = Vec::new();
        let shared = self.shared.clone();

        loop {
            // The topic of a dropped watch usually stays until the next check, because a caller in a loop
            // would subscribe again. A sleeper's watch may be dropped before or after its signal.
            if self.has_new_sleeper && self.topics.is_outdated() {
                self.has_new_sleeper = false;
                self.sync().await;
            }
            let retry = self.retry.due();
            let expiry = self.expiries.earliest();
            let is_subscribed = self.subscription.is_some();
            tokio::select! {
                () = requests.receive(&mut batch, MAX_BATCH) => self.serve(batch.drain(..)).await,
                () = watch_dropped.notified() => if self.sweep_and_close_if_idle(&mut requests) { return },
                () = inbox_dropped.notified() => if self.sweep_and_close_if_idle(&mut requests) { return },
                () = shared.sleepers.fallen_asleep.notified() => self.has_new_sleeper = true,
                event = next_event(&mut self.subscription) => self.on_events(event).await,
                () = until(retry) => drop(self.sync().await),
                () = until(expiry) => self.on_expiry().await,
                _ = checks.tick(), if is_subscribed => {
                    self.check().await;
                    // On a slow server the next check would be due at once, and keep events waiting.
                    checks.reset();
                }
            }
        }
    }

    /// Removes dropped watches and inboxes. If none are left and no request is waiting, closes `requests`,
    /// and returns `true`.
    fn sweep_and_close_if_idle(&mut self, requests: &mut Requests) -> bool {
        self.sweep();
        self.watches.is_empty() && self.inboxes.is_empty() && requests.close_if_idle()
    }

    /// Removes dropped watches and inboxes.
    fn sweep(&mut self) {
        let removed_watches = self.watches.sweep();
        let removed_inboxes = self.inboxes.sweep();
        if removed_watches || removed_inboxes {
            self.topics.invalidate();
        }
    }

    /// Opens the requested watches and inboxes, and answers each request.
    async fn serve(&mut self, requests: impl Iterator<Item = Request>) {
        self.sweep();
        let mut new_watches = Vec::new();
        let mut new_inboxes = Vec::new();
        let mut topics_to_retry = Vec::new();
        for request in requests {
            match request {
                Request::Watch(scope, reply_tx) => {
                    topics_to_retry.extend(self.refusals_of(&scope).map(|(topic, _)| topic));
                    new_watches.push((reply_tx, scope.clone(), self.watches.add(scope)));
                }
                Request::Inbox(replica, leases, reply_tx) => {
                    let topic = Topic::Messages(replica.clone());
                    if self.topics.refusals.get(&topic).is_some() {
                        topics_to_retry.push(topic);
                    }
                    new_inboxes.push((reply_tx, replica.clone(), self.inboxes.open(replica, leases)));
                }
            }
        }

        if let Some(subscription) = self.subscription.as_deref_mut() {
            // The permissions may have changed since these topics were refused. An error can be ignored: the
            // topics then remain marked as refused, and are retried later.
            self.topics.refusals.update(subscription, &topics_to_retry, &[]).await.ok();
        }
        self.topics.invalidate();
        let sync_result = self.sync().await;

        // If a caller has stopped waiting, its watch or inbox is dropped here, and swept later.
        for (reply_tx, scope, watch) in new_watches {
            reply_tx.send(self.check_new_watch(&scope, &sync_result).map(|()| watch)).ok();
        }
        for (reply_tx, replica, inbox) in new_inboxes {
            reply_tx.send(self.check_new_inbox(&replica, &sync_result).map(|()| inbox)).ok();
        }
    }

    /// Checks that the leases of a new watch are subscribed to, and have been read.
    fn check_new_watch(&self, scope: &Scope, sync_result: &SyncResult) -> Result<(), DriverError> {
        sync_result.subscribe_result.clone()?;
        if let Some((_, error)) = self.refusals_of(scope).next() {
            return Err(error.clone());
        }
        if self.watches.is_unread(scope) { sync_result.leases_result.clone() } else { Ok(()) }
    }

    /// Checks that the messages of a new inbox are subscribed to, and have been read.
    fn check_new_inbox(&self, replica: &ReplicaId, sync_result: &SyncResult) -> Result<(), DriverError> {
        sync_result.subscribe_result.clone()?;
        if let Some(error) = self.topics.refusals.get(&Topic::Messages(replica.clone())) {
            return Err(error.clone());
        }
        match self.inbox_errors.get(replica) {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Returns the refusals that keep a watch from opening. A [`Scope::Live`], whose names can change, has
    /// none: one refused name must not prevent it from watching the others.
    fn refusals_of(&self, scope: &Scope) -> impl Iterator<Item = (Topic, &DriverError)> {
        let topics = match scope {
            Scope::All => vec![Topic::Leases],
            Scope::Names(names) => names.iter().cloned().map(Topic::Lease).collect(),
            Scope::Live(_) => Vec::new(),
        };
        topics.into_iter().filter_map(|topic| self.topics.refusals.get(&topic).map(|error| (topic, error)))
    }

    /// Brings the subscription up to date, and reads what may have changed. Failures are retried later.
    async fn sync(&mut self) -> SyncResult {
        let subscribe_result = self.subscribe().await;
        for (topic, error) in self.topics.refusals.take_unreported() {
            self.watches.report_refusal(&topic, &self.shared.error(error, Verb::Watch, None));
        }

        let result = match subscribe_result {
            Ok(()) => self.read().await,
            Err(error) => {
                self.report_failure(error.clone());
                SyncResult {
                    subscribe_result: Err(error.clone()),
                    leases_result: Err(error.clone()),
                    messages_result: Err(error),
                }
            }
        };
        if result.is_ok() {
            self.retry.done();
        } else {
            self.retry.failed();
        }
        result
    }

    /// Opens the subscription, or closes it if there are no watches and inboxes, and updates its topics.
    /// Marks everything as unread if changes may have been missed.
    async fn subscribe(&mut self) -> Result<(), DriverError> {
        if self.watches.sync_live_scopes() {
            self.topics.invalidate();
        }
        if self.watches.is_empty() && self.inboxes.is_empty() {
            self.subscription = None;
            return Ok(());
        }

        if self.subscription.is_none() {
            self.subscription = Some(self.shared.driver.subscribe().await?);
            self.topics = Topics::default();
            self.mark_all_unread();
        }

        let Some(subscription) = self.subscription.as_deref_mut() else { return Ok(()) };
        let may_have_missed_changes =
            self.topics.update(subscription, &mut self.watches, &self.inboxes).await?;
        if may_have_missed_changes {
            self.mark_all_unread();
        }
        Ok(())
    }

    fn mark_all_unread(&mut self) {
        self.watches.reread_all();
        self.inboxes.reread_all();
    }

    /// Reads and delivers the unread leases and messages, and then subscribes to the holders' sessions. A
    /// failure of that last step is only logged, so the returned `subscribe_result` is always `Ok`.
    async fn read(&mut self) -> SyncResult {
        let leases_result = self.read_leases().await;
        let messages_result = self.read_messages().await;
        if let Err(error) = &leases_result {
            self.watches.report_unread(&self.shared.error(error.clone(), Verb::Watch, None));
        }

        // The leases may have new holders. Subscribe to their sessions, so that a crash is noticed at once.
        if let Some(subscription) = self.subscription.as_deref_mut()
            && let Err(error) = self.topics.update_sessions(subscription, self.watches.sessions()).await
        {
            tracing::debug!(
                store = %self.shared.driver.address(),
                error = %error.kind(),
                "the holders' sessions cannot be watched, so a crash of another holder is noticed late"
            );
        }
        SyncResult { subscribe_result: Ok(()), leases_result, messages_result }
    }

    /// Checks the connection, and polls the entries whose changes no event reports.
    async fn check(&mut self) {
        let mut was_connected = true;
        if let Some(subscription) = self.subscription.as_deref_mut()
            && let Err(error) = subscription.check().await
        {
            was_connected = false;
            self.on_disconnect(error);
        }

        self.poll_refused().await;
        self.watches.reread_damaged();
        for name in std::mem::take(&mut self.orphaned) {
            self.watches.reread(name);
        }
        if self.sync().await.is_ok() && was_connected {
            // The connection has proved stable, so reset the back-off.
            self.retry.lasted();
        }
    }

    /// Marks the entries of refused topics as unread, and retries the topics. The read also covers the time
    /// before a topic is accepted again.
    async fn poll_refused(&mut self) {
        let Some(subscription) = self.subscription.as_deref_mut() else { return };
        for topic in self.topics.refusals.topics() {
            match topic {
                Topic::Leases => self.watches.reread_all(),
                Topic::Lease(name) => self.watches.reread(name.clone()),
                Topic::Messages(replica) => self.inboxes.reread(replica.clone()),
                Topic::Session(session) => self.watches.reread_held_by(session),
            }
        }
        // Ignore an error: if the subscription has failed, the next check detects that.
        self.topics.refusals.retry(subscription).await.ok();
    }

    /// Drops the failed subscription, tells the watches, and schedules the next attempt to subscribe.
    fn on_disconnect(&mut self, error: DriverError) {
        self.subscription = None;
        self.report_failure(error);
        let is_urgent = false;
        self.retry.lost(is_urgent);
    }

    fn report_failure(&self, error: DriverError) {
        self.watches.report_failure(&self.shared.error(error, Verb::Watch, None));
    }

    /// Handles `event` and all further events that are ready, so that they share one read.
    async fn on_events(&mut self, event: Result<Event, DriverError>) {
        let mut pending_event = Some(event);
        let mut messages: BTreeMap<ReplicaId, Vec<(Key, Entry)>> = BTreeMap::new();
        while let Some(event) = pending_event {
            match event {
                Ok(event) => self.apply_event(event, &mut messages),
                Err(error) => return self.on_disconnect(error),
            }
            pending_event = try_next_event(&mut self.subscription).await;
        }

        for (replica, waiting) in messages {
            match messages::take(&self.shared, &replica, &self.inboxes.interest(&replica), waiting).await {
                Ok(taken) => self.inboxes.deliver(&replica, taken),
                Err(_) => self.inboxes.reread(replica),
            }
        }
        self.read_or_schedule_retry().await;
    }

    /// Handles one event without I/O. New messages are collected in `messages`, by recipient.
    fn apply_event(&mut self, event: Event, messages: &mut BTreeMap<ReplicaId, Vec<(Key, Entry)>>) {
        match event {
            Event::Changed(key, entry) if key.collection == Collection::Message => {
                if let Ok(replica) = ReplicaId::from_stored(key.group.clone()) {
                    messages.entry(replica).or_default().push((key, entry));
                }
            }
            Event::Changed(key, entry) => self.on_change(&key, entry),
            Event::Touched(key) if key.collection == Collection::Message => {
                if *key.group == *self.shared.sleepers.recipient.as_str() {
                    self.shared.sleepers.on_event(&key);
                } else if let Ok(replica) = ReplicaId::from_stored(key.group) {
                    self.inboxes.reread(replica);
                }
            }
            Event::Touched(key) => {
                if let Ok(name) = LeaseName::from_stored(key.group) {
                    self.watches.reread(name);
                }
            }
            Event::SessionEnded(session) => self.watches.reread_held_by(&session),
            Event::Missed => self.mark_all_unread(),
        }
    }

    /// Reports the state in an event, if it is current. If it may be outdated or cannot be parsed, marks the
    /// lease as unread instead.
    fn on_change(&mut self, key: &Key, entry: Entry) {
        let Ok(name) = LeaseName::from_stored(key.group.clone()) else { return };
        if !self.watches.is_watched(&name) {
            return;
        }
        match self.shared.parse_lease(key, Some(&entry)) {
            Ok(snapshot) if self.watches.is_current(&self.shared.to_record(&name, &snapshot)) => {
                self.publish(&name, snapshot, entry.session);
            }
            Ok(_) | Err(_) => self.watches.reread(name),
        }
    }

    /// Reads the watched leases that are due to expire.
    async fn on_expiry(&mut self) {
        // Leases that expire at nearly the same time are read together.
        let cutoff = now() + MIN_EXPIRY_INTERVAL;
        while let Some(name) = self.expiries.pop_before(cutoff) {
            self.watches.reread(name);
        }
        self.read_or_schedule_retry().await;
    }

    async fn read_or_schedule_retry(&mut self) {
        if !self.read().await.is_ok() {
            self.retry.failed();
        }
    }

    /// Reads and publishes the unread leases, after listing all leases if a watch needs that. Returns the
    /// last error that is worth a retry.
    async fn read_leases(&mut self) -> Result<(), DriverError> {
        let mut result = Ok(());
        let mut listed_names = BTreeSet::new();
        if self.watches.needs_listing() {
            match self.shared.list_all(Collection::Lease, "").await {
                Ok(entries) => {
                    self.watches.on_listed();
                    for (key, entry) in entries {
                        let Ok(name) = LeaseName::from_stored(key.group.clone()) else { continue };
                        if let Err(error) = self.on_read(&name, &key, entry.map(Some)) {
                            result = Err(error);
                        }
                        listed_names.insert(name);
                    }
                }
                // Leases that are watched by name are still read.
                Err(error) => result = Err(error),
            }
        }

        let unread_names: Vec<_> =
            self.watches.take_unread().into_iter().filter(|name| !listed_names.contains(name)).collect();
        if unread_names.is_empty() {
            return result;
        }
        let keys: Vec<Key> = unread_names.iter().map(Key::lease).collect();
        let entries = self.shared.driver.get(&keys).await;
        for ((name, key), entry) in unread_names.iter().zip(&keys).zip(entries) {
            if let Err(error) = self.on_read(name, key, entry) {
                result = Err(error);
            }
        }
        result
    }

    /// Handles the result of reading a lease. This state is newer than any that was reported before.
    ///
    /// Returns an error only if the read is worth a retry. The lease is then marked as unread again.
    fn on_read(
        &mut self,
        name: &LeaseName,
        key: &Key,
        lookup: Result<Option<Entry>, DriverError>,
    ) -> Result<(), DriverError> {
        match lookup.and_then(|entry| Ok((self.shared.parse_lease(key, entry.as_ref())?, entry))) {
            Ok((snapshot, entry)) => self.publish(name, snapshot, entry.and_then(|entry| entry.session)),
            Err(error) if error.is_unreadable() => {
                self.watches.report_damage(name, &self.shared.error(error, Verb::Watch, Some(name)));
            }
            Err(error) => {
                self.watches.reread(name.clone());
                return Err(error);
            }
        }
        Ok(())
    }

    /// Caches the state of a lease, reports it to its watches, and schedules its next read.
    fn publish(&mut self, name: &LeaseName, snapshot: Snapshot, session: Option<SessionId>) {
        let record = self.shared.to_record(name, &snapshot);
        let expiry = match snapshot.liveness {
            Liveness::Live(left) if self.watches.needs_expiry(name) => {
                Some(now() + left.max(MIN_EXPIRY_INTERVAL))
            }
            Liveness::Live(_) | Liveness::Orphaned | Liveness::Expired => None,
        };
        self.expiries.set(name, expiry);
        if snapshot.liveness == Liveness::Orphaned {
            self.orphaned.insert(name.clone());
        }

        let session = if matches!(record.state, LeaseState::Held { .. }) { session } else { None };
        self.shared.cache.remember(name, snapshot);
        self.watches.publish(record, session);
    }

    /// Fetches and delivers the unread messages. Returns the last error that is worth a retry.
    async fn read_messages(&mut self) -> Result<(), DriverError> {
        let mut result = Ok(());
        for replica in self.inboxes.take_unread() {
            if replica == self.shared.sleepers.recipient {
                // Wake-ups are not stored, so the sleepers must look for themselves.
                self.shared.sleepers.wake(WakeUp::Missed);
                continue;
            }
            self.inbox_errors.remove(&replica);
            match messages::fetch(&self.shared, &replica, &self.inboxes.interest(&replica)).await {
                Ok(messages) => self.inboxes.deliver(&replica, messages),
                Err(error) => {
                    if error.is_unreadable() {
                        // Reading them again would fail again, and messages only speed things up.
                        tracing::warn!(
                            %replica,
                            error = %error.kind(),
                            "the replica's messages cannot be read"
                        );
                    } else {
                        self.inboxes.reread(replica.clone());
                        result = Err(error.clone());
                    }
                    self.inbox_errors.insert(replica, error);
                }
            }
        }
        result
    }
}

impl SyncResult {
    const fn is_ok(&self) -> bool {
        self.subscribe_result.is_ok() && self.leases_result.is_ok() && self.messages_result.is_ok()
    }
}

/// Waits for the next event. Never returns if there is no subscription.
async fn next_event(subscription: &mut Option<Box<dyn DynSubscription>>) -> Result<Event, DriverError> {
    match subscription {
        Some(subscription) => subscription.next().await,
        None => std::future::pending().await,
    }
}

/// Returns the next event, if it is ready.
async fn try_next_event(
    subscription: &mut Option<Box<dyn DynSubscription>>,
) -> Option<Result<Event, DriverError>> {
    tokio::select! {
        biased;
        event = next_event(subscription) => Some(event),
        () = std::future::ready(()) => None,
    }
}
