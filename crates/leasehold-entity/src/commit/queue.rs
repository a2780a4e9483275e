//! Decides which commits or reads go into the next batch. Those of one key and sort keep their order.
//!
//! Kinds take turns, and so do the sorts of work of a kind, and the shards within a sort. The keys of a batch that has failed are
//! *suspects*. They go in batches of their own, which alternate with the others, and get smaller with each failure, until the cause
//! stands alone.

use super::{
    Sort,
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

/// The pause of a suspect doubles with each time that it fails alone.
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// A key whose failures are slow pauses up to three times as long as they take, but no longer than this.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);
/// How long a key that has failed alone stays a suspect.
const REMEMBER_FOR: Duration = Duration::from_mins(1);
/// If so many keys fail alone, and none succeeds, the cause is the database.
const WIDESPREAD: usize = 3;
/// A smaller half would not be worth a request of its own.
const LEAST_HALF: usize = 16;

pub(crate) trait Item {
    fn kind(&self) -> &Arc<str>;
    fn lease(&self) -> &str;
    fn key(&self) -> &Arc<str>;
    fn sort(&self) -> Sort;
    /// Zero if it concerns only the owner row. Its success then says nothing about the rows of keys.
    fn size(&self) -> usize;
    fn is_blocked(&self) -> bool {
        false
    }
}

/// Why a batch has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// An empty request has failed too.
    Outage,
    /// The database has refused a row.
    Row,
    /// The disk is full, for all keys and all replicas.
    Full,
    Unknown,
}

pub(crate) struct Queue<'a, T> {
    arrivals: &'a mut UnboundedReceiver<T>,
    pub(crate) check: Check,
    arrived: Vec<T>,
    /// By kind, sort and lease.
    waiting: Lanes<Lanes<Lanes<VecDeque<T>>>>,
    /// By kind and key.
    suspects: LinkedHashMap<(Arc<str>, Arc<str>), Suspect<T>>,
    /// The kind of the latest batch of suspects, and whether they are next.
    turn: (Option<Arc<str>>, bool),
    limit: Limit,
    short_limit: ShortLimit,
    successes: u64,
    failures: u64,
    /// How many items of the latest failure may go together.
    piece: usize,
}

pub(crate) struct Suspect<T> {
    items: VecDeque<T>,
    pauses_until: Instant,
    /// The counts of the queue at its latest failure. `failures` is 0 if there was none since its latest success.
    successes: u64,
    failures: u64,
    /// How many items may go together with its own, if a row of its latest batch was refused. Other failures may have passed.
    piece: usize,
    pub(crate) failed_alone: u32,
    /// Whether it has failed alone before and after the success of another key.
    pub(crate) is_cause: bool,
}

