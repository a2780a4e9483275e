//! Decides which items go into the next batch. The batcher has one queue for changes, and the reader has one
//! for reads.
//!
//! The user of a queue has one batch in flight. It takes the [next](Queue::next) batch, sends it, and reports
//! that it has [succeeded](Queue::succeeded) or [failed](Queue::failed). The items of one key and
//! [`WorkClass`] always keep their order.
//!
//! ```text
//! channel ──► arrived ──────────────────────────► batch ──► succeeded
//!                │                                 ▲ ▲ │
//!                └──► lanes ───────────────────────┘ │ │ failed
//!                       │ its key is isolated,       │ ▼
//!                       └─ or it is blocked ───► isolated keys
//! ```
//!
//! **Without a backlog**, the items go out in the order of their arrival.
//!
//! **With a backlog**, they wait in [`Lanes`]. These serve the *kinds* (types of entities) round-robin, and
//! likewise the classes of work within a kind, and the shards within a class. So no backlog starves the
//! others. [`Limit`] bounds the duration of a batch, and [`ShortLimit`] keeps batches of background work
//! short, so that a new call does not wait long.
//!
//! **A batch fails as a whole**, and the database does not say which key is the cause. So all keys of that
//! batch are *isolated*:
//!
//! 1. Their items, including later arrivals, are sent in separate batches. These alternate with ordinary
//!    batches, so other keys keep making progress.
//! 2. Each failure splits the batch further, until an item fails alone. After a refused row, 100 items go in
//!    batches of 25, then 7, 2 and 1. The quarters that have not been tried keep their size.
//! 3. A key that fails alone pauses for longer each time. If the database has refused its row, or other keys
//!    succeed between its failures, it is a known *culprit*. The queue retries for ever; its user decides
//!    when to give an item up.
//! 4. A key leaves the isolation when it has no items left. One that has failed alone stays for a while,
//!    unless it succeeds.

#[cfg(test)]
mod tests;

use super::{
    WorkClass,
    health::Check,
    limit::{BUDGET, Limit, ShortLimit},
};
use crate::TARGET;
use hashlink::LinkedHashMap;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc::UnboundedReceiver,
    time::{Instant, timeout_at},
};

/// A key's initial pause after a failure. It is short, because most keys of a failed batch are not at fault.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The limit of a key's backoff, which doubles each time that the key fails alone. Only slow failures lead to
/// a longer pause. Other requests to the database are retried at the same pace.
const LONGEST_BACKOFF: Duration = Duration::from_millis(500);
/// The maximum ratio of a key's pause to the duration of its failed request. A key whose requests keep
/// failing after 2 s pauses for 6 s, so it blocks other keys for only a quarter of the time.
const SLOW_PAUSE_FACTOR: u32 = 3;
/// The limit of the pause after slow failures: three times the 5 s after which a request times out by
/// default.
const LONGEST_SLOW_PAUSE: Duration = Duration::from_secs(15);
/// How long a key that has failed alone stays isolated without items, so that its next item does not fail an
/// ordinary batch.
const IDLE_ISOLATION_PERIOD: Duration = Duration::from_mins(1);
/// Into how many batches a failed one is split. With quarters, five rounds find one item among the 1,024 of a
/// full batch.
const SPLIT_FACTOR: usize = 4;
/// The log warns when a key has failed alone this many times. A single failure may be chance.
const WARN_AFTER_FAILURES: u32 = 3;
/// If this many keys fail alone, and none succeeds, the database is blamed. One or two keys may just have bad
/// rows.
const WIDESPREAD_KEYS: usize = 3;
/// A batch is not halved below this many items. A smaller half would not be worth a request of its own.
const MIN_HALF_BATCH: usize = 16;

/// A change or a read of one key.
pub(crate) trait Item {
    fn kind(&self) -> &Arc<str>;

    /// The name of the shard's *owner row*, which records who may write the shard.
    fn lease(&self) -> &str;

    fn key(&self) -> &Arc<str>;

    fn class(&self) -> WorkClass;

    /// How much of a batch's limit the item uses. An item that concerns only the owner row has the size 0,
    /// and its success says nothing about the rows of keys.
    fn size(&self) -> usize;

    /// Whether the item must not be sent now, as while an earlier commit of its shard is in doubt. It then
    /// waits with the isolated keys, even if it has never failed.
    fn is_blocked(&self) -> bool {
        false
    }
}

