//! Receives changes of entries over a dedicated pub/sub connection.
//!
//! Each entry is published with its content, so listeners do not have to read it. A *session* is a
//! subscription that a process keeps for as long as it runs. Redis does not announce its end, so [`polls`]
//! checks for that.

mod polls;

use crate::{
    client::Client,
    entry::StoredEntry,
    error::{failure, response_timeout_error},
    names::ChannelSubject,
};
use futures_util::StreamExt;
use leasehold_core::{
    StoreErrorKind,
    driver::{Collection, DriverError, Event, Key, SessionId, Subscription, Topic, address::Host},
};
use polls::Polls;
use redis::{
    Msg, RedisError, Value,
    aio::{PubSubSink, PubSubStream},
};
use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::timeout;

/// The number of channels in one request. The server does nothing else while it handles it.
const MAX_CHANNELS_PER_REQUEST: usize = 1_000;

/// A subscription to the changes of a [`RedisDriver`](crate::RedisDriver).
pub struct RedisSubscription {
    client: Client,
    /// The server's address, if it came from the sentinels or the Cluster.
    server: Option<Host>,
    sink: PubSubSink,
    stream: PubSubStream,
    /// Changes that were received, but not returned yet.
    events: VecDeque<Event>,
    /// The channel on which `check` sends itself a test message. `None` if the server refused the
    /// subscription.
    echo_channel: Option<String>,
    session_polls: Polls,
    /// Whether all leases are watched on a server that refuses patterns. Each check then reports missed
    /// events, so that the leases are read again.
    polls_leases: bool,
    /// Tells the driver whether the server accepts the test message.
    may_publish: Arc<AtomicBool>,
}

impl RedisSubscription {
    /// Opens the subscription. `session` is this process's own session, which is never polled.
    pub(crate) async fn open(
        client: &Client,
        session: &SessionId,
        may_publish: Arc<AtomicBool>,
    ) -> Result<Self, DriverError> {
        let (connection, server) = client.listen().await?;
        let (sink, stream) = connection.split();
        let session_polls = Polls::new(client.clone(), session.clone());
        let mut subscription = Self {
            client: client.clone(),
            server: server.clone(),
            sink,
            stream,
            events: VecDeque::new(),
            echo_channel: None,
            session_polls,
            polls_leases: false,
            may_publish,
        };

        let echo = client.names().echo_channel(session);
        let result = client
            .unless_replaced(server.as_ref(), subscription.subscribe(std::slice::from_ref(&echo)))
            .await;
        match result {
            Ok(()) => subscription.echo_channel = Some(echo),
            Err(error) if error.is_unknown() => return Err(error),
            Err(error) => {
                tracing::debug!(
                    error = %error.kind(),
                    "cannot subscribe to the test message; if the server stops publishing, this process \
                     will not notice"
                );
            }
        }
        Ok(subscription)
    }

    async fn subscribe(&mut self, channels: &[String]) -> Result<(), DriverError> {
        for chunk in channels.chunks(MAX_CHANNELS_PER_REQUEST) {
            with_timeout(self.response_timeout(), self.sink.subscribe(chunk)).await?;
        }
        Ok(())
    }

    fn response_timeout(&self) -> Duration {
        self.client.config().limits.response()
    }

    /// Returns the channels of topics. [`Topic::Leases`] is left out, because it needs a pattern.
    fn channels(&self, topics: &[Topic]) -> Vec<String> {
        let names = self.client.names();
        let channel_of = |key: &Key| names.channel(key).unwrap_or_else(|| names.key(key));
        let channels = topics.iter().filter_map(|topic| match topic {
            Topic::Leases => None,
            Topic::Lease(name) => Some(channel_of(&Key::lease(name))),
            Topic::Messages(replica) => {
                Some(channel_of(&Key::new(Collection::Message, replica.as_str(), "")))
            }
            Topic::Session(session) => Some(names.session_end_channel(session)),
        });
        channels.collect()
    }

    /// Records what a message announces. Returns whether it is the test message.
    fn on_message(&mut self, message: &Msg) -> bool {
        let channel = message.get_channel_name();
        if self.echo_channel.as_deref() == Some(channel) {
            return true;
        }
        match self.client.names().parse_channel(channel) {
            // The pattern for all leases matches the store's other channels too. Those messages are ignored
            // when they come through the pattern, so that none is reported twice.
            Some(ChannelSubject::Entry(key))
                if !message.from_pattern() || key.collection == Collection::Lease =>
            {
                self.events.push_back(self.parse_event(key, message.get_payload_bytes()));
            }
            Some(ChannelSubject::SessionEnded(session)) if !message.from_pattern() => {
                self.events.push_back(Event::SessionEnded(session));
            }
            _ => {}
        }
        false
    }