impl<'a, T: Item> Queue<'a, T> {
    pub(crate) fn new(arrivals: &'a mut UnboundedReceiver<T>, check: Check, most: usize) -> Self {
        let (arrived, waiting, suspects, turn) = Default::default();
        let (limit, short_limit) = (Limit::new(most), ShortLimit::new());
        Self {
            arrivals,
            check,
            arrived,
            waiting,
            suspects,
            turn,
            limit,
            short_limit,
            successes: 0,
            failures: 0,
            piece: 0,
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.arrivals.is_closed()
    }

    pub(crate) fn has_suspects(&self) -> bool {
        self.suspects.values().any(|suspect| !suspect.items.is_empty())
    }

    /// Waits until there may be another batch, or at most `until`. Returns false if there will be none.
    pub(crate) async fn wait(&mut self, until: Option<Instant>) -> bool {
        let pauses = self.suspects.values().filter_map(|suspect| {
            let soon = Instant::now() + PAUSE.1;
            Some(if suspect.items.front()?.is_blocked() { soon } else { suspect.pauses_until.min(soon) })
        });
        let (until, arrival) =
            (pauses.chain(until).min(), self.arrivals.recv_many(&mut self.arrived, usize::MAX));
        match until {
            Some(until) => timeout_at(until, arrival).await != Ok(0),
            None => arrival.await > 0,
        }
    }

    fn receive(&mut self) {
        let count = self.arrivals.len();
        self.arrived.reserve(count);
        self.arrived.extend((0..count).map_while(|_| self.arrivals.try_recv().ok()));
    }

    fn enter_lanes(&mut self) {
        for item in self.arrived.drain(..) {
            self.waiting.lane(item.kind()).lane(item.sort().name()).lane(item.lease()).push_back(item);
        }
    }

    /// It is empty if nothing can be sent now.
    pub(crate) fn next(&mut self) -> Vec<T> {
        self.next_beside(usize::MAX)
    }

    /// Like [`next`](Self::next), while `answered` items go back to their senders, who may send again. The batch has at most half
    /// of all these items. Otherwise the senders and the database would take turns, and each would idle while the other works.
    pub(crate) fn next_beside(&mut self, answered: usize) -> Vec<T> {
        self.receive();
        let is_remembered =
            |key: &Suspect<T>| key.failed_alone > 0 && key.pauses_until.elapsed() < REMEMBER_FOR;
        self.suspects.retain(|_, key| !key.items.is_empty() || is_remembered(key));
        let calls = self.arrived.iter().filter(|item| item.sort() == Sort::Call).count();
        if calls > 0 {
            self.short_limit.note_call();
        }
        if self.suspects.is_empty()
            && self.waiting.0.is_empty()
            && total_size(&self.arrived) <= self.limit.get()
            && self.arrived.len() - calls <= self.short_limit.get().max(calls)
        {
            let count = self.arrived.len();
            let half = count.saturating_add(answered).div_ceil(2).max(LEAST_HALF);
            let rest = self.arrived.split_off(half.min(count));
            return std::mem::replace(&mut self.arrived, rest);
        }
        self.enter_lanes();
        let mut batch = if self.turn.1 { self.next_suspects() } else { Vec::new() };
        self.turn.1 = false;
        if batch.is_empty() {
            batch = self.next_waiting();
            self.turn.1 = !batch.is_empty();
        }
        if batch.is_empty() { self.next_suspects() } else { batch }
    }

    fn next_waiting(&mut self) -> Vec<T> {
        let (mut batch, mut size, short) = (Vec::new(), 0, self.short_limit.get());
        let lanes = self.waiting.all().filter_map(|kind| kind.0.get_mut(Sort::Call.name()));
        let mut calls: usize = lanes.flat_map(|(_, leases)| leases.all()).map(|items| items.len()).sum();
        while size < self.limit.get()
            && (size < short || calls > 0)
            && let Some(item) = self.waiting.pop(|kind| kind.pop(|sort| sort.pop(VecDeque::pop_front)))
        {
            calls -= usize::from(item.sort() == Sort::Call);
            if item.is_blocked() || !self.suspects.is_empty() && self.suspects.contains_key(&name_of(&item)) {
                self.suspect(name_of(&item)).items.push_back(item);
            } else {
                size += item.size();
                batch.push(item);
            }
        }
        batch
    }

    fn next_suspects(&mut self) -> Vec<T> {
        let now = Instant::now();
        let is_ready = |key: &Suspect<T>| {
            key.pauses_until <= now && key.items.front().is_some_and(|item| !item.is_blocked())
        };
        let kinds = self.suspects.iter().filter(|(_, key)| is_ready(key)).map(|((kind, _), _)| kind);
        let Some(kind) = kinds.min_by_key(|kind| (Some(*kind) <= self.turn.0.as_ref(), *kind)).cloned()
        else {
            return Vec::new();
        };
        let (mut batch, mut size, mut most) = (Vec::new(), 0, usize::MAX);
        'keys: for (_, key) in self.suspects.iter_mut().filter(|(name, _)| name.0 == kind) {
            while is_ready(key) {
                let piece = if key.failures == self.failures.max(1) { self.piece } else { key.piece };
                let own = key.items[0].size();
                (size, most) = (size + own, most.min(if key.is_cause && own > 0 { 1 } else { piece }));
                if !batch.is_empty() && (batch.len() >= most || size > self.limit.get()) {
                    break 'keys;
                }
                batch.extend(key.items.pop_front());
            }
        }
        self.turn.0 = Some(kind);
        batch
    }

    fn suspect(&mut self, name: (Arc<str>, Arc<str>)) -> &mut Suspect<T> {
        if !self.suspects.contains_key(&name) {
            let (items, pauses_until) = (VecDeque::new(), Instant::now());
            let new = Suspect {
                items,
                pauses_until,
                successes: 0,
                failures: 0,
                piece: usize::MAX,
                failed_alone: 0,
                is_cause: false,
            };
            self.suspects.insert(name.clone(), new);
        }
        &mut self.suspects[&name]
    }

    /// Takes back items of the latest batch. Their keys go to the end of the suspects.
    pub(crate) fn put_back(&mut self, items: Vec<T>) {
        for item in &items {
            self.suspect(name_of(item));
            self.suspects.to_back(&name_of(item));
        }
        for item in items.into_iter().rev() {
            self.suspect(name_of(&item)).items.push_front(item);
        }
    }

