//! Makes the consumers of one subscription.

use super::{
    limits::group_name,
    source::{Event, ShardSource},
};
use crate::{
    Term,
    feeds::feed::{Consumer, Handler},
};
use leasehold_core::internal::feed::{relay::Queues, topic::Shard};
use serde::de::DeserializeOwned;
use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

/// A shard that nothing wakes reads this often, and then stores how far it has looked.
pub(crate) const QUIET_READ_INTERVAL: Duration = Duration::from_secs(10);

/// One consumer of a topic, with the count of shards that it had when [`Topic::subscription`](super::Topic::subscription)
/// read it. Clones are cheap.
pub struct Subscription<D, T> {
    database: D,
    topic: Arc<str>,
    consumer: Arc<str>,
    count: u32,
    value: PhantomData<fn() -> T>,
}

impl<D, T> Subscription<D, T> {
    pub(super) fn new(database: D, topic: Arc<str>, consumer: &str, count: u32) -> Self {
        Self { database, topic, consumer: consumer.into(), count, value: PhantomData }
    }

    /// Returns a name for the group of its workers: `topic/TOPIC/CONSUMER/COUNT`. A name that contains `/`, `@`, `=`
    /// or `~` is replaced by its hash.
    ///
    /// The count is part of it, so that replicas can be restarted one by one after a [split](super::Topic::split).
    /// A group with a name of your own works too, but all its replicas must stop before its count changes.
    #[must_use]
    pub fn group(&self) -> String {
        group_name(&self.topic, &self.consumer, self.count)
    }

    /// Returns the count of shards. The group must have exactly this count.
    ///
    /// A key has the same shard as in a [`Layout`](crate::shards::Layout) with this count.
    #[must_use]
    pub const fn count(&self) -> u32 {
        self.count
    }
}

impl<D: Queues, T: DeserializeOwned + Send + Sync + 'static> Subscription<D, T> {
    /// Returns the consumer of one shard, which works in `term`. It fails at its start unless `shard` is below the
    /// [count](Self::count), and if the term is that of a group with fewer shards.
    ///
    /// Its offset is the row of `progress` with the consumer's name and the source `topic:TOPIC:SHARD/COUNT`.
    ///
    /// A value that does not decode as `T` counts like a record for which the handler fails. All records before it are
    /// committed, another replica tries it, and `skip_to` passes over it.
    ///
    /// Beside the [usual causes](Consumer#guarantees), these stall it as a gap, and never make a replica unfit:
    ///
    /// * The next record was trimmed, as after a rewind. `skip_to` accepts that loss.
    /// * The offset is missing. Only `subscribe` creates offsets, so [`Consumer::start_at_oldest`] has no effect.
    /// * The subscription was split, renamed or deleted since it was read. Restart the replica.
    ///
    /// To replay the topic, [rewind](crate::admin::ConsumerAdmin::rewind) the consumer.
    pub fn consumer<H, Work>(
        &self,
        term: Term,
        shard: u32,
        handler: H,
    ) -> Consumer<D, ShardSource<D, T>, H, Work>
    where
        H: Handler<D::Transaction, Event<T>, Work>,
        Work: Default + Send + 'static,
    {
        self.consumer_of(term, Some(shard), handler)
    }

    /// Returns the consumer of the whole topic, for the worker of an election. It gets all records in order.
    ///
    /// It fails at its start unless the subscription has one shard, because it would miss the records of the others.
    /// Otherwise it is like [`consumer`](Self::consumer).
    pub fn sole_consumer<H, Work>(&self, term: Term, handler: H) -> Consumer<D, ShardSource<D, T>, H, Work>
    where
        H: Handler<D::Transaction, Event<T>, Work>,
        Work: Default + Send + 'static,
    {
        self.consumer_of(term, None, handler)
    }

    fn consumer_of<H, Work>(
        &self,
        term: Term,
        index: Option<u32>,
        handler: H,
    ) -> Consumer<D, ShardSource<D, T>, H, Work>
    where
        H: Handler<D::Transaction, Event<T>, Work>,
        Work: Default + Send + 'static,
    {
        let Self { topic, consumer, count, .. } = self;
        let is_valid = match index {
            None => *count == 1,
            // In a smaller group, nobody would read the other shards.
            Some(index) => {
                index < *count && term.work.shard_count.get().is_none_or(|group| *group >= *count as usize)
            }
        };
        let refusal = (!is_valid).then(|| {
            format!(
                "the consumer {consumer} of the topic {topic} has {count} shards; run `consumer` for each of them, \
                 in `node.shards(subscription.group(), subscription.count())`; if that group has run with fewer \
                 shards, give it another name"
            )
        });
        let shard = Shard {
            topic: topic.to_string(),
            consumer: consumer.to_string(),
            index: index.unwrap_or(0),
            count: *count,
        };
        let source = ShardSource::new(self.database.clone(), shard, &term, refusal);
        let colocated = source.colocated();
        Consumer::new(term, &**consumer, source, self.database.clone(), handler)
            .colocated(colocated)
            .poll(QUIET_READ_INTERVAL)
    }
}

impl<D: Clone, T> Clone for Subscription<D, T> {
    fn clone(&self) -> Self {
        let Self { database, topic, consumer, count, value } = self;
        Self {
            database: database.clone(),
            topic: topic.clone(),
            consumer: consumer.clone(),
            count: *count,
            value: *value,
        }
    }
}

impl<D, T> fmt::Debug for Subscription<D, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("topic", &self.topic)
            .field("consumer", &self.consumer)
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}
