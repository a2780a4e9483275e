//! A blocking query, which Consul answers when something has changed.
//!
//! Every renewal is a change, and each answer contains everything below the prefix. So the longer the last answer was,
//! the later the next query starts. With a few leases, changes are reported at once; with a thousand, twice a second.

use crate::{
    error::Failure,
    kv::{Shared, recurse_path},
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

/// How long a query waits for a change.
const WAIT: Duration = Duration::from_secs(30);
/// The average number of bytes a second that the queries may use.
const BYTES_PER_SECOND: f64 = 1e6;
/// The shortest time between two queries.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// The shortest time between two queries while there are no keys, because Consul then answers whenever any key of the cluster changes.
const MIN_INTERVAL_WITHOUT_KEYS: Duration = Duration::from_millis(500);

pub(super) struct Query {
    pub(super) collection: Collection,
    /// The prefix of the paths.
    beginning: String,
    /// The index of the last answer.
    index: u64,
    /// The documents of the last answer, and their states.
    known: HashMap<Key, u64>,
    /// When the last query was sent, and how long the next one must wait after it.
    last: (Moment, Duration),
    asking: Option<PendingQuery>,
    has_failed: bool,
}

/// The query in progress.
struct PendingQuery {
    connections: Arc<Connections>,
    answer: BoxFuture<'static, (Moment, Result<Answer, Failure>)>,
}

impl Query {
    /// Starts to report changes from now on.
    pub(super) async fn begin(
        shared: &Shared,
        collection: Collection,
        beginning: String,
    ) -> Result<Self, DriverError> {
        let last = (BootClock.now(), MIN_INTERVAL);
        let (index, known, asking) = (0, HashMap::new(), None);
        let mut query = Self { collection, beginning, index, known, last, asking, has_failed: false };
        query.read(shared, &BTreeSet::new()).await?;
        Ok(query)
    }

    pub(super) fn covers(&self, beginning: &str) -> bool {
        beginning.starts_with(&self.beginning)
    }

    /// Extends the prefix. Changes of the earlier topics in the meantime are reported.
    pub(super) async fn widen(
        &mut self,
        shared: &Shared,
        beginning: String,
        topics: &BTreeSet<Topic>,
    ) -> Result<Vec<Change>, DriverError> {
        self.asking = None;
        let before = std::mem::replace(&mut self.beginning, beginning);
        let read = self.read(shared, topics).await;
        if read.is_err() {
            self.beginning = before;
        }
        read
    }

    /// Narrows the prefix. All later changes have a higher index than the last answer.
    pub(super) fn narrow(&mut self, beginning: String) {
        if beginning != self.beginning {
            self.beginning = beginning;
            self.asking = None;
        }
    }

    /// Repeats the query if the connection may be silent.
    pub(super) fn check(&mut self, shared: &Shared) {
        self.asking.take_if(|asking| !shared.link.is_latest(&asking.connections));
    }

    async fn read(&mut self, shared: &Shared, topics: &BTreeSet<Topic>) -> Result<Vec<Change>, DriverError> {
        let answer = shared.link.call(&Method::GET, &recurse_path(&self.beginning), Bytes::new()).await;
        let changes =
            answer.map_err(DriverError::from).and_then(|answer| self.on_answer(shared, topics, &answer));
        changes.map_err(|error| error.with_unknown(false))
    }

    pub(super) fn poll(
        &mut self,
        shared: &Arc<Shared>,
        topics: &BTreeSet<Topic>,
        context: &mut Context<'_>,
    ) -> Poll<Result<Vec<Change>, DriverError>> {
        let asking = match &mut self.asking {
            Some(asking) => asking,
            None => match self.ask(shared) {
                Ok(asking) => self.asking.insert(asking),
                Err(failure) => return Poll::Ready(Err(failure.into())),
            },
        };
        let Poll::Ready((asked, answer)) = asking.answer.as_mut().poll(context) else { return Poll::Pending };
        self.asking = None;
        self.last = (asked, MIN_INTERVAL);
        let had_failed = std::mem::replace(&mut self.has_failed, answer.is_err());
        Poll::Ready(match answer {
            // The agent may have been restarted. Nothing is missed, because the query names the last index.
            Err(failure) if failure.is_connection_failure() && !had_failed => Ok(Vec::new()),
            Err(failure) => Err(DriverError::from(failure).with_unknown(false)),
            Ok(answer) => {
                self.last.1 = if answer.status == StatusCode::NOT_FOUND {
                    MIN_INTERVAL_WITHOUT_KEYS
                } else {
                    MIN_INTERVAL.max(Duration::from_secs_f64(answer.body.len() as f64 / BYTES_PER_SECOND))
                };
                self.on_answer(shared, topics, &answer).map_err(|error| error.with_unknown(false))
            }
        })
    }

    fn ask(&self, shared: &Arc<Shared>) -> Result<PendingQuery, Failure> {
        let target =
            format!("{}&index={}&wait={}s", recurse_path(&self.beginning), self.index, WAIT.as_secs());
        let connections = shared.link.connections()?;
        let (shared, asked_by, (asked, pace)) = (shared.clone(), connections.clone(), self.last);
        let answer = Box::pin(async move {
            sleep(pace.saturating_sub(BootClock.now().since(asked))).await;
            let asked = BootClock.now();
            // Consul waits longer than requested by up to one sixteenth.
            (asked, shared.link.wait(&asked_by, &target, WAIT + WAIT / 16).await)
        });
        Ok(PendingQuery { connections, answer })
    }

    /// Compares an answer with the one before.
    fn on_answer(
        &mut self,
        shared: &Shared,
        topics: &BTreeSet<Topic>,
        answer: &Answer,
    ) -> Result<Vec<Change>, DriverError> {
        let (pairs, index) = pairs::pairs(answer)?;
        let is_told = |key: &Key| topics.iter().any(|topic| topic.covers(key));
        let mut changes = Vec::new();
        let mut known = HashMap::with_capacity(pairs.len());
        for pair in &pairs {
            let Some(key) = shared.keys.read(&pair.key) else { continue };
            let before = self.known.remove(&key);
            if before != Some(pair.state()) && is_told(&key) {
                changes.extend(change(shared, pair));
            }
            known.insert(key, pair.state());
        }
        let gone = std::mem::replace(&mut self.known, known).into_keys();
        changes.extend(gone.filter(is_told).map(Change::Removed));
        // The index decreases after a snapshot was restored, and when Consul forgets removed keys. The next query must
        // then start from the beginning. Some releases return 0, for which no query would wait.
        self.index = if index < self.index { 0 } else { index.max(1) };
        Ok(changes)
    }
}

fn change(shared: &Shared, pair: &Pair) -> Option<Change> {
    Some(match pair.document(&shared.keys)? {
        (key, Ok(document)) => Change::Written(key, document),
        // The error is reported to the caller that reads the document.
        (key, Err(_)) => Change::Removed(key),
    })
}