/// Why a batch has failed. The queue's user sends an empty request to tell an outage from a bad batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// An empty request has failed too.
    Outage,
    /// The database has refused a row.
    Row,
    /// The disk is full, for all keys and all replicas.
    Full,
    /// The database answers an empty request. The batch may be too large, have a bad row, or have had bad
    /// luck.
    Unknown,
}

/// The items that wait for a batch. The module documentation explains how they are scheduled.
pub(crate) struct Queue<'a, T> {
    /// The channel of new items. It is borrowed, so that it outlasts a panic of the queue's task.
    items_rx: &'a mut UnboundedReceiver<T>,
    /// Takes the successes and failures as evidence for the health of the replica.
    pub(crate) check: Check,
    /// The items that have left the channel, and are in no lane yet.
    arrived: Vec<T>,
    /// The backlog, by kind, then by class, then by lease.
    waiting: Lanes<Lanes<Lanes<VecDeque<T>>>>,
    /// The isolated keys. A key that has just been tried is at the end.
    isolated: LinkedHashMap<KeyName, IsolatedKey<T>>,
    /// Whether the isolated keys have the first choice of the next batch.
    are_isolated_next: bool,
    /// The kind of the latest batch of isolated keys.
    last_isolated_kind: Option<Arc<str>>,
    limit: Limit,
    short_limit: ShortLimit,
    /// How many batches with rows of keys have succeeded. This shows whether other keys have succeeded since
    /// an isolated key last failed.
    successes: u64,
    /// How many batches have failed. This is also the number of the latest failure.
    failures: u64,
    /// The maximum number of items in a batch that retries a key from the most recent failed batch.
    max_retry_items: usize,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct KeyName {
    kind: Arc<str>,
    key: Arc<str>,
}

/// A key whose items stay out of the ordinary batches.
pub(crate) struct IsolatedKey<T> {
    items: VecDeque<T>,
    paused_until: Instant,
    /// The number of the latest failure that the key was part of. `None` if it has succeeded since, or has
    /// never failed.
    last_failure: Option<u64>,
    /// The queue's count of successes at the key's latest failure.
    successes_at_failure: u64,
    /// The maximum number of items in a batch with this key. It replaces `Queue::max_retry_items` once a
    /// later batch has failed. It is unlimited unless the database refused a row, because other failures may
    /// be transient.
    max_batch_items: usize,
    /// How often the key has failed in a batch of one item, since a request for its rows last succeeded.
    pub(crate) failed_alone: u32,
    /// Whether the key is known to cause failures: the database has refused its row, or it has failed alone
    /// both before and after the success of another key.
    pub(crate) is_culprit: bool,
}