    /// Removes the items that are `wanted`. Those of one key are looked at in their order.
    pub(crate) fn extract(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Vec<T> {
        self.receive();
        self.enter_lanes();
        let lanes = self.waiting.all().flat_map(Lanes::all).flat_map(Lanes::all);
        let mut found = Vec::new();
        for items in self.suspects.values_mut().map(|key| &mut key.items).chain(lanes) {
            let mut all = Vec::from(std::mem::take(items));
            found.extend(all.extract_if(.., |item| wanted(item)));
            *items = all.into();
        }
        found
    }

    pub(crate) fn succeeded(&mut self, batch: &[T], took: Duration) {
        let mut sized = batch.iter().filter(|item| item.size() > 0).peekable();
        if sized.peek().is_some() {
            self.successes += 1;
            self.check.record(None);
            self.limit.adapt(total_size(batch), sized.nth(1).is_none(), took);
            self.short_limit.adapt(total_size(batch), took, &self.limit);
        }
        for item in if self.suspects.is_empty() { &[] } else { batch } {
            let Some(key) = self.suspects.to_back(&name_of(item)) else { continue };
            (key.failures, key.piece) = (0, usize::MAX);
            if item.size() > 0 {
                (key.failed_alone, key.is_cause) = (0, false);
            }
        }
    }

    /// Takes back a batch. If it had only one item, returns its key.
    pub(crate) fn failed(
        &mut self,
        batch: Vec<T>,
        took: Duration,
        cause: Cause,
        why: &str,
    ) -> Option<&mut Suspect<T>> {
        let has_failed = |item| self.suspects.get(&name_of(item)).is_some_and(|key| key.failures > 0);
        // Once, the batch is not blamed for an outage, or for a failure that costs little.
        let is_excused = cause == Cause::Full
            || !batch.iter().any(has_failed)
                && (cause == Cause::Outage || cause == Cause::Unknown && took < BUDGET);
        let alone = (batch.len() == 1).then(|| name_of(&batch[0]));
        if !is_excused && cause != Cause::Row && alone.is_none() && total_size(&batch) > 0 {
            self.limit.shrink(total_size(&batch), took);
        }
        self.failures += 1;
        // Suspects go kind by kind, which splits a mixed batch already.
        let is_mixed = batch.iter().any(|item| item.kind() != batch[0].kind());
        self.piece = if is_excused || is_mixed { batch.len() } else { batch.len().div_ceil(4) };
        let (now, successes, failures) = (Instant::now(), self.successes, self.failures);
        let piece = if cause == Cause::Row { self.piece } else { usize::MAX };
        for item in &batch {
            let key = self.suspect(name_of(item));
            key.piece = piece;
            let mut pause = PAUSE.0.saturating_mul(1 << key.failed_alone.min(16)).min(PAUSE.1);
            if alone.is_some() {
                pause = pause.max(took * key.failed_alone.min(3)).min(LONGEST_PAUSE);
                key.is_cause |= cause == Cause::Row || key.failed_alone > 0 && key.successes < successes;
                key.failed_alone = key.failed_alone.saturating_add(1);
                if key.failed_alone == 3 && cause == Cause::Unknown {
                    tracing::warn!(target: TARGET, lease = item.lease(), error = why, "the requests for one key keep failing");
                }
            }
            (key.pauses_until, key.successes, key.failures) = (now + pause, successes, failures);
        }
        self.put_back(batch);
        if cause == Cause::Full {
            self.check.record_shared(why);
        } else if cause != Cause::Row {
            self.check.record((cause == Cause::Outage || self.is_widespread()).then_some(why));
        }
        self.suspects.get_mut(&alone?)
    }

    pub(crate) fn is_widespread(&self) -> bool {
        let counts =
            |key: &&Suspect<T>| key.failed_alone > 0 && !key.is_cause && key.successes == self.successes;
        self.suspects.values().filter(counts).nth(WIDESPREAD - 1).is_some()
    }
}

impl<T> Suspect<T> {
    pub(crate) fn first(&mut self) -> &mut T {
        &mut self.items[0]
    }
}

fn name_of(item: &impl Item) -> (Arc<str>, Arc<str>) {
    (item.kind().clone(), item.key().clone())
}

fn total_size(items: &[impl Item]) -> usize {
    items.iter().map(Item::size).sum()
}

/// Deficit round robin: after an item of size n, a lane passes n − 1 turns.
#[derive(Default)]
struct Lanes<L>(LinkedHashMap<Box<str>, (usize, L)>);

impl<L: Default> Lanes<L> {
    fn lane(&mut self, name: &str) -> &mut L {
        if !self.0.contains_key(name) {
            self.0.insert(name.into(), Default::default());
        }
        &mut self.0[name].1
    }

