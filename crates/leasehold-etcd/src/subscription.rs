//! Receives the changes of entries (stored values with a ttl) through etcd watches.
//!
//! Each subscribed [`Topic`] has a watch, and all watches share one stream. A lost stream is opened again,
//! possibly at another member. Changes in between are not replayed: the subscriber gets [`Event::Missed`].

use crate::{
    entry,
    error::Failure,
    keys::{Keys, Part},
    link::{Connection, Link},
    rpc::{Watch, WatchCancel, WatchEvent, WatchResponse},
};
use leasehold_core::{
    StoreErrorKind,
    driver::{Collection, DriverError, Event, Subscription, Topic},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::Arc,
};
use tokio::{sync::mpsc, time::timeout};
use tonic::Streaming;

/// A subscription to the changes of entries in etcd.
pub struct EtcdSubscription {
    link: Arc<Link>,
    keys: Keys,
    /// The subscribed topics, each with the id of its watch.
    topics: BTreeMap<Topic, i64>,
    last_watch_id: i64,
    stream: Option<Stream>,
    /// Whether a stream has ended, and [`Event::Missed`] has not been queued for it yet.
    has_unreported_gap: bool,
    /// The events that `next` has not returned yet.
    events: VecDeque<Event>,
}

/// An open watch stream to one member.
struct Stream {
    connection: Connection,
    requests_tx: mpsc::UnboundedSender<Watch>,
    responses: Streaming<WatchResponse>,
    /// Watches that have not started yet.
    pending: BTreeSet<i64>,
}

impl EtcdSubscription {
    pub(crate) fn new(link: Arc<Link>, keys: Keys) -> Self {
        let topics = BTreeMap::new();
        let events = VecDeque::new();
        Self { link, keys, topics, last_watch_id: 0, stream: None, has_unreported_gap: false, events }
    }

    /// Starts the watches that are not running, and queues [`Event::Missed`] once a lost stream is replaced.
    /// If the future is dropped, the next call continues its work.
    async fn start(&mut self) -> Result<(), DriverError> {
        if self.stream.is_none() && !self.topics.is_empty() {
            self.open().await?;
        }
        self.wait_until_started().await?;
        if self.stream.is_some() && self.has_unreported_gap {
            self.has_unreported_gap = false;
            self.events.push_back(Event::Missed);
        }
        Ok(())
    }

    /// Requests the watches of all topics on a new stream. Earlier changes are not replayed.
    async fn open(&mut self) -> Result<(), DriverError> {
        let connection = self.link.connect().await?;
        let (requests_tx, requests_rx) = mpsc::unbounded_channel();
        for (topic, id) in &self.topics {
            requests_tx.send(self.keys.watch(topic, *id)).ok();
        }
        let pending = self.topics.values().copied().collect();
        let responses = self.link.watch(&connection, requests_rx).await?;
        self.stream = Some(Stream { connection, requests_tx, responses, pending });
        Ok(())
    }

    /// Waits until etcd has confirmed all watches. If the stream ends or times out first, drops it, marks the
    /// connection unhealthy, and in both cases returns a timeout.
    async fn wait_until_started(&mut self) -> Result<(), DriverError> {
        let limit = self.link.limits().request();
        while let Some(stream) = self.stream.as_ref().filter(|stream| !stream.pending.is_empty()) {
            let connection = stream.connection.clone();
            let has_response = timeout(limit, self.receive()).await.unwrap_or(Ok(false))?;
            if has_response {
                continue;
            }
            self.link.mark_unhealthy(&connection);
            self.drop_stream();
            return Err(Failure::timeout(limit).into());
        }
        Ok(())
    }

    /// Drops the stream. The next [`Self::start`] opens a new one, and reports that events were missed.
    fn drop_stream(&mut self) {
        self.stream = None;
        self.has_unreported_gap = true;
    }