impl<'a, T: Item> Queue<'a, T> {
    /// Creates an empty queue. `max_size` is a soft limit for the sum of the [sizes](Item::size) in a batch:
    /// the last item may exceed it.
    pub(crate) fn new(items_rx: &'a mut UnboundedReceiver<T>, check: Check, max_size: usize) -> Self {
        Self {
            items_rx,
            check,
            arrived: Vec::new(),
            waiting: Lanes::default(),
            isolated: LinkedHashMap::default(),
            are_isolated_next: false,
            last_isolated_kind: None,
            limit: Limit::new(max_size),
            short_limit: ShortLimit::new(),
            successes: 0,
            failures: 0,
            max_retry_items: 0,
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.items_rx.is_closed()
    }

    pub(crate) fn has_isolated_items(&self) -> bool {
        self.isolated.values().any(|key| !key.items.is_empty())
    }

    /// Waits until an item arrives, an isolated key may be ready, or `until` has come. Returns false if the
    /// channel is closed.
    pub(crate) async fn wait(&mut self, until: Option<Instant>) -> bool {
        let poll_times = self.isolated.values().filter_map(IsolatedKey::next_poll_at);
        let deadline = poll_times.chain(until).min();
        // Only a closed channel yields 0 items.
        let recv = self.items_rx.recv_many(&mut self.arrived, usize::MAX);
        match deadline {
            Some(deadline) => match timeout_at(deadline, recv).await {
                Ok(count) => count > 0,
                Err(_elapsed) => true,
            },
            None => recv.await > 0,
        }
    }

    /// Takes the next batch. It is empty if nothing can be sent now.
    pub(crate) fn next(&mut self) -> Vec<T> {
        // `usize::MAX` keeps the batch from being halved.
        self.next_pipelined(usize::MAX)
    }

    /// Like [`next`](Self::next), for a caller that answers the previous batch while this one is in flight.
    /// The senders of those `answered` items may soon send again, so this aims at two batches of equal size.
    pub(crate) fn next_pipelined(&mut self, answered: usize) -> Vec<T> {
        self.receive();
        self.isolated.retain(|_, key| key.stays_isolated());
        let calls = self.arrived.iter().filter(|item| item.class() == WorkClass::Call).count();
        if calls > 0 {
            self.short_limit.note_call();
        }
        if self.can_skip_lanes(calls) {
            return self.next_arrived(answered);
        }
        self.enter_lanes();

        // Isolated and ordinary batches alternate. If one side has nothing to send, the other goes again.
        if self.are_isolated_next {
            self.are_isolated_next = false;
            let batch = self.next_isolated();
            if !batch.is_empty() {
                return batch;
            }
        }
        let batch = self.next_waiting();
        if batch.is_empty() {
            return self.next_isolated();
        }
        self.are_isolated_next = true;
        batch
    }

    /// Moves the items that are in the channel now to `arrived`.
    fn receive(&mut self) {
        let count = self.items_rx.len();
        self.arrived.reserve(count);
        for _ in 0..count {
            let Ok(item) = self.items_rx.try_recv() else { break };
            self.arrived.push(item);
        }
    }

    /// Returns whether fair scheduling can be skipped, because there is no backlog and all new items fit into
    /// one batch. `calls` is the number of new items of class [`WorkClass::Call`].
    fn can_skip_lanes(&self, calls: usize) -> bool {
        let others = self.arrived.len() - calls;
        self.isolated.is_empty()
            && self.waiting.is_empty()
            && total_size(&self.arrived) <= self.limit.get()
            // Background items delay the calls in their batch. Allow them only up to the short limit or the
            // number of calls, whichever is greater.
            && others <= self.short_limit.get().max(calls)
    }

    /// Takes the oldest new items, up to half of the items in circulation (new plus `answered`). If one batch
    /// had them all, the senders and the database would take turns, and each would idle while the other
    /// works.
    fn next_arrived(&mut self, answered: usize) -> Vec<T> {
        let count = self.arrived.len();
        let in_circulation = count.saturating_add(answered);
        let half = in_circulation.div_ceil(2).max(MIN_HALF_BATCH);
        let rest = self.arrived.split_off(half.min(count));
        std::mem::replace(&mut self.arrived, rest)
    }

    /// Sorts the arrived items into their lanes.
    fn enter_lanes(&mut self) {
        for item in self.arrived.drain(..) {
            let kind_lanes = self.waiting.lane(item.kind());
            let class_lanes = kind_lanes.lane(item.class().name());
            let shard_items = class_lanes.lane(item.lease());
            shard_items.push_back(item);
        }
    }

    /// Takes an ordinary batch from the lanes. An item that is blocked, or whose key is isolated, moves to
    /// `isolated` instead.
    fn next_waiting(&mut self) -> Vec<T> {
        let mut batch = Vec::new();
        let mut size = 0;
        let short_size = self.short_limit.get();
        let mut waiting_calls = self.count_waiting_calls();
        // A batch grows beyond the short limit only to take in the calls that still wait.
        while size < self.limit.get() && (size < short_size || waiting_calls > 0) {
            let Some(item) = self.pop_waiting() else { break };
            if item.class() == WorkClass::Call {
                waiting_calls -= 1;
            }
            if item.is_blocked() || self.is_isolated(&item) {
                self.isolate(&item).items.push_back(item);
            } else {
                size += item.size();
                batch.push(item);
            }
        }
        batch
    }

    fn count_waiting_calls(&mut self) -> usize {
        let calls_by_kind =
            self.waiting.all().filter_map(|kind_lanes| kind_lanes.get(WorkClass::Call.name()));
        calls_by_kind.flat_map(Lanes::all).map(|shard_items| shard_items.len()).sum()
    }

    /// Takes the first item of the kind, the class and the lease whose turn it is.
    fn pop_waiting(&mut self) -> Option<T> {
        self.waiting.pop(|kind_lanes| kind_lanes.pop(|class_lanes| class_lanes.pop(VecDeque::pop_front)))
    }

    /// Takes a batch from the isolated keys that are ready. They are all of one kind, so that a failing kind
    /// cannot fail the items of another.
    fn next_isolated(&mut self) -> Vec<T> {
        let now = Instant::now();
        let Some(kind) = self.next_isolated_kind(now) else { return Vec::new() };
        let mut batch = Vec::new();
        let mut size = 0;
        // The strictest key of a batch decides how many items it may have.
        let mut max_items = usize::MAX;
        'keys: for (_, key) in self.isolated.iter_mut().filter(|(name, _)| name.kind == kind) {
            while key.is_ready(now) {
                let item_size = key.items[0].size();
                let key_limit = if key.is_culprit && item_size > 0 {
                    // A key that is known to cause failures goes alone, so that it cannot fail the others.
                    1
                } else if key.last_failure == Some(self.failures) {
                    self.max_retry_items
                } else {
                    key.max_batch_items
                };
                max_items = max_items.min(key_limit);
                size += item_size;
                let fits = batch.len() < max_items && size <= self.limit.get();
                // The first item goes in any case, or a large one would never be sent.
                if !fits && !batch.is_empty() {
                    break 'keys;
                }
                if let Some(item) = key.items.pop_front() {
                    batch.push(item);
                }
            }
        }
        self.last_isolated_kind = Some(kind);
        batch
    }

