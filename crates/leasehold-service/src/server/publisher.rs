//! The handles through which workers and entities publish events.
//!
//! Events belong to a *term*, one period of leadership, and are kept in its ring buffer. Actors use a
//! [`Publisher`]. Entities (virtual actors) use an [`Outlet`], which lets a *turn* (one run of a handler)
//! announce its events before they are committed. Both write the event of a key in the [same way](crate::keyed).

use super::admission::Admission;
use crate::{
    Protocol, PublishError, Reason,
    keyed::{KeyedHandler, Position, check_name},
    ring::Amount,
    wire::{self, prefix::key_prefix},
};
use bytes::Bytes;
use std::{
    fmt,
    marker::PhantomData,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::sync::watch;

/// Publishes the events of one term to its [subscribers](crate::Proxy::subscribe). Clones share the same
/// sequence.
///
/// # Examples
/// ```
/// use leasehold::service::prelude::*;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// enum Msg {
///     SetPrice(u64),
/// }
/// protocol!(Msg, name = "shop", event = u64);
///
/// struct Shop;
///
/// impl Actor for Shop {
///     type Msg = Msg;
///     type State = Publisher<Msg>;
///     type Arguments = Publisher<Msg>;
///
///     async fn pre_start(&self, _: ActorRef<Msg>, events: Publisher<Msg>) -> Result<Self::State, BoxError> {
///         Ok(events)
///     }
///
///     async fn handle(&self, _: ActorRef<Msg>, msg: Msg, events: &mut Self::State) -> Result<(), BoxError> {
///         let Msg::SetPrice(cents) = msg;
///         Ok(events.publish(&cents)?)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// let replica = Replica::in_memory().await?;
/// let election = replica.node.election("shop");
/// let shop = replica.serve_actor(election, |_term, publisher| (Shop, publisher)).await?;
///
/// let mut prices = shop.subscribe().await?;
/// shop.tell(Msg::SetPrice(350)).await?;
/// assert_eq!(prices.recv().await?.value, 350);
/// # Ok(())
/// # }
/// ```
pub struct Publisher<P> {
    admission: Arc<Admission>,
    protocol: PhantomData<fn(P)>,
}

impl<P: Protocol> Publisher<P> {
    pub(super) const fn new(admission: Arc<Admission>) -> Self {
        Self { admission, protocol: PhantomData }
    }

    /// Publishes an event to all subscribers, also to those of a key. This never waits: a subscriber that falls
    /// too far behind gets a [`Gap`](crate::Gap). Events are kept in memory only.
    ///
    /// # Errors
    /// [`PublishError`] if the term is over, or the event is too large or would not arrive as it is,
    /// like a NaN or `Some(None)`.
    pub fn publish(&self, event: &P::Event) -> Result<(), PublishError> {
        self.push(self.encode(event)?)
    }

    /// Like [`publish`](Self::publish), for the subscribers of `key` and those of the whole lease. A key has 1
    /// to 200 bytes of text, without a NUL.
    ///
    /// The subscribers of a key are those of [`Sharded::key`](crate::Sharded::key) and of
    /// [`Proxy::subscribe_to`](crate::Proxy::subscribe_to). No subscriber is told the key, so put it into the
    /// event if those of the whole lease need it.
    ///
    /// A key is no access control, because any caller may subscribe to the whole lease.
    ///
    /// # Errors
    /// Like [`publish`](Self::publish), and [`PublishError::Invalid`] for an invalid key. In a group of numbered
    /// shards, [`PublishError::OtherShard`] if the key [belongs](leasehold_runtime::shards::Layout::shard_of) to another
    /// shard, where its subscribers listen. An election or a named partition can publish to any key.
    pub fn publish_to(&self, key: &str, event: &P::Event) -> Result<(), PublishError> {
        self.push(self.encode_with_key(key, event)?)
    }

    /// Publishes an event, waiting up to `limit` for slow subscribers to catch up.
    ///
    /// This waits only if the [buffer](crate::NetworkBuilder::event_buffer_bytes) would otherwise evict an
    /// event that a connected subscriber still needs. Once `limit` has passed, the event is published anyway,
    /// and that subscriber gets a [`Gap`](crate::Gap). If the worker is asked to stop, the wait ends no later
    /// than halfway through its stop timeout.
    ///
    /// The backpressure is end to end: a subscriber that is slow to call
    /// [`Subscription::recv`](crate::Subscription::recv) slows the publisher down. Events travel in batches, so
    /// to avoid a gap, a lagging subscriber must read 16 KiB within `limit / 2`, and 256 KiB within `limit`.
    ///
    /// The publisher does not wait for:
    ///
    /// - A subscriber that has already exceeded `limit` and has read nothing since.
    /// - A subscriber that has not yet connected to this term, for example just after a handoff. It can catch
    ///   up only on the events that are still buffered.
    ///
    /// # Cancel safety
    /// If you drop the future before it completes, the event is not published.
    ///
    /// # Errors
    /// Like [`publish`](Self::publish).
    pub fn publish_within<'a>(
        &'a self,
        event: &P::Event,
        limit: Duration,
    ) -> impl Future<Output = Result<(), PublishError>> + Send + use<'a, P> {
        // The event is encoded outside of the future, which would otherwise need an event that is `Sync`.
        self.push_within(self.encode(event), limit)
    }

    /// Like [`publish_to`](Self::publish_to), but waits for slow subscribers like
    /// [`publish_within`](Self::publish_within). The keys of a lease share one buffer, so this may wait for the
    /// subscriber of another key.
    ///
    /// # Errors
    /// Like [`publish_to`](Self::publish_to).
    pub fn publish_to_within<'a>(
        &'a self,
        key: &str,
        event: &P::Event,
        limit: Duration,
    ) -> impl Future<Output = Result<(), PublishError>> + Send + use<'a, P> {
        self.push_within(self.encode_with_key(key, event), limit)
    }

    async fn push_within(
        &self,
        encode_result: Result<Bytes, PublishError>,
        limit: Duration,
    ) -> Result<(), PublishError> {
        let json = encode_result?;
        let Admission { events, event_wait_ms, stop, .. } = &*self.admission;
        // Subscribers read this limit with a probe, to decide how long their own buffers wait.
        event_wait_ms.store(limit.as_millis().try_into().unwrap_or(u64::MAX), Relaxed);
        // Yield now and then, so that a publishing loop which never waits cannot starve its subscribers.
        tokio::task::coop::consume_budget().await;
        let publish =
            |max_wait| events.with_room(Amount::one(json.len()), max_wait, || self.push(json.clone()));
        tokio::select! {
            biased;
            result = publish(limit) => result,
            () = stop.halfway() => publish(Duration::ZERO).await,
        }
    }

    fn encode(&self, event: &P::Event) -> Result<Bytes, PublishError> {
        wire::encode_message(event, self.admission.line.term.max_bytes).map_err(PublishError::Invalid)
    }

    fn encode_with_key(&self, key: &str, event: &P::Event) -> Result<Bytes, PublishError> {
        check_name("key", key).map_err(|why| PublishError::Invalid(Reason::Malformed(why)))?;
        if let Some(layout) = &self.admission.line.settings.layout {
            let owner = layout.shard_of(key);
            if layout.lease(owner) != *self.admission.grant().name() {
                return Err(PublishError::OtherShard { owner });
            }
        }
        let json = self.encode(event)?;
        self.admission.has_published_to_key.store(true, Relaxed);
        Ok([&key_prefix(key)[..], &json].concat().into())
    }

    fn push(&self, event: Bytes) -> Result<(), PublishError> {
        let size = event.len();
        if self.admission.grant().check().is_err() {
            return Err(PublishError::TermOver);
        }
        let is_pushed = self.admission.events.push([(event, size)]);
        if is_pushed { Ok(()) } else { Err(PublishError::TermOver) }
    }
}

