//! Reports changes of entries, by means of persistent ZooKeeper watches.
//!
//! Watches end with their connection. `zookeeper-client` 0.11.2 does not move persistent watches to the next
//! one, and changes in between would be lost. So the subscription restarts all watches itself, and then
//! reports [`Event::Missed`].

use crate::{error::driver_error, link::Link, nodes, session_tasks::WatchGuard};
use futures_util::{StreamExt, TryStreamExt, stream};
use leasehold_core::driver::{Collection, DriverError, Event, Key, Subscription, Topic};
use std::{collections::BTreeMap, fmt, sync::Arc};
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet},
};
use zookeeper_client::{AddWatchMode, EventType, PersistentWatcher, SessionId};

/// How many watches are started at once.
const MAX_CONCURRENT_REQUESTS: usize = 128;

/// A subscription to the changes of entries in ZooKeeper.
pub struct ZooKeeperSubscription {
    link: Arc<Link>,
    /// The subscribed topics, each with the task that listens to its watch.
    topics: BTreeMap<Topic, AbortHandle>,
    /// The listening tasks, and the probe requests that `check` sends.
    tasks: JoinSet<()>,
    events_tx: mpsc::UnboundedSender<WatchEvent>,
    events_rx: mpsc::UnboundedReceiver<WatchEvent>,
    /// Whether the connection of the watches is lost.
    is_lost: bool,
    /// Whether the watches were restarted, and the resulting gap has not been reported yet.
    has_unreported_gap: bool,
    /// The session in which the watches were started. They count as lost once the link has another.
    session: Option<SessionId>,
}

/// What the task of a watch reports to the subscription.
enum WatchEvent {
    Changed(Key),
    ConnectionLost,
}

impl ZooKeeperSubscription {
    pub(crate) fn new(link: Arc<Link>) -> Self {
        let (events_tx, events_rx) = mpsc::unbounded_channel();
        let topics = BTreeMap::new();
        let tasks = JoinSet::new();
        Self {
            link,
            topics,
            tasks,
            events_tx,
            events_rx,
            is_lost: false,
            has_unreported_gap: false,
            session: None,
        }
    }

    /// Starts a watch for each topic that has a node, and a task that forwards its events.
    async fn watch(&mut self, topics: Vec<Topic>) -> Result<(), DriverError> {
        let client = self.link.client().await?;
        self.session.get_or_insert_with(|| client.session_id());

        let link = &self.link;
        let guard = link.session_tasks().watch_guard();
        let client = &client;
        let mut requests = Vec::new();
        for topic in topics {
            let Some(path) = node_of_topic(&topic) else { continue };
            requests.push(async move {
                let watcher = link.send(|| client.watch(&path, AddWatchMode::PersistentRecursive)).await;
                watcher
                    .map(|watcher| (topic, watcher))
                    .map_err(|error| driver_error(&error).with_unknown(false))
            });
        }
        let watches: Vec<_> = stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS).try_collect().await?;

        for (topic, watcher) in watches {
            let task = self.tasks.spawn(listen(watcher, guard.clone(), self.events_tx.clone()));
            self.topics.insert(topic, task);
        }
        Ok(())
    }

    fn reap_finished_tasks(&mut self) {
        while self.tasks.try_join_next().is_some() {}
    }

    /// Restarts all watches if they were lost, and makes `next` report [`Event::Missed`]. If this fails or is
    /// cancelled, the next call tries again.
    async fn restart_if_lost(&mut self) -> Result<(), DriverError> {
        if self.is_lost {
            self.session = None;
            self.tasks.abort_all();
            // A new channel discards what the old watches have queued, including further reports of this
            // loss.
            (self.events_tx, self.events_rx) = mpsc::unbounded_channel();
            self.watch(self.topics.keys().cloned().collect()).await?;
            self.is_lost = false;
            self.has_unreported_gap = true;
        }
        Ok(())
    }
}

/// Returns the node to watch for a topic, with all nodes below it. Returns `None` for [`Topic::Session`],
/// because this store does not tie entries to sessions.
fn node_of_topic(topic: &Topic) -> Option<String> {
    Some(match topic {
        Topic::Leases => nodes::root(Collection::Lease),
        Topic::Lease(name) => nodes::value(&Key::lease(name)),
        Topic::Messages(replica) => nodes::group(Collection::Message, replica.as_str()),
        Topic::Session(_) => return None,
    })
}

/// Forwards the events of a watch until its connection is lost.
async fn listen(
    mut watcher: PersistentWatcher,
    guard: WatchGuard,
    events_tx: mpsc::UnboundedSender<WatchEvent>,
) {
    while let Some(event) = guard.next(&mut watcher).await
        && event.event_type != EventType::Session
    {
        let Some(key) = nodes::key_of(&event.path) else { continue };
        // A deleted message was read or has expired, so its recipient need not be woken.
        let is_deleted_message =
            key.collection == Collection::Message && event.event_type == EventType::NodeDeleted;
        if !is_deleted_message {
            events_tx.send(WatchEvent::Changed(key)).ok();
        }
    }
    events_tx.send(WatchEvent::ConnectionLost).ok();
}

impl Subscription for ZooKeeperSubscription {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        self.restart_if_lost().await?;
        let new_topics = add.iter().filter(|topic| !self.topics.contains_key(topic)).cloned();
        self.watch(new_topics.collect()).await?;

        for topic in remove {
            if let Some(task) = self.topics.remove(topic) {
                task.abort();
            }
        }
        self.reap_finished_tasks();
        Ok(())
    }

    /// Restarts lost watches, and sends a request if the link is idle. A request detects a silent member
    /// sooner than the client's pings do.
    async fn check(&mut self) -> Result<(), DriverError> {
        let client = self.link.client().await?;
        self.is_lost |= self.session.is_some_and(|session| session != client.session_id());
        self.restart_if_lost().await?;
        if self.link.take_idle() {
            let link = self.link.clone();
            // The result is not needed, because the link itself replaces a session that does not respond.
            self.tasks.spawn(async move { drop(link.send(|| client.check_stat("/")).await) });
            self.reap_finished_tasks();
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            self.restart_if_lost().await?;
            if std::mem::take(&mut self.has_unreported_gap) {
                return Ok(Event::Missed);
            }
            // This struct holds a sender, so the channel stays open.
            match self.events_rx.recv().await {
                Some(WatchEvent::Changed(key)) => return Ok(Event::Touched(key)),
                Some(WatchEvent::ConnectionLost) | None => self.is_lost = true,
            }
        }
    }
}

impl fmt::Debug for ZooKeeperSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ZooKeeperSubscription").field("topics", &self.topics.keys()).finish_non_exhaustive()
    }
}
