//! Keeps the queues of a node, and carries out what their arbiters decide.
//!
//! A queue is no actor, so that an offer takes no detour. Whoever reports an event locks it, and only sends messages under that lock.

use super::{
    arbiter::{Action, Arbiter, Config, Demand, Key, Novelty},
    choice::LeaseChoice,
    id::{EXTENSION_PRIORITY, QueueId},
    place::Source,
};
use crate::{
    client::{
        messenger::{AfterAnnounce, MessengerMsg},
        store_client::{AcquireMode, READ_WITHIN, StoreClientMsg},
        watcher::Following,
    },
    context::Context,
    support::{
        alarm::Alarm,
        reply::{Callback, Reply},
    },
};
use leasehold_core::{AttemptId, Candidacy, LeaseName, LeaseRecord, Moment, sync::lock};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// At least this many queues are kept while unused, for what they know of their rosters.
const MIN_KEPT: usize = 1_024;

/// One who joins a queue.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) demand: Demand,
    pub(crate) on_offer: Callback<Offer>,
}

/// A caller may ask for the place with this index.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) place: usize,
    pub(crate) mode: AcquireMode,
}

/// The queues of a node.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    map: Mutex<QueueMap>,
    /// Whether the last lease that this node had not seen before was new.
    was_last_new: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct QueueMap {
    /// By roster and last place, because callers of one semaphore may have different limits.
    queues: HashMap<(LeaseName, Option<LeaseName>), Arc<Mutex<Queue>>>,
    /// The size at which unused queues are dropped.
    sweep_at: usize,
}

impl Queues {
    pub(super) fn runner(&self, ctx: &Context, wanted: &LeaseChoice) -> Runner {
        let mut map = lock(&self.map);
        if map.queues.len() >= map.sweep_at.max(MIN_KEPT) {
            map.queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            map.sweep_at = map.queues.len() * 2;
        }
        let entry = map.queues.entry((wanted.roster.clone(), wanted.places.last().cloned()));
        let queue = entry.or_insert_with(|| Arc::new(Mutex::new(self.new_queue(ctx, wanted))));
        Runner { ctx: ctx.clone(), queue: queue.clone() }
    }

