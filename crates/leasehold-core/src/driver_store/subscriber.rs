//! The store's changes, for all watches and inboxes of a process, over one subscription that is reopened after each
//! failure.
//!
//! ```text
//! watch, inbox ── requests ──► Subscriber   one task
//!                              ├─ subscription   the driver's stream of events
//!                              ├─ watches        the watched leases, and the state that was last reported of each
//!                              ├─ inboxes        the replicas that receive messages
//!                              └─ reading        reads leases and messages that may have changed
//! ```
//!
//! Subscribing and reading fail independently, and each is retried by itself. An unreadable lease does not affect the
//! watches of other leases.

mod events;
mod inboxes;
mod reading;
mod requests;
mod topics;
mod watches;

pub(super) use requests::Subscribers;

use super::Shared;
use crate::{
    LeaseName, ReplicaId, Verb,
    backoff::{Retry, until},
    driver::{Driver, DriverError, Event, Subscription},
};
use inboxes::Inboxes;
use requests::{Request, Requests};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, interval};
use topics::Topics;
use watches::Watches;

/// How often the subscription is checked, and changes without events are looked for.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How many requests are served together: they share one update of the topics and one read.
const BATCH: usize = 1_024;
/// The shortest time between two reads of expired leases, however many there are.
const EXPIRIES_WITHIN: Duration = Duration::from_millis(5);

struct Subscriber<D: Driver> {
    shared: Arc<Shared<D>>,
    subscription: Option<D::Subscription>,
    topics: Topics,
    watches: Watches,
    inboxes: Inboxes,
    /// The replicas whose messages could not be read at the last attempt, and why.
    unreadable: BTreeMap<ReplicaId, DriverError>,
    /// Leases whose holder's session the store did not see. No event reports when it sees the session again.
    orphaned: BTreeSet<LeaseName>,
    /// When the reported leases expire unless they are renewed. No event reports that either.
    expiring: BTreeMap<Instant, BTreeSet<LeaseName>>,
    retry: Retry,
}

struct Settled {
    subscribed: Result<(), DriverError>,
    watched: Result<(), DriverError>,
    fetched: Result<(), DriverError>,
}

impl<D: Driver> Subscriber<D> {
    fn new(shared: Arc<Shared<D>>) -> Self {
        Self {
            shared,
            subscription: None,
            topics: Topics::default(),
            watches: Watches::default(),
            inboxes: Inboxes::default(),
            unreadable: BTreeMap::new(),
            orphaned: BTreeSet::new(),
            expiring: BTreeMap::new(),
            retry: Retry::new(),
        }
    }

    /// Runs until there are no more watches and inboxes.
    async fn run(mut self, mut requests: Requests) {
        let (watcher_left, reader_left) = (self.watches.left(), self.inboxes.left());
        let mut checks = interval(CHECK_EVERY);
        let mut batch = Vec::new();
        loop {
            let (retry, expiry) = (self.retry.due(), self.expiring.keys().next().copied());
            let is_subscribed = self.subscription.is_some();
            tokio::select! {
                () = requests.receive(&mut batch, BATCH) => self.serve(batch.drain(..)).await,
                () = watcher_left.notified() => if self.is_left() && requests.end() { return },
                () = reader_left.notified() => if self.is_left() && requests.end() { return },
                event = next(&mut self.subscription) => self.notified(event).await,
                () = until(retry) => drop(self.settle().await),
                () = until(expiry) => self.expired().await,
                _ = checks.tick(), if is_subscribed => {
                    self.check().await;
                    // On a slow server the next check would be due at once, and keep events waiting.
                    checks.reset();
                }
            }
        }
    }

    /// Removes dropped watches and inboxes. Returns whether none are left.
    fn is_left(&mut self) -> bool {
        if self.watches.sweep() | self.inboxes.sweep() {
            self.topics.changed();
        }
        self.watches.is_empty() && self.inboxes.is_empty()
    }