    /// Chooses the kind of the next isolated batch. The kinds with a key that is ready take turns, in the
    /// order of their names.
    fn next_isolated_kind(&self, now: Instant) -> Option<Arc<str>> {
        let ready = self.isolated.iter().filter(|(_, key)| key.is_ready(now));
        let kinds = ready.map(|(name, _)| &name.kind);
        let has_had_turn =
            |kind: &Arc<str>| self.last_isolated_kind.as_ref().is_some_and(|last| kind <= last);
        kinds.min_by_key(|kind| (has_had_turn(kind), *kind)).cloned()
    }

    fn is_isolated(&self, item: &T) -> bool {
        // The first test saves building a name for each item while nothing fails.
        !self.isolated.is_empty() && self.isolated.contains_key(&KeyName::of(item))
    }

    /// Isolates the key of an item, unless it is isolated already. The item itself is not added.
    fn isolate(&mut self, item: &T) -> &mut IsolatedKey<T> {
        let name = KeyName::of(item);
        if !self.isolated.contains_key(&name) {
            self.isolated.insert(name.clone(), IsolatedKey::new());
        }
        &mut self.isolated[&name]
    }

    /// Takes back items of the latest batch, and isolates their keys. The items go ahead of the later items
    /// of their keys, and the keys go behind the other isolated keys.
    pub(crate) fn put_back(&mut self, items: Vec<T>) {
        for item in &items {
            self.isolate(item);
            self.isolated.to_back(&KeyName::of(item));
        }
        for item in items.into_iter().rev() {
            self.isolate(&item).items.push_front(item);
        }
    }

    /// Removes and returns the items that match `predicate`, wherever they wait. Those of one key are visited
    /// in order.
    pub(crate) fn extract(&mut self, mut predicate: impl FnMut(&T) -> bool) -> Vec<T> {
        self.receive();
        self.enter_lanes();
        // The isolated items of a key are older than its items in the lanes.
        let isolated_items = self.isolated.values_mut().map(|key| &mut key.items);
        let lane_items = self.waiting.all().flat_map(Lanes::all).flat_map(Lanes::all);
        let mut extracted_items = Vec::new();
        for items in isolated_items.chain(lane_items) {
            let mut remaining_items = Vec::from(std::mem::take(items));
            extracted_items.extend(remaining_items.extract_if(.., |item| predicate(item)));
            *items = remaining_items.into();
        }
        extracted_items
    }

    /// Resets the batch limits of the isolated keys in `batch`. If it has items with a non-zero size, this
    /// also clears the failure counts of their keys, adapts the limits to `took`, and reports a success to
    /// the health check.
    pub(crate) fn succeeded(&mut self, batch: &[T], took: Duration) {
        // Stop counting at two, because it only matters whether there are none, one or several.
        let items_with_rows = batch.iter().filter(|item| item.size() > 0).take(2).count();
        if items_with_rows > 0 {
            let size = total_size(batch);
            self.successes += 1;
            self.check.record_success();
            self.limit.adapt(size, items_with_rows, took);
            self.short_limit.adapt(size, took, &self.limit);
        }
        if self.isolated.is_empty() {
            return;
        }
        for item in batch {
            // The key goes to the end, so that the other isolated keys get their turn.
            let Some(key) = self.isolated.to_back(&KeyName::of(item)) else { continue };
            key.last_failure = None;
            key.max_batch_items = usize::MAX;
            if item.size() > 0 {
                key.failed_alone = 0;
                key.is_culprit = false;
            }
        }
    }

