//! Watches a prefix with a blocking query: a series of requests, each of which Consul answers when something
//! has changed.
//!
//! Every renewal is a change, and each answer contains everything below the prefix. To limit bandwidth, the
//! interval between requests grows with the size of the last answer. With a few leases, changes are reported
//! at once; with a thousand, twice a second.
//!
//! The requests only read, so their errors are marked as having had no effect (`with_unknown(false)`).

use crate::{
    error::Failure,
    kv::{KvClient, recurse_path},
    link::{Answer, Connections},
    pairs::{self, Pair},
};
use bytes::Bytes;
use http::{Method, StatusCode};
use leasehold_core::{
    BootClock, BoxFuture, Clock, Moment,
    driver::{Change, Collection, DriverError, Key, Topic},
};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::sleep;

/// How long a request waits for a change.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// The limit on the average bandwidth of one [`Query`].
const MAX_BYTES_PER_SECOND: f64 = 1e6;
/// The shortest time between two requests.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// The shortest time between two requests while there are no keys, because Consul then answers whenever any
/// key of the cluster changes.
const MIN_INTERVAL_WITHOUT_KEYS: Duration = Duration::from_millis(500);

/// Watches one prefix by repeated blocking requests, and finds the changes between consecutive answers.
pub(super) struct Query {
    pub(super) collection: Collection,
    /// The prefix of the keys that the query covers.
    path_prefix: String,
    /// The `X-Consul-Index` of the last answer. The next request waits until the index exceeds it.
    index: u64,
    /// The documents of the last answer, each with its [`Pair::fingerprint`].
    fingerprints: HashMap<Key, u64>,
    /// When the last request was sent.
    last_sent_at: Moment,
    /// How long after `last_sent_at` the next request may start.
    interval: Duration,
    pending: Option<PendingRequest>,
    /// Whether the previous request failed. A connection failure is reported only if it follows another
    /// failure.
    has_failed: bool,
}

/// The request in progress.
struct PendingRequest {
    connections: Arc<Connections>,
    /// Resolves to the time at which the request was sent, and its result.
    answer: BoxFuture<'static, (Moment, Result<Answer, Failure>)>,
}

impl Query {
    /// Reads the current state of the prefix, as the baseline for later changes.
    pub(super) async fn begin(
        client: &KvClient,
        collection: Collection,
        path_prefix: String,
    ) -> Result<Self, DriverError> {
        let mut query = Self {
            collection,
            path_prefix,
            index: 0,
            fingerprints: HashMap::new(),
            last_sent_at: BootClock.now(),
            interval: MIN_INTERVAL,
            pending: None,
            has_failed: false,
        };
        // With no topics, this only records the state with which later answers are compared.
        query.read(client, &BTreeSet::new()).await?;
        Ok(query)
    }

    pub(super) fn covers(&self, path_prefix: &str) -> bool {
        path_prefix.starts_with(&self.path_prefix)
    }

    /// Switches to a prefix that covers more keys. Returns the changes of `topics` since the last answer.
    pub(super) async fn widen(
        &mut self,
        client: &KvClient,
        path_prefix: String,
        topics: &BTreeSet<Topic>,
    ) -> Result<Vec<Change>, DriverError> {
        self.pending = None;
        let old_prefix = std::mem::replace(&mut self.path_prefix, path_prefix);
        let result = self.read(client, topics).await;
        if result.is_err() {
            self.path_prefix = old_prefix;
        }
        result
    }

    /// Switches to a prefix that covers fewer keys. No read is needed, because the next request continues
    /// from the index of the last answer.
    pub(super) fn narrow(&mut self, path_prefix: String) {
        if path_prefix != self.path_prefix {
            self.path_prefix = path_prefix;
            self.pending = None;
        }
    }

    /// Drops the request in progress if its connections have been replaced. The next poll sends it again.
    pub(super) fn restart_if_stale(&mut self, client: &KvClient) {
        self.pending.take_if(|pending| !client.link.is_latest(&pending.connections));
    }

    /// Reads the prefix without blocking, and returns the changes of `topics` since the last answer.
    async fn read(
        &mut self,
        client: &KvClient,
        topics: &BTreeSet<Topic>,
    ) -> Result<Vec<Change>, DriverError> {
        let answer = client.link.call(&Method::GET, &recurse_path(&self.path_prefix), Bytes::new()).await;
        let changes =
            answer.map_err(DriverError::from).and_then(|answer| self.on_answer(client, topics, &answer));
        changes.map_err(|error| error.with_unknown(false))
    }