    async fn serve(&mut self, requests: impl Iterator<Item = Request>) {
        let (mut watchers, mut readers) = (Vec::new(), Vec::new());
        for request in requests {
            match request {
                Request::Watch(scope, answer) => {
                    watchers.push((answer, scope.clone(), self.watches.add(scope)));
                }
                Request::Inbox(me, leases, answer) => {
                    readers.push((answer, me.clone(), self.inboxes.open(me, leases)));
                }
            }
        }
        self.topics.changed();
        let Settled { subscribed, watched, .. } = self.settle().await;
        // If a caller has stopped waiting, its watch or inbox is dropped here, and swept later.
        for (answer, scope, watch) in watchers {
            let read = if self.watches.is_unread(&scope) { watched.clone() } else { Ok(()) };
            answer.send(subscribed.clone().and(read).map(|()| watch)).ok();
        }
        for (answer, me, inbox) in readers {
            let fetched = self.unreadable.get(&me).map_or(Ok(()), |error| Err(error.clone()));
            answer.send(subscribed.clone().and(fetched).map(|()| inbox)).ok();
        }
    }

    /// Brings the subscription up to date, and reads what may have changed. Failures are retried later.
    async fn settle(&mut self) -> Settled {
        if self.watches.follow() {
            self.topics.changed();
        }
        let subscribed = self.subscribe().await;
        let (watched, fetched) = match &subscribed {
            Ok(()) => self.read().await,
            Err(error) => {
                self.tell(error.clone());
                (Err(error.clone()), Err(error.clone()))
            }
        };
        let settled = Settled { subscribed, watched, fetched };
        if settled.is_whole() {
            self.retry.done();
        } else {
            self.retry.failed();
        }
        settled
    }

    /// Opens the subscription if it is needed, and sets its topics to exactly what is watched.
    async fn subscribe(&mut self) -> Result<(), DriverError> {
        if self.watches.is_empty() && self.inboxes.is_empty() {
            self.subscription = None;
            return Ok(());
        }
        if self.subscription.is_none() {
            self.subscription = Some(self.shared.driver.subscribe().await?);
            self.topics = Topics::default();
            self.read_all();
        }
        let Some(subscription) = &mut self.subscription else { return Ok(()) };
        if self.topics.update(subscription, &mut self.watches, &self.inboxes).await? {
            // The last update was refused, so changes may have been missed.
            self.read_all();
        }
        Ok(())
    }

    fn read_all(&mut self) {
        self.watches.reread_all();
        self.inboxes.reread_all();
    }

    async fn read(&mut self) -> (Result<(), DriverError>, Result<(), DriverError>) {
        let watched = self.read_leases().await;
        let fetched = self.read_messages().await;
        if let Err(error) = &watched {
            self.tell(error.clone());
        }
        // The leases may end with sessions that were not known before.
        if let Some(subscription) = &mut self.subscription
            && let Err(error) = self.topics.update_sessions(subscription, self.watches.sessions()).await
        {
            tracing::debug!(store = %self.shared.driver.address(), error = %error.kind(), "a crash of another holder is noticed late");
        }
        (watched, fetched)
    }

    async fn check(&mut self) {
        let mut was_well = true;
        if let Some(subscription) = &mut self.subscription
            && let Err(error) = subscription.check().await
        {
            was_well = false;
            self.lost(error);
        }
        self.watches.reread_damaged();
        std::mem::take(&mut self.orphaned).into_iter().for_each(|name| self.watches.reread(name));
        if self.settle().await.is_whole() && was_well {
            self.retry.lasted();
        }
    }

    fn lost(&mut self, error: DriverError) {
        self.subscription = None;
        self.tell(error);
        self.retry.lost(false);
    }

    /// Reports the failure to all watches.
    fn tell(&self, error: DriverError) {
        self.watches.trouble(&self.shared.error(error, Verb::Watch, None));
    }
}

impl Settled {
    const fn is_whole(&self) -> bool {
        self.subscribed.is_ok() && self.watched.is_ok() && self.fetched.is_ok()
    }
}

async fn next<S: Subscription>(subscription: &mut Option<S>) -> Result<Event, DriverError> {
    match subscription {
        Some(subscription) => subscription.next().await,
        None => std::future::pending().await,
    }
}

#[allow(clippy::disallowed_methods, reason = "when to ask, not how long a lease lives")]
fn now() -> Instant {
    Instant::now()
}
