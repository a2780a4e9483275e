//! [`Subscription`]: reads events from a proxy's shared buffer, and decodes them for one subscriber.
//!
//! The proxy's [`Relay`] fills that buffer with the events of each *term* (period of leadership).
//!
//! A subscription to a key, such as that of an entity (a virtual actor), shares the buffer with those to other
//! keys. It keeps the events that begin with its key, and those without a key. The stream can also contain
//! *marks*: control messages that only `leasehold::entity` reads.

use super::{
    keys::KeyGuard,
    locator,
    relay::{Hub, Relay, Start},
    sleepers::Item,
    target::Target,
};
use crate::{
    Gap, TARGET,
    ring::Cursor,
    wire::{
        self, Batch,
        prefix::{is_mark_of, key_prefix, split_key},
    },
};
use futures_util::{FutureExt, Stream, future::BoxFuture};
use leasehold_runtime::{
    Fence,
    observe::Measurement,
    ractor::{ActorRef, Message},
};
use serde::de::DeserializeOwned;
use std::{
    fmt,
    marker::PhantomData,
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many events [`Subscription::forward`] puts into a mailbox. Without a limit, a slow actor would exhaust
/// memory.
const MAX_CREDITS: usize = 256;
/// How much a subscriber takes from the shared buffer at once.
const READ_BYTES: usize = 16 << 10;

/// A published event.
///
/// Events arrive in increasing order of `(fence, sequence)`. The pair can go backwards only if the store has
/// lost its fencing counter, or if the entities have moved to another group. In both cases, the subscriber
/// receives a [`Gap`] first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event<T> {
    /// The fencing token of the term that published it.
    pub fence: Fence,
    /// The number of the event within that term, from 0. It counts the events of all keys.
    pub sequence: u64,
    /// What was published.
    pub value: T,
}

/// A permit for one [forwarded](Subscription::forward) event in an actor's mailbox. Dropping it allows
/// another event to be sent.
#[derive(Debug)]
pub struct Credit {
    _permit: OwnedSemaphorePermit,
}

/// An ordered stream of a service's events, which continues across changes of leader. As a [`Stream`], it
/// never ends. Drop it to unsubscribe.
///
/// A leader keeps the events of a term for 10 s after the term ends, unless its process exits. It does so for
/// up to 16 terms of each lease. Therefore a subscriber that keeps up misses nothing in a handoff, or after a
/// broken connection.
///
/// Created by [`Proxy::subscribe`](crate::Proxy::subscribe). See [`Publisher`](crate::Publisher#examples) for
/// an example.
#[must_use = "dropping it unsubscribes"]
pub struct Subscription<T> {
    relay: Arc<Relay>,
    /// The unread items that were copied from the shared buffer.
    local_items: std::vec::IntoIter<Item>,
    current: CurrentBatch,
    /// The position in the shared buffer of the next item to copy.
    next: u64,
    cursor: Arc<Cursor>,
    pending_read: Option<BoxFuture<'static, Copied>>,
    /// Whether an unreadable event was logged. Only the first one is.
    has_warned: bool,
    /// The prefix of the key's events, if the subscription is to a key. Events of other keys are skipped.
    event_prefix: Option<Vec<u8>>,
    key_guard: Option<KeyGuard>,
    /// `None` unless the subscription is to an entity.
    origin: Option<EntityOrigin>,
    /// The search for the entity after a gap. A gap is the only sign of a move to another group.
    search: Option<BoxFuture<'static, Start>>,
    value: PhantomData<fn() -> T>,
}

impl<T> Subscription<T> {
    pub(super) fn target(&self) -> &Arc<Target> {
        &self.relay.target
    }
}

/// Where the search for an entity starts.
#[derive(Clone)]
struct EntityOrigin {
    /// The entity's hub in the group that the proxy was created for.
    hub: Arc<Hub>,
    key: Arc<str>,
}

/// The result of a read of the shared buffer.
struct Copied {
    items: Vec<Item>,
    /// The position after them.
    next: u64,
    /// Whether items before them were evicted that may have concerned the subscriber.
    has_lagged: bool,
}

/// The batch of events that is being read.
struct CurrentBatch {
    fence: Fence,
    /// The events. `batch.first` advances with each read, and so is the number of the next event.
    batch: Batch,
    /// Where the next event begins in the batch.
    offset: usize,
}

