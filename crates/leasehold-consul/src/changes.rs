//! Receives changes by Consul's blocking queries. Such a query waits until a key below a prefix changes, and
//! then returns all keys below that prefix.
//!
//! A subscription watches *topics*: one lease, all leases, or a replica's messages. It has at most one query
//! for leases and one for messages, because by default an agent accepts only 200 connections per host. Each
//! query covers the common prefix of its topics.

mod query;

use crate::kv::KvClient;
use leasehold_core::driver::{Change, Changes, Collection, DriverError, Topic};
use query::Query;
use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
    future::poll_fn,
    sync::Arc,
    task::Poll,
};

/// A subscription to the changes of documents in Consul.
pub struct ConsulChanges {
    client: Arc<KvClient>,
    topics: BTreeSet<Topic>,
    queries: Vec<Query>,
    /// The changes that `next` has not returned yet.
    changes: VecDeque<Change>,
}

impl ConsulChanges {
    pub(crate) fn new(client: Arc<KvClient>) -> Self {
        Self { client, topics: BTreeSet::new(), queries: Vec::new(), changes: VecDeque::new() }
    }

    /// Returns the common prefix of all topics of a collection, or `None` if it has no topic.
    fn common_prefix(&self, collection: Collection, topics: &BTreeSet<Topic>) -> Option<String> {
        let is_in_collection = |topic: &&Topic| match topic {
            Topic::Leases | Topic::Lease(_) => collection == Collection::Lease,
            Topic::Messages(_) => collection == Collection::Message,
            Topic::Session(_) => false,
        };
        let paths = topics
            .iter()
            .filter(is_in_collection)
            .filter_map(|topic| self.client.keys.prefix_of_topic(topic));
        paths.reduce(|one, other| {
            let common_len = one.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count();
            one.get(..common_len).unwrap_or_default().to_owned()
        })
    }
}

impl Changes for ConsulChanges {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        // Start or widen the queries, so that they cover the added topics.
        let mut topics = self.topics.clone();
        topics.extend(add.iter().cloned());
        for collection in [Collection::Lease, Collection::Message] {
            let Some(path_prefix) = self.common_prefix(collection, &topics) else { continue };
            let query = self.queries.iter_mut().find(|query| query.collection == collection);
            match query {
                Some(query) if query.covers(&path_prefix) => {}
                Some(query) => {
                    let subscribed = &self.topics;
                    self.changes.extend(query.widen(&self.client, path_prefix, subscribed).await?);
                }
                None => self.queries.push(Query::begin(&self.client, collection, path_prefix).await?),
            }
        }

        // Narrow each query to the remaining topics, and drop the queries that have none.
        topics.retain(|topic| !remove.contains(topic));
        for mut query in std::mem::take(&mut self.queries) {
            if let Some(path_prefix) = self.common_prefix(query.collection, &topics) {
                query.narrow(path_prefix);
                self.queries.push(query);
            }
        }
        self.topics = topics;
        Ok(())
    }

    async fn next(&mut self) -> Result<Change, DriverError> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return Ok(change);
            }
            let Self { client, topics, queries, .. } = self;
            let next_changes = poll_fn(|context| {
                for query in queries.iter_mut() {
                    if let Poll::Ready(result) = query.poll(client, topics, context) {
                        return Poll::Ready(result);
                    }
                }
                Poll::Pending
            });
            self.changes.extend(next_changes.await?);
        }
    }

    /// Restarts the queries whose connection pool has been replaced, as happens when a request finds it
    /// unresponsive.
    async fn check(&mut self) -> Result<(), DriverError> {
        for query in &mut self.queries {
            query.restart_if_stale(&self.client);
        }
        Ok(())
    }
}

impl fmt::Debug for ConsulChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsulChanges").field("topics", &self.topics).finish_non_exhaustive()
    }
}