    /// Takes back a failed batch, isolates and pauses its keys, and informs the health check. Shrinks the
    /// limit if the batch may have been too large.
    ///
    /// If the batch had only one item, returns its key, so that the caller can decide to give the item up.
    pub(crate) fn failed(
        &mut self,
        batch: Vec<T>,
        took: Duration,
        cause: Cause,
        why: &str,
    ) -> Option<&mut IsolatedKey<T>> {
        let should_retry_whole = self.should_retry_whole(&batch, took, cause);
        let lone_key = match &batch[..] {
            [item] => Some(KeyName::of(item)),
            _ => None,
        };
        let size = total_size(&batch);
        // The size is not the cause if a row was refused, or if the batch cannot get smaller.
        let may_be_too_large = cause != Cause::Row && lone_key.is_none() && size > 0;
        if !should_retry_whole && may_be_too_large {
            self.limit.shrink(size, took);
        }
        self.failures += 1;
        // A batch of several kinds needs no further split yet, because isolated keys are retried kind by
        // kind.
        let is_mixed = batch.iter().any(|item| item.kind() != batch[0].kind());
        self.max_retry_items =
            if should_retry_whole || is_mixed { batch.len() } else { batch.len().div_ceil(SPLIT_FACTOR) };
        self.pause_keys(&batch, took, cause, why);
        self.put_back(batch);
        self.report_failure(cause, why);
        self.isolated.get_mut(&lone_key?)
    }

    /// Whether a failed batch should be retried as it is, without splitting it or shrinking the limit.
    fn should_retry_whole(&self, batch: &[T], took: Duration, cause: Cause) -> bool {
        let has_failed_before =
            |item| self.isolated.get(&KeyName::of(item)).is_some_and(|key| key.last_failure.is_some());
        let is_first_failure = || !batch.iter().any(has_failed_before);
        match cause {
            Cause::Full => true,
            Cause::Row => false,
            // Retry whole only once, or a batch that causes the outage would never be split.
            Cause::Outage => is_first_failure(),
            // After a quick failure, a second attempt costs little.
            Cause::Unknown => is_first_failure() && took < BUDGET,
        }
    }

    /// Records the latest failure in each key of its batch, and sets the pause of that key. A key that has
    /// failed alone may also be marked as a culprit, and logged.
    fn pause_keys(&mut self, batch: &[T], took: Duration, cause: Cause, why: &str) {
        let now = Instant::now();
        let successes = self.successes;
        let failure = self.failures;
        let max_batch_items = if cause == Cause::Row { self.max_retry_items } else { usize::MAX };
        for item in batch {
            let key = self.isolate(item);
            let mut pause = key.backoff();
            if batch.len() == 1 {
                let slow_pause = took * key.failed_alone.min(SLOW_PAUSE_FACTOR);
                pause = pause.max(slow_pause).min(LONGEST_SLOW_PAUSE);
                let have_others_succeeded = key.failed_alone > 0 && key.successes_at_failure < successes;
                if cause == Cause::Row || have_others_succeeded {
                    key.is_culprit = true;
                }
                key.failed_alone = key.failed_alone.saturating_add(1);
                if key.failed_alone == WARN_AFTER_FAILURES && cause == Cause::Unknown {
                    tracing::warn!(
                        target: TARGET, lease = item.lease(), error = why,
                        "the requests for one key keep failing"
                    );
                }
            }
            key.paused_until = now + pause;
            key.last_failure = Some(failure);
            key.successes_at_failure = successes;
            key.max_batch_items = max_batch_items;
        }
    }

    /// Tells the health check what a failure shows about the database. Trouble with single keys must not make
    /// the replica unfit.
    fn report_failure(&self, cause: Cause, why: &str) {
        match cause {
            Cause::Full => self.check.record_shared_failure(why),
            Cause::Row => {}
            Cause::Outage => self.check.record_failure(why),
            Cause::Unknown if self.is_widespread() => self.check.record_failure(why),
            // The database has answered the empty request, and too few keys fail to blame it.
            Cause::Unknown => self.check.record_success(),
        }
    }