    /// Polls for changes of `topics`, and starts a request if none is in progress. The list is empty if the
    /// request ended without such a change; the caller then polls again.
    pub(super) fn poll(
        &mut self,
        client: &Arc<KvClient>,
        topics: &BTreeSet<Topic>,
        context: &mut Context<'_>,
    ) -> Poll<Result<Vec<Change>, DriverError>> {
        let pending = match &mut self.pending {
            Some(pending) => pending,
            None => match self.start_request(client) {
                Ok(pending) => self.pending.insert(pending),
                Err(failure) => return Poll::Ready(Err(failure.into())),
            },
        };
        let Poll::Ready((sent_at, answer)) = pending.answer.as_mut().poll(context) else {
            return Poll::Pending;
        };
        self.pending = None;
        self.last_sent_at = sent_at;
        self.interval = MIN_INTERVAL;

        let had_failed = std::mem::replace(&mut self.has_failed, answer.is_err());
        Poll::Ready(match answer {
            // The agent may have been restarted. Nothing is missed, because the retry names the last index.
            Err(failure) if failure.is_connection_failure() && !had_failed => Ok(Vec::new()),
            Err(failure) => Err(DriverError::from(failure).with_unknown(false)),
            Ok(answer) => {
                self.interval = interval_after(&answer);
                self.on_answer(client, topics, &answer).map_err(|error| error.with_unknown(false))
            }
        })
    }

    /// Creates the next request, which waits for the rest of the interval before it is sent.
    fn start_request(&self, client: &Arc<KvClient>) -> Result<PendingRequest, Failure> {
        let target =
            format!("{}&index={}&wait={}s", recurse_path(&self.path_prefix), self.index, MAX_WAIT.as_secs());
        let connections = client.link.connections()?;
        let client = client.clone();
        let query_connections = connections.clone();
        let last_sent_at = self.last_sent_at;
        let interval = self.interval;

        let answer = Box::pin(async move {
            sleep(interval.saturating_sub(BootClock.now().since(last_sent_at))).await;
            let sent_at = BootClock.now();
            // Consul waits longer than requested by up to one sixteenth.
            (sent_at, client.link.blocking_query(&query_connections, &target, MAX_WAIT + MAX_WAIT / 16).await)
        });
        Ok(PendingRequest { connections, answer })
    }

    /// Returns the changes of `topics` since the previous answer, and makes this answer the new baseline.
    fn on_answer(
        &mut self,
        client: &KvClient,
        topics: &BTreeSet<Topic>,
        answer: &Answer,
    ) -> Result<Vec<Change>, DriverError> {
        let (pairs, index) = pairs::parse_list::<Pair>(answer)?;
        let is_subscribed = |key: &Key| topics.iter().any(|topic| topic.covers(key));

        let mut changes = Vec::new();
        let mut fingerprints = HashMap::with_capacity(pairs.len());
        for pair in &pairs {
            let Some(key) = client.keys.read(&pair.key) else { continue };
            let old_fingerprint = self.fingerprints.remove(&key);
            if old_fingerprint != Some(pair.fingerprint()) && is_subscribed(&key) {
                changes.extend(to_change(client, pair));
            }
            fingerprints.insert(key, pair.fingerprint());
        }
        let removed_keys = std::mem::replace(&mut self.fingerprints, fingerprints).into_keys();
        changes.extend(removed_keys.filter(is_subscribed).map(Change::Removed));

        // The index decreases after a snapshot is restored, and when Consul forgets removed keys. The next
        // request must then restart from 0. Otherwise use at least 1: some releases report an index of 0, and
        // a request with that index never blocks.
        self.index = if index < self.index { 0 } else { index.max(1) };
        Ok(changes)
    }
}

/// Returns the minimum time between the request that got this answer and the next one. It grows with the size
/// of the answer to limit bandwidth: 500 kB gives 500 ms.
fn interval_after(answer: &Answer) -> Duration {
    if answer.status == StatusCode::NOT_FOUND {
        return MIN_INTERVAL_WITHOUT_KEYS;
    }
    MIN_INTERVAL.max(Duration::from_secs_f64(answer.body.len() as f64 / MAX_BYTES_PER_SECOND))
}

/// Returns the change for a new or modified pair, or `None` if its key does not belong to leasehold.
fn to_change(client: &KvClient, pair: &Pair) -> Option<Change> {
    Some(match pair.document(&client.keys)? {
        (key, Ok(document)) => Change::Written(key, document),
        // An unparsable document is reported as removed. The subscriber gets the error when it reads it.
        (key, Err(_)) => Change::Removed(key),
    })
}