    /// Reads the next response, queues its events, and returns whether there was one. This is cancel safe.
    ///
    /// Drops the stream if it has ended, or if etcd has aborted a watch. An ended stream also marks the
    /// connection unhealthy. A refused watch discards the auth token, and is an error.
    async fn receive(&mut self) -> Result<bool, DriverError> {
        let Some(stream) = &mut self.stream else { return Ok(false) };
        let Ok(Some(response)) = stream.responses.message().await else {
            let connection = stream.connection.clone();
            self.drop_stream();
            self.link.mark_unhealthy(&connection);
            return Ok(false);
        };

        stream.pending.remove(&response.watch_id);
        if response.compact_revision > 0 {
            // The watch has fallen behind a compaction, and has ended.
            self.drop_stream();
        } else if response.canceled && !response.cancel_reason.is_empty() {
            // The token of the stream has expired, or the user may not read there.
            self.drop_stream();
            self.link.log_out();
            return Err(Failure::refusal(response.cancel_reason).into());
        }
        self.queue_events(response.events);
        Ok(true)
    }

    /// Converts and queues the events of one response. The events of a transaction always arrive together.
    ///
    /// A written value becomes [`Event::Changed`]. An expiry, a removal or an unparsable value becomes
    /// [`Event::Touched`], after which the subscriber must read the entry itself. The removal or expiry of a
    /// message is not reported.
    fn queue_events(&mut self, events: Vec<WatchEvent>) {
        let mut removed_keys = Vec::new();
        let mut last_write = None;
        for WatchEvent { kind, kv } in events {
            let Some(kv) = kv else { continue };
            let Some((key, part)) = self.keys.read(&kv.key) else { continue };

            let is_removed = kind == WatchEvent::DELETE;
            match part {
                Part::Value if !is_removed => {
                    removed_keys.retain(|other| *other != key);
                    last_write = Some((key.clone(), kv.mod_revision));
                    self.events.push_back(match entry::read(&kv.key, &kv.value) {
                        Ok(entry) => Event::Changed(key, entry),
                        Err(_) => Event::Touched(key),
                    });
                }
                // A message was read, or has expired.
                Part::Value if key.collection == Collection::Message => {}
                // A release writes the value and then removes this key, so it is reported already.
                Part::Time if last_write == Some((key.clone(), kv.mod_revision)) => {}
                // The entry has expired, unless it was written again; or someone removed it by hand.
                _ if is_removed => removed_keys.push(key),
                // The entry was only attached to an etcd lease.
                _ => {}
            }
        }

        self.events.extend(removed_keys.into_iter().map(Event::Touched));
    }
}

impl Subscription for EtcdSubscription {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        for topic in add {
            if self.topics.contains_key(topic) || self.keys.range_of_topic(topic).is_none() {
                continue;
            }
            self.last_watch_id += 1;
            self.topics.insert(topic.clone(), self.last_watch_id);
            if let Some(stream) = &mut self.stream {
                stream.pending.insert(self.last_watch_id);
                stream.requests_tx.send(self.keys.watch(topic, self.last_watch_id)).ok();
            }
        }

        let had_stream = self.stream.is_some();
        let mut result = self.start().await;
        // The member may have restarted, or may no longer accept the token. A new stream solves both.
        let should_retry = |error: &DriverError| had_stream || *error.kind() == StoreErrorKind::Denied;
        if self.stream.is_none() && result.as_ref().is_err_and(should_retry) {
            result = self.start().await;
        }
        if let Err(error) = result {
            self.topics.retain(|topic, _| !add.contains(topic));
            return Err(error);
        }

        for topic in remove {
            if let (Some(watch_id), Some(stream)) = (self.topics.remove(topic), &self.stream) {
                let cancel = Some(WatchCancel { watch_id });
                stream.requests_tx.send(Watch { cancel, ..Watch::default() }).ok();
            }
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            match &self.stream {
                None if self.topics.is_empty() => std::future::pending().await,
                Some(_) if !self.has_unreported_gap => {
                    // If the stream is lost here, the next iteration opens a new one.
                    self.receive().await?;
                }
                _ => self.start().await?,
            }
        }
    }

    async fn check(&mut self) -> Result<(), DriverError> {
        // Use the same member as requests do: a request may have found out that this one is silent.
        if self.stream.as_ref().is_some_and(|stream| !self.link.is_healthy(&stream.connection)) {
            self.drop_stream();
        }
        // Open the stream here, and do not leave that to `next`. Each check cancels `next`, so with a slow
        // server it would never finish opening one.
        self.start().await
    }
}

impl fmt::Debug for EtcdSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdSubscription").field("topics", &self.topics).finish_non_exhaustive()
    }
}