    /// Parses a published entry, which in [`Collection::Message`] is preceded by a line with its key's
    /// `item`. If parsing fails, the event only names the key, and the listener reads the entry itself. A
    /// wake-up has no entry.
    fn parse_event(&self, key: Key, payload: &[u8]) -> Event {
        let (item, text) = match payload.iter().position(|byte| *byte == b'\n') {
            Some(end) if key.collection == Collection::Message => (&payload[..end], &payload[end + 1..]),
            _ => (&payload[..0], payload),
        };
        let stored = self.client.clock().time().and_then(|now| StoredEntry::read(text, now));
        let key = Key { item: String::from_utf8_lossy(item).into(), ..key };
        match stored {
            Some(stored) => {
                self.client.long_ttls().on_seen(&key, &stored.entry.version);
                Event::Changed(key, stored.entry)
            }
            None => Event::Touched(key),
        }
    }

    async fn update_channels(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        self.session_polls.update(sessions_of(add), &sessions_of(remove));

        let added_channels = self.channels(add);
        self.subscribe(&added_channels).await?;
        let pattern = self.client.names().channel_pattern();
        if add.contains(&Topic::Leases) {
            match with_timeout(self.response_timeout(), self.sink.psubscribe(&pattern)).await {
                // The server has refused the pattern, so fall back to polling.
                Err(error) if !error.is_unknown() => self.polls_leases = true,
                result => result?,
            }
        }

        let removed_channels = self.channels(remove);
        if remove.contains(&Topic::Leases) {
            if self.polls_leases {
                self.polls_leases = false;
            } else {
                with_timeout(self.response_timeout(), self.sink.punsubscribe(&pattern)).await?;
            }
        }
        for chunk in removed_channels.chunks(MAX_CHANNELS_PER_REQUEST) {
            with_timeout(self.response_timeout(), self.sink.unsubscribe(chunk)).await?;
        }
        Ok(())
    }

    /// Sends the test message, or else a ping, and waits for it.
    async fn test_connection(&mut self) -> Result<(), DriverError> {
        if let Some(echo) = &self.echo_channel {
            // `PUBLISH` uses another connection. If it fails, this one is tested by the ping below.
            let published = self.client.execute(redis::cmd("PUBLISH").arg(echo).arg("")).await;
            let is_refused = published.as_ref().is_err_and(|error| {
                !error.is_unknown() && matches!(error.kind(), StoreErrorKind::Denied | StoreErrorKind::Other)
            });
            let was_allowed = self.may_publish.swap(!is_refused, Ordering::Relaxed);
            if was_allowed && is_refused {
                tracing::warn!(
                    "Redis refuses PUBLISH, so other processes notice this one's releases only when the ttl \
                     is over; give its user +publish"
                );
            }
            if published.is_ok() {
                let response_timeout = self.response_timeout();
                return match timeout(response_timeout, self.read_echo()).await {
                    Ok(result) => result,
                    Err(_) => Err(response_timeout_error(response_timeout)),
                };
            }
        }
        with_timeout(self.response_timeout(), async { self.sink.ping::<Value>().await.map(drop) }).await
    }

    /// Waits for the test message that has been published. A server may answer requests but forward no
    /// messages, if it has left its Cluster or is no longer the primary.
    async fn read_echo(&mut self) -> Result<(), DriverError> {
        loop {
            let message = self.stream.next().await.ok_or(StoreErrorKind::Unreachable)?;
            let is_echo = self.on_message(&message);
            if is_echo {
                return Ok(());
            }
        }
    }
}

impl fmt::Debug for RedisSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RedisSubscription")
    }
}

impl Subscription for RedisSubscription {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        let client = self.client.clone();
        let server = self.server.clone();
        client.unless_replaced(server.as_ref(), self.update_channels(add, remove)).await
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            tokio::select! {
                message = self.stream.next() => match message {
                    Some(message) => _ = self.on_message(&message),
                    None => return Err(StoreErrorKind::Unreachable.into()),
                },
                ended_sessions = self.session_polls.next() => {
                    self.events.extend(ended_sessions.into_iter().map(Event::SessionEnded));
                }
            }
        }
    }

    fn polls_leases(&self) -> bool {
        self.polls_leases
    }

    async fn check(&mut self) -> Result<(), DriverError> {
        if self.client.is_replaced(self.server.as_ref()).await {
            let cause = "the sentinels have replaced the primary";
            return Err(DriverError::refused(StoreErrorKind::Unreachable).because(cause));
        }
        if self.polls_leases && self.events.is_empty() {
            self.events.push_back(Event::Missed);
        }

        let client = self.client.clone();
        let server = self.server.clone();
        client.unless_replaced(server.as_ref(), self.test_connection()).await
    }
}

fn sessions_of(topics: &[Topic]) -> Vec<SessionId> {
    topics
        .iter()
        .filter_map(|topic| match topic {
            Topic::Session(session) => Some(session.clone()),
            _ => None,
        })
        .collect()
}

/// Awaits a request for at most `limit`. A timeout has an unknown outcome, so that callers do not mistake it
/// for a refusal.
async fn with_timeout(
    limit: Duration,
    request: impl Future<Output = Result<(), RedisError>>,
) -> Result<(), DriverError> {
    match timeout(limit, request).await {
        Ok(result) => result.map_err(|error| failure(&error)),
        Err(_) => Err(response_timeout_error(limit).with_unknown(true)),
    }
}