    /// Whether several keys that are not known culprits have failed alone since the latest success.
    pub(crate) fn is_widespread(&self) -> bool {
        let is_unexplained = |key: &&IsolatedKey<T>| {
            key.failed_alone > 0 && !key.is_culprit && key.successes_at_failure == self.successes
        };
        self.isolated.values().filter(is_unexplained).take(WIDESPREAD_KEYS).count() == WIDESPREAD_KEYS
    }
}

impl KeyName {
    fn of(item: &impl Item) -> Self {
        Self { kind: item.kind().clone(), key: item.key().clone() }
    }
}

impl<T: Item> IsolatedKey<T> {
    fn new() -> Self {
        Self {
            items: VecDeque::new(),
            paused_until: Instant::now(),
            last_failure: None,
            successes_at_failure: 0,
            max_batch_items: usize::MAX,
            failed_alone: 0,
            is_culprit: false,
        }
    }

    /// The oldest item of the key. After [`Queue::failed`], that is the one which has failed. Panics if the
    /// key has no items.
    pub(crate) fn first(&mut self) -> &mut T {
        &mut self.items[0]
    }

    fn is_ready(&self, now: Instant) -> bool {
        self.paused_until <= now && self.items.front().is_some_and(|item| !item.is_blocked())
    }

    fn stays_isolated(&self) -> bool {
        if !self.items.is_empty() {
            return true;
        }
        self.failed_alone > 0 && self.paused_until.elapsed() < IDLE_ISOLATION_PERIOD
    }

    /// When the queue's user should look at this key again, or `None` if it has no items. Nothing signals
    /// that an item was aborted or unblocked, so this polls at least every [`LONGEST_BACKOFF`], even during a
    /// longer pause.
    fn next_poll_at(&self) -> Option<Instant> {
        let soon = Instant::now() + LONGEST_BACKOFF;
        let first = self.items.front()?;
        if first.is_blocked() { Some(soon) } else { Some(self.paused_until.min(soon)) }
    }

    /// The pause after the key's next failure, which doubles each time that it fails alone.
    fn backoff(&self) -> Duration {
        leasehold_core::backoff::doubled(FIRST_PAUSE, self.failed_alone, LONGEST_BACKOFF)
    }
}

fn total_size(items: &[impl Item]) -> usize {
    items.iter().map(Item::size).sum()
}

/// Named lanes that take turns, by deficit round robin: after an item of size n, a lane skips n − 1 turns.
/// So each lane gets the same share of the size, whether its items are large or small. The content of a lane
/// is its items, or further lanes.
#[derive(Default)]
struct Lanes<C> {
    /// The first lane has the next turn.
    by_name: LinkedHashMap<Box<str>, Lane<C>>,
}

#[derive(Default)]
struct Lane<C> {
    turns_to_skip: usize,
    content: C,
}

impl<C: Default> Lanes<C> {
    /// Whether there is no lane. An empty lane still counts, until [`pop`](Self::pop) finds it empty.
    fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The content of a lane, which is added at the end if it is new.
    fn lane(&mut self, name: &str) -> &mut C {
        if !self.by_name.contains_key(name) {
            self.by_name.insert(name.into(), Lane::default());
        }
        &mut self.by_name[name].content
    }

    fn get(&mut self, name: &str) -> Option<&mut C> {
        self.by_name.get_mut(name).map(|lane| &mut lane.content)
    }

    fn all(&mut self) -> impl Iterator<Item = &mut C> {
        self.by_name.values_mut().map(|lane| &mut lane.content)
    }

    /// Takes an item from the lane whose turn it is, by calling `take` on its content. That lane goes to the
    /// end.
    fn pop<T: Item>(&mut self, take: impl Fn(&mut C) -> Option<T>) -> Option<T> {
        loop {
            let (name, mut lane) = self.by_name.pop_front()?;
            if lane.turns_to_skip > 0 {
                lane.turns_to_skip -= 1;
                self.by_name.insert(name, lane);
                continue;
            }
            // An empty lane is not put back.
            let Some(item) = take(&mut lane.content) else { continue };
            lane.turns_to_skip = item.size().saturating_sub(1);
            self.by_name.insert(name, lane);
            return Some(item);
        }
    }
}