    fn all(&mut self) -> impl Iterator<Item = &mut L> {
        self.0.values_mut().map(|(_, lane)| lane)
    }

    fn pop<T: Item>(&mut self, pop: impl Fn(&mut L) -> Option<T>) -> Option<T> {
        loop {
            let (name, (debt, mut lane)) = self.0.pop_front()?;
            if debt > 0 {
                self.0.insert(name, (debt - 1, lane));
            } else if let Some(item) = pop(&mut lane) {
                self.0.insert(name, (item.size().saturating_sub(1), lane));
                return Some(item);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commit::health::Health;
    use tokio::{sync::mpsc::unbounded_channel, time::sleep};

    struct Write(Arc<str>, Arc<str>, usize);

    impl Item for Write {
        fn kind(&self) -> &Arc<str> {
            &self.0
        }

        fn lease(&self) -> &str {
            &self.0
        }

        fn key(&self) -> &Arc<str> {
            &self.1
        }

        fn sort(&self) -> Sort {
            Sort::Call
        }

        fn size(&self) -> usize {
            self.2
        }
    }

    /// When the last write of each kind ends, in seconds. A request takes `latency`, and `each` per unit, or fails after 5 s.
    async fn serve(latency: u64, each: u64, writes: &[(&str, usize, usize)]) -> Vec<u64> {
        let ((sender, mut arrivals), began) = (unbounded_channel(), Instant::now());
        let (mut queue, mut ends) =
            (Queue::new(&mut arrivals, Health::start().check(""), 1024), vec![0; writes.len()]);
        for &(kind, count, size) in writes {
            (0..count).for_each(|key| sender.send(Write(kind.into(), key.to_string().into(), size)).unwrap());
        }
        loop {
            let batch = queue.next();
            let took = Duration::from_millis(latency + each * total_size(&batch) as u64).min(10 * BUDGET);
            if batch.is_empty() && !queue.has_suspects() {
                return ends;
            }
            sleep(took).await;
            if took == 10 * BUDGET {
                queue.failed(batch, took, Cause::Unknown, "");
                continue;
            }
            queue.succeeded(&batch, took);
            for write in batch {
                ends[writes.iter().position(|of| *of.0 == *write.0).unwrap()] = began.elapsed().as_secs();
            }
        }
    }

    #[tokio::test]
    async fn callers_that_wait_for_their_answers_settle_into_two_equal_batches() {
        let (sender, mut arrivals) = unbounded_channel();
        let mut queue = Queue::new(&mut arrivals, Health::start().check(""), 1024);
        (0..63).for_each(|key| sender.send(Write("".into(), key.to_string().into(), 1)).unwrap());
        let mut answered = vec![Write("".into(), "63".into(), 1)];
        for first in [0, 32, 0, 32] {
            let batch = queue.next_beside(answered.len());
            assert!(batch.iter().map(|write| write.1.parse()).eq((first..first + 32).map(Ok)));
            std::mem::replace(&mut answered, batch).into_iter().for_each(|write| sender.send(write).unwrap());
        }
    }

    /// The refused rows keep coming back, as locked timers do.
    #[tokio::test(start_paused = true)]
    async fn a_key_among_many_whose_rows_are_refused_gets_through_after_few_batches() {
        let (sender, mut arrivals) = unbounded_channel();
        let mut queue = Queue::new(&mut arrivals, Health::start().check(""), 1024);
        (0..=100).for_each(|key| sender.send(Write("".into(), key.to_string().into(), 1)).unwrap());
        for _ in 0..200 {
            sleep(PAUSE.0).await;
            let batch = queue.next();
            if matches!(&batch[..], [alone] if &*alone.1 == "70") {
                return;
            }
            queue.failed(batch, PAUSE.0, Cause::Row, "");
        }
        panic!("it was never tried alone");
    }

    #[tokio::test(start_paused = true)]
    async fn large_writes_over_a_slow_link_share_it_and_latency_alone_keeps_batches_large() {
        // 200 s of large writes, and 1.6 s of small ones.
        let ends = serve(1, 16, &[("large", 200, 62), ("small", 100, 1)]).await;
        assert!(ends[0] <= 210 && ends[1] <= 18, "{ends:?}");
        // Eight batches, and one that measures the latency.
        assert_eq!(serve(2000, 0, &[("small", 8192, 1)]).await, [18]);
    }
}