    fn new_queue(&self, ctx: &Context, wanted: &LeaseChoice) -> Queue {
        // The places of a semaphore share their waiters, so a new place may have some.
        let may_be_new = matches!(&*wanted.places, [only] if ctx.floors.get(only).is_none());
        let novelty = if !may_be_new {
            Novelty::Known
        } else if self.was_last_new.load(Ordering::Relaxed) {
            Novelty::ProbablyNew
        } else {
            Novelty::PossiblyNew
        };
        let config = Config {
            id: QueueId::of(AttemptId::random()),
            replica: ctx.replica.clone(),
            places: wanted.places.len(),
            stride: ctx.stride(),
        };
        Queue {
            wanted: wanted.clone(),
            arbiter: Arbiter::new(ctx.now(), config, novelty),
            was_last_new: may_be_new.then(|| self.was_last_new.clone()),
            waiting: Waiting::default(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Queue {
    wanted: LeaseChoice,
    pub(super) arbiter: Arbiter,
    /// That of [`Queues`], until the first answer about a lease that may be new.
    was_last_new: Option<Arc<AtomicBool>>,
    waiting: Waiting,
}

/// What a queue has only while somebody waits.
#[derive(Debug, Default)]
struct Waiting {
    callers: HashMap<Key, Caller>,
    /// The callers that have no roster entry yet, with the ids for these entries.
    unlisted: BTreeMap<Key, AttemptId>,
    /// The ttl of the caller that was listed last, which an extension gets too.
    last_ttl: Duration,
    extension: Option<AttemptId>,
    /// One for each place, or none.
    watches: Vec<Following>,
    alarm: Option<Alarm>,
}

impl Queue {
    /// Returns the caller's key, and the id of its roster entry.
    pub(super) fn join(&mut self, now: Moment, caller: Caller) -> (Key, AttemptId) {
        let config = &self.arbiter.config;
        let mut id = config.id.waiter(AttemptId::random(), config.window());
        if caller.demand.access.is_shared() {
            id = id.into_shared();
            // Its grant does not tell whether the lease is new.
            self.was_last_new = None;
        }
        let key = self.arbiter.join(now, id, caller.demand);
        self.waiting.callers.insert(key, caller);
        self.waiting.unlisted.insert(key, id);
        (key, id)
    }

    /// Cleans up after a caller that has left the arbiter.
    pub(super) fn remove_caller(&mut self, ctx: &Context, key: Key, id: AttemptId) {
        self.waiting.callers.remove(&key);
        if self.waiting.unlisted.remove(&key).is_none() {
            let _ = ctx.messenger.cast(MessengerMsg::Withdraw { id });
        }
        if self.waiting.callers.is_empty() {
            self.withdraw_extension(ctx);
            self.waiting = Waiting::default();
        }
    }

    pub(super) fn offer(&self, key: Key, place: usize, mode: AcquireMode) {
        self.waiting.callers[&key].on_offer.call(Offer { place, mode });
    }

    pub(super) fn record_first_answer(&mut self, is_new: bool) {
        if let Some(was_last_new) = self.was_last_new.take() {
            was_last_new.store(is_new, Ordering::Relaxed);
        }
    }

    fn withdraw_extension(&mut self, ctx: &Context) {
        if let Some(id) = self.waiting.extension.take() {
            let _ = ctx.messenger.cast(MessengerMsg::Withdraw { id });
        }
    }
}

/// Runs one queue. Clones share it.
#[derive(Clone)]
pub(super) struct Runner {
    pub(super) ctx: Context,
    queue: Arc<Mutex<Queue>>,
}

impl Runner {
    /// Reports an event to the queue, and does what follows from it.
    pub(super) fn step<T>(&self, event: impl FnOnce(&mut Queue, Moment) -> T) -> T {
        let queue = &mut *lock(&self.queue);
        let now = self.ctx.now();
        let result = event(queue, now);
        for action in queue.arbiter.advance(now) {
            match action {
                Action::Offer(key, place) => queue.offer(key, place, AcquireMode::Plain),
                Action::OfferIfNew(key) => queue.offer(key, 0, AcquireMode::IfNew),
                Action::OfferShared(key, mode) => queue.offer(key, 0, AcquireMode::Shared(mode)),
                Action::Enlist => self.enlist(queue),
                Action::Extend(window) => self.extend(queue, window),
                Action::Watch => self.watch(queue),
                Action::ReadRoster => self.read_roster(queue),
                Action::ReadRecord(place) => self.read_record(queue, place),
                Action::WakeAt(at) => self.wake_by(queue, at),
            }
        }
        result
    }

    fn enlist(&self, queue: &mut Queue) {
        for (key, id) in std::mem::take(&mut queue.waiting.unlisted) {
            queue.waiting.last_ttl = queue.waiting.callers[&key].demand.ttl;
            let done = self.handler(move |arbiter, _, ()| arbiter.on_enlisted(key));
            self.add_entry(queue, id, key.priority(), Callback::new(done));
        }
    }

    fn extend(&self, queue: &mut Queue, window: Duration) {
        queue.withdraw_extension(&self.ctx);
        let id = queue.arbiter.config.id.extension(AttemptId::random(), window);
        queue.waiting.extension = Some(id);
        self.add_entry(queue, id, EXTENSION_PRIORITY, Callback::new(drop));
    }

    fn add_entry(&self, queue: &Queue, id: AttemptId, priority: i32, done: Callback<()>) {
        let _ = self.ctx.messenger.cast(MessengerMsg::Enlist {
            candidacy: Candidacy {
                name: queue.wanted.roster.clone(),
                replica: self.ctx.replica.clone(),
                id,
                priority,
            },
            ttl: queue.waiting.last_ttl,
            announced: AfterAnnounce::Tell(done),
        });
    }

    fn watch(&self, queue: &mut Queue) {
        if !queue.waiting.watches.is_empty() {
            return;
        }
        for (place, name) in queue.wanted.places.iter().enumerate() {
            let floors = self.ctx.floors.clone();
            let on_record = self.handler(move |arbiter, now, record: LeaseRecord| {
                floors.raise(&record.name, record.counter);
                arbiter.on_record(now, place, &record, Source::Watch);
            });
            queue.waiting.watches.push(Following::begin(&self.ctx.watcher, name, on_record));
        }
    }

    fn read_roster(&self, queue: &Queue) {
        let name = queue.wanted.roster.clone();
        let done = Reply::new(self.handler(Arbiter::on_roster));
        let _ = self.ctx.messenger.cast(MessengerMsg::Candidates { name, done });
    }

    fn read_record(&self, queue: &Queue, place: usize) {
        let name = queue.wanted.places[place].clone();
        let done = Reply::new(self.handler(move |arbiter, now, read| match read {
            Ok(record) => arbiter.on_record(now, place, &record, Source::Read),
            Err(error) => arbiter.on_unreadable_record(now, place, error),
        }));
        let _ = self.ctx.store_client.cast(StoreClientMsg::Inspect { name, within: READ_WITHIN, done });
    }

    fn wake_by(&self, queue: &mut Queue, at: Moment) {
        let alarm = queue.waiting.alarm.get_or_insert_with(|| {
            let runner = self.clone();
            Alarm::calling(move || runner.step(|queue, _| queue.waiting.alarm = None))
        });
        if alarm.at().is_none_or(|set| at < set) {
            self.ctx.set_alarm(alarm, at);
        }
    }

    /// A function that reports an answer to the arbiter.
    fn handler<T, F: Fn(&mut Arbiter, Moment, T)>(&self, event: F) -> impl Fn(T) + use<T, F> {
        let runner = self.clone();
        move |answer| runner.step(|queue, now| event(&mut queue.arbiter, now, answer))
    }
}