/// An event or a [mark](crate::keyed) that is not decoded yet.
struct RawEvent {
    sequence: u64,
    /// Where its JSON is in the current batch.
    json: Range<usize>,
    is_mark: bool,
}

impl<T: DeserializeOwned + Send + 'static> Subscription<T> {
    pub(super) fn new(Start { relay, next, cursor, key_guard }: Start, key: Option<&str>) -> Self {
        Self {
            cursor: Arc::new(cursor),
            relay,
            local_items: Vec::new().into_iter(),
            current: CurrentBatch { fence: Fence::FIRST, batch: Batch::default(), offset: 0 },
            next,
            pending_read: None,
            has_warned: false,
            event_prefix: key.map(key_prefix),
            key_guard,
            origin: None,
            search: None,
            value: PhantomData,
        }
    }

    /// Creates a subscription to the entity `key`. `origin` is its hub in the proxy's original group.
    pub(super) fn of_entity(start: Start, origin: Arc<Hub>, key: Arc<str>) -> Self {
        let subscription = Self::new(start, Some(&key));
        Self { origin: Some(EntityOrigin { hub: origin, key }), ..subscription }
    }

    /// Waits for the next event. Cancel safe.
    ///
    /// # Errors
    /// A [`Gap`] where events may be missing. The subscription remains usable.
    pub async fn recv(&mut self) -> Result<Event<T>, Gap> {
        std::future::poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Sends all events and gaps to an actor, from a background task that runs until the actor stops.
    ///
    /// `message` converts each of them into the actor's message type. Store the [`Credit`] in that message,
    /// so that at most 256 events are in the mailbox, and an actor that is too slow gets a gap instead of
    /// exhausting memory.
    pub fn forward<M: Message>(
        mut self,
        actor: ActorRef<M>,
        mut message: impl FnMut(Result<Event<T>, Gap>, Credit) -> M + Send + 'static,
    ) {
        self.relay.target.leases.client.runtime.clone().spawn(async move {
            let credits = Arc::new(Semaphore::new(MAX_CREDITS));
            let forward = async {
                while let Ok(permit) = credits.clone().acquire_owned().await {
                    let event = self.recv().await;
                    if actor.cast(message(event, Credit { _permit: permit })).is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                () = forward => {}
                _ = actor.wait(None) => {}
            }
        });
    }

    /// Polls for the next event, and skips marks.
    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Event<T>, Gap>> {
        loop {
            if let Event { fence, sequence, value: Ok(value) } = ready!(self.poll_with_marks(cx))? {
                return Poll::Ready(Ok(Event { fence, sequence, value }));
            }
        }
    }

    /// Polls for the next event or mark. [`Event::value`] is `Ok` for an event, and `Err` with the text of a
    /// mark.
    ///
    /// The outer `Err` is a gap, which is also counted in the metrics. After a gap in the shared buffer, a
    /// subscription to an entity searches for that entity, and follows it if it has moved.
    pub(crate) fn poll_with_marks(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Event<Result<T, String>>, Gap>> {
        let raw_event = match self.poll_raw_event(cx) {
            // Search whatever the cause of this gap, because a lag can hide the gap of a move.
            Poll::Ready(Err(gap)) => {
                self.search = self.origin.clone().map(|origin| locator::find(origin.hub, origin.key).boxed());
                Err(gap)
            }
            Poll::Ready(Ok(raw)) => Ok(raw),
            Poll::Pending => {
                // Events may be lost in a move to another group, so a move is reported as a gap.
                ready!(self.poll_move(cx));
                Err(Gap::LeaderLost)
            }
        };

        let event = raw_event.and_then(|raw| self.decode(raw));
        if let Err(gap) = event {
            self.record_gap(gap);
        }
        Poll::Ready(event)
    }

    fn record_gap(&self, gap: Gap) {
        let cause = match gap {
            Gap::Lagged => "lagged",
            Gap::LeaderLost => "leader-lost",
            Gap::Unreadable => "unreadable",
        };
        let leases = &self.relay.target.leases;
        leases.client.instruments.record(&Measurement::Gap { lease: &leases.label, cause });
    }

    /// Polls the search for the entity. If the entity has moved to another group, replaces `self` with a
    /// subscription there, and returns `Ready`.
    ///
    /// `Pending` may register no waker, so the caller must already be waiting for events.
    fn poll_move(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(search) = &mut self.search else { return Poll::Pending };
        let start = ready!(search.poll_unpin(cx));
        self.search = None;
        if start.relay.target.name == self.relay.target.name {
            return Poll::Pending;
        }
        let Some(origin) = self.origin.take() else { return Poll::Pending };
        *self = Self::of_entity(start, origin.hub, origin.key);
        Poll::Ready(())
    }

    /// Decodes an event or a mark for [`Self::poll_with_marks`]. A failure is a gap, and the first is logged.
    fn decode(
        &mut self,
        RawEvent { sequence, json, is_mark }: RawEvent,
    ) -> Result<Event<Result<T, String>>, Gap> {
        let json = &self.current.batch.events[json];
        let value = if is_mark { wire::decode(json).map(Err) } else { wire::decode(json).map(Ok) };
        match value {
            Ok(value) => Ok(Event { fence: self.current.fence, sequence, value }),
            Err(reason) => {
                if !self.has_warned {
                    self.has_warned = true;
                    tracing::warn!(
                        target: TARGET, lease = %self.relay.target.name, %reason,
                        "an event cannot be read"
                    );
                }
                Err(Gap::Unreadable)
            }
        }
    }

    /// Polls for the next event or mark that is meant for this subscriber.
    fn poll_raw_event(&mut self, cx: &mut Context<'_>) -> Poll<Result<RawEvent, Gap>> {
        loop {
            let CurrentBatch { batch, offset, .. } = &mut self.current;
            while let Some(event) = Batch::next_event(&mut &batch.events[*offset..]) {
                let sequence = batch.first;
                batch.first += 1;
                *offset += Batch::LENGTH + event.len();
                let mut is_mark = false;
                // A subscription to a key drops the events of other keys, and strips the prefix of its own.
                let json = match &self.event_prefix {
                    None => event,
                    // The leader publishes an empty event to report a gap to the subscribers of all keys.
                    Some(_) if event.is_empty() => return Poll::Ready(Err(Gap::LeaderLost)),
                    Some(own_prefix) => match split_key(event) {
                        None => event,
                        Some((prefix, json)) if prefix == own_prefix => json,
                        Some((prefix, json)) if is_mark_of(prefix, own_prefix) => {
                            is_mark = true;
                            json
                        }
                        Some(_) => continue,
                    },
                };
                return Poll::Ready(Ok(RawEvent { sequence, json: *offset - json.len()..*offset, is_mark }));
            }

            // The current batch is used up. Go on with the next item that was copied from the shared buffer.
            *batch = Batch::default();
            *offset = 0;
            if let Some(item) = self.local_items.next() {
                let (fence, batch) = item?;
                if self.key_guard.as_ref().is_none_or(|key_guard| key_guard.is_applied_to(&batch)) {
                    self.current = CurrentBatch { fence, batch, offset: 0 };
                } else if batch.has_gap() {
                    // A shard whose entities have moved says so only once, and then stays silent.
                    return Poll::Ready(Err(Gap::LeaderLost));
                }
                continue;
            }

            ready!(self.poll_refill(cx))?;
        }
    }

    /// Copies the next items of the shared buffer to `local_items`. Returns a gap if items were evicted
    /// before this subscriber has read them.
    fn poll_refill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Gap>> {
        let next = self.next;
        let pending_read = self.pending_read.get_or_insert_with(|| {
            let buffer = self.relay.items.clone();
            let woken = self.key_guard.as_ref().and_then(|key| key.sleep(&buffer, next, &self.cursor));
            async move {
                let from = if let Some(woken) = woken { woken.await.unwrap_or(next) } else { next };
                buffer
                    .read(from, READ_BYTES, |first, entries| Copied {
                        next: first + entries.len() as u64,
                        has_lagged: first != from,
                        items: entries.map(|entry| entry.item.clone()).collect(),
                    })
                    .await
            }
            .boxed()
        });
        let Copied { items, next, has_lagged } = ready!(pending_read.poll_unpin(cx));
        self.pending_read = None;
        self.next = next;
        self.local_items = items.into_iter();
        self.cursor.set(self.next);
        Poll::Ready(if has_lagged { Err(Gap::Lagged) } else { Ok(()) })
    }
}

impl<T: DeserializeOwned + Send + 'static> Stream for Subscription<T> {
    type Item = Result<Event<T>, Gap>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_recv(cx).map(Some)
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Subscription({})", self.relay.target.name)
    }
}