/// The handle through which a shard of entities publishes events and delays the stop of its term.
#[derive(Clone)]
pub struct Outlet {
    admission: Arc<Admission>,
}

/// Keeps a term open for calls after it was asked to stop, for at most the drain timeout.
#[derive(Debug)]
pub struct Hold {
    /// Never read. A stop waits until all receivers of this channel are dropped.
    _receiver: watch::Receiver<bool>,
}

impl Outlet {
    pub(crate) fn new<P>(publisher: Publisher<P>) -> Self {
        Self { admission: publisher.admission }
    }

    /// Makes `handler` receive the calls of the term, without keeping it alive. Later handlers are ignored.
    pub(crate) fn deliver_to(&self, handler: &Arc<dyn KeyedHandler>) {
        self.admission.handler.get_or_init(|| Arc::downgrade(handler));
    }

    /// Returns whether the term takes no more calls. A handoff that is called off opens it again.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.admission.line.term.is_closed.load(Relaxed)
    }

    /// Returns whether the term was asked to stop. This becomes false again if the handoff is called off.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        *self.admission.is_draining.borrow()
    }

    /// Returns a guard that delays a graceful stop, or `None` if the stop has already begun.
    #[must_use]
    pub fn hold(&self) -> Option<Hold> {
        // Subscribe before the check, so that a stop which begins in between sees this hold.
        let hold = Hold { _receiver: self.admission.is_draining.subscribe() };
        if self.is_draining() { None } else { Some(hold) }
    }

    /// Appends the term's fencing token, and the number of its next event, to a reply.
    #[must_use]
    pub fn with_position(&self, reply: &Bytes) -> Bytes {
        Position { fence: self.admission.grant().fence(), next_event: self.admission.events.end() }
            .append_to(reply)
    }

    /// Publishes an event that needs no commit, unless the term is over.
    pub fn publish(&self, key: &str, event: &Bytes) {
        if self.admission.grant().check().is_ok() {
            self.push(key, std::slice::from_ref(event));
        }
    }

    /// Publishes a *mark*, an internal control message, among the events of `key`. Subscribers get it only if
    /// they [ask for it](crate::extension::recv_with_marks).
    pub fn mark(&self, key: &str, text: &str) {
        // The NUL after the key distinguishes a mark from an ordinary event.
        self.publish(&format!("{key}\0"), &serde_json::to_vec(text).unwrap_or_default().into());
    }

    /// Returns whether a subscriber is waiting for the next event. Subscribers that are still catching up do
    /// not count.
    #[must_use]
    pub fn has_subscribers(&self) -> bool {
        self.admission.events.is_awaited()
    }

    /// Announces that a turn has events to publish once it commits. If the term ends before they are
    /// [settled](Self::settle), subscribers get a gap.
    pub fn promise(&self) {
        self.admission.unsettled_turns.fetch_add(1, Relaxed);
    }

    /// Tells the subscribers of all keys that events may be missing here.
    pub fn publish_gap(&self) {
        self.admission.publish_gap();
    }

    /// Declares that the shard's entities have moved to another group. Subscribers get a gap, and new ones
    /// are refused with `reason`. Only the first call has an effect.
    pub fn retire(&self, reason: Reason) {
        if self.admission.retirement.set(reason).is_ok() {
            self.admission.publish_gap();
        }
    }

    /// Returns the reason given to the first call of [`retire`](Self::retire), or `None` if the entities have
    /// not moved.
    #[must_use]
    pub fn retirement(&self) -> Option<&Reason> {
        self.admission.retirement.get()
    }

    /// Publishes the events that [`promise`](Self::promise) has announced, and marks that promise as
    /// fulfilled. `events` is empty if the turn is known to have had no effect.
    ///
    /// Call this once for each promise. It does nothing if the term has ended.
    pub fn settle(&self, key: &str, events: &[Bytes]) {
        let is_pushed = self.push(key, events);
        if is_pushed {
            self.admission.unsettled_turns.fetch_sub(1, Relaxed);
        }
    }

    /// Buffers the events of `key`. Returns `false` if the term has ended, and its buffer is closed.
    fn push(&self, key: &str, events: &[Bytes]) -> bool {
        let prefix = key_prefix(key);
        let with_key = |json: &Bytes| (Bytes::from([&prefix[..], json].concat()), prefix.len() + json.len());
        self.admission.events.push(events.iter().map(with_key))
    }
}

impl fmt::Debug for Outlet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Outlet({})", self.admission.grant().name())
    }
}

impl<P> Clone for Publisher<P> {
    fn clone(&self) -> Self {
        Self { admission: self.admission.clone(), protocol: PhantomData }
    }
}

impl<P> fmt::Debug for Publisher<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Publisher({}, fence {})", self.admission.grant().name(), self.admission.grant().fence())
    }
}
