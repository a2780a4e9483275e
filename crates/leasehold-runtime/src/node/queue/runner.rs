//! Keeps the queues of a node, and carries out what their arbiters decide.
//!
//! A queue is behind a mutex and not in an actor, which saves each offer a trip through a mailbox. The task
//! that reports an event takes the lock, and does no I/O under it: it only sends messages.
//!
//! The [`Arbiter`] is the state machine that decides which caller may request which *place*: a plain lease,
//! or one lease of a semaphore. The *roster* is the store's list of waiters, and a *sharer* is a caller that
//! wants shared access.

use super::{
    arbiter::{Action, Arbiter, Config, Novelty},
    choice::{Access, Demand, LeaseChoice, ONLY_PLACE},
    id::{EXTENSION_PRIORITY, QueueId, is_exclusive_waiter},
    key::Key,
    place::Source,
    seats::Join,
    small_map::SmallMap,
    turns::EntryName,
};
use crate::{
    client::{
        messenger::{AfterAnnounce, EntryLife, MessengerMsg, PlaceRecords},
        store_client::{AcquireMode, StoreClientMsg},
        watcher::LeaseWatch,
    },
    node::context::Context,
    support::{
        alarm::Alarm,
        reply::{Callback, Reply},
    },
};
use leasehold_core::{AttemptId, Candidacy, LeaseName, LeaseRecord, Moment, Obstacle, internal::sync::lock};
use std::{
    any::Any,
    collections::{HashMap, HashSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The number of queues below which unused ones are not evicted. They are worth keeping for their cached
/// rosters.
const MIN_SWEEP_SIZE: usize = 1_024;

/// A caller in a queue, with the callback that receives its events.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) demand: Demand,
    pub(crate) on_event: Callback<QueueEvent>,
}

/// What a queue tells a caller.
#[derive(Debug)]
pub(crate) enum QueueEvent {
    Offer(Offer),
    /// An offer whose request another caller has begun.
    Inherited {
        place: usize,
        request: InheritedRequest,
    },
    /// The sharer needs no request, because it may use this grant of another local sharer.
    Attached(Arc<Join>),
    /// The sharer's wait is over, and this obstacle still blocks it.
    Dismissed(Option<Box<Obstacle>>),
}

/// A request that passes from a leaving caller to the next. It is opaque to the queue.
pub(crate) type InheritedRequest = Box<dyn Any + Send>;

/// Permission for a caller to ask the store for the place with this index.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) place: usize,
    pub(crate) mode: AcquireMode,
    /// The id from which the caller derives its attempt ids.
    pub(crate) id: AttemptId,
}

/// The queues of a node.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    map: Mutex<QueueMap>,
    /// Whether the last lease that this node requested for the first time was *new*: never held by anyone. A
    /// new lease has no waiters, so this predicts whether the next such request needs a read of the roster.
    was_last_new: AtomicBool,
    /// Whether another node had held the last lease that came back to this node after a while. This predicts
    /// whether the node's copy of the next such lease is outdated.
    was_last_outdated: AtomicBool,
}

#[derive(Debug, Default)]
struct QueueMap {
    queues: HashMap<QueueKey, Arc<Mutex<Queue>>>,
    /// The size at which unused queues are dropped.
    sweep_at: usize,
}

/// Identifies a queue within its node.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct QueueKey {
    roster: LeaseName,
    /// Separates the callers of one semaphore that have different limits. `None` for a plain lease.
    last_place: Option<LeaseName>,
}

impl QueueKey {
    fn of(choice: &LeaseChoice) -> Self {
        let last_place = if choice.is_semaphore() { choice.places.last().cloned() } else { None };
        Self { roster: choice.roster.clone(), last_place }
    }
}

impl Queues {
    /// Returns a runner for the queue of `choice`, and creates the queue if necessary. If the map has grown
    /// large, first evicts the unused queues. A new queue takes its id from `random`.
    pub(super) fn runner(&self, ctx: &Context, choice: &LeaseChoice, random: AttemptId) -> Runner {
        let mut map = lock(&self.map);
        if map.queues.len() >= map.sweep_at.max(MIN_SWEEP_SIZE) {
            // A queue is unused if only this map refers to it.
            map.queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            // Sweep again only when the map has doubled, so that the amortized cost per queue is constant.
            map.sweep_at = map.queues.len() * 2;
        }
        let entry = map.queues.entry(QueueKey::of(choice));
        let queue =
            entry.or_insert_with(|| Arc::new(Mutex::new(self.new_queue(ctx, choice, QueueId::of(random)))));
        Runner { ctx: ctx.clone(), queue: queue.clone() }
    }

    /// Drops the queue of `runner` at once, unless another caller uses it. A node that locks each name once
    /// would otherwise keep a thousand useless queues.
    pub(super) fn remove_if_unused(&self, key: &QueueKey, runner: &Runner) {
        // Only under this lock can a further caller get the queue.
        let mut map = lock(&self.map);
        // The map and `runner` are its two owners.
        if Arc::strong_count(&runner.queue) == 2 {
            let removed = map.queues.remove(key);
            debug_assert!(removed.is_some_and(|queue| Arc::ptr_eq(&queue, &runner.queue)), "{key:?}");
        }
    }

    /// Returns whether another caller of this node seems to hold this lease, or to wait for it.
    pub(crate) fn is_in_use(&self, choice: &LeaseChoice) -> bool {
        let key = QueueKey::of(choice);
        lock(&self.map).queues.get(&key).is_some_and(|queue| Arc::strong_count(queue) > 1)
    }

    fn new_queue(&self, ctx: &Context, choice: &LeaseChoice, id: QueueId) -> Queue {
        // The places of a semaphore share their waiters, so a new place may have some.
        let may_be_new = matches!(&*choice.places, [only] if ctx.floors.get(only).is_none());
        let novelty = if !may_be_new {
            Novelty::Known
        } else if self.was_last_new.load(Ordering::Relaxed) {
            Novelty::ProbablyNew
        } else {
            Novelty::PossiblyNew
        };
        let config =
            Config { id, replica: ctx.replica.clone(), places: choice.places.len(), stride: ctx.stride() };
        Queue {
            choice: choice.clone(),
            arbiter: Arbiter::new(ctx.now(), config, novelty),
            may_be_new,
            has_had_sharers: false,
            waiting: WaitState::default(),
        }
    }
}

/// One node's queue for a lease or semaphore: the arbiter, and the resources that carry out its decisions.
#[derive(Debug)]
pub(super) struct Queue {
    choice: LeaseChoice,
    pub(super) arbiter: Arbiter,
    /// Whether the lease may be new, so that the first answer must update [`Queues::was_last_new`].
    may_be_new: bool,
    /// Whether a sharer has ever joined. Only then is the arbiter's highest known fencing token kept current.
    has_had_sharers: bool,
    waiting: WaitState,
}

/// The state of a queue that is reset when its last caller leaves.
#[derive(Debug, Default)]
struct WaitState {
    callers: SmallMap<Key, QueuedCaller>,
    /// The ids of the roster entries to write at the next [`Action::Enlist`], unless they are in `listed`.
    /// Each comes with the ttl of its caller's lease.
    unlisted: SmallMap<Key, (AttemptId, Duration)>,
    /// The entries that have been sent to the roster, and must be withdrawn.
    listed: HashSet<AttemptId>,
    /// The lease ttl of the most recently listed caller. It also applies to `extension` and `stand_in`.
    last_ttl: Duration,
    /// The roster entry by which this node asks for more time to take a free lease.
    extension: Option<AttemptId>,
    /// An exclusive roster entry for a sharer that needs the current shared term to end. It keeps new sharers
    /// from prolonging that term.
    stand_in: Option<AttemptId>,
    /// One watch for each place, or empty if the queue is not watching.
    watches: Vec<LeaseWatch>,
    alarm: Option<Alarm>,
}

/// What the runner keeps of a [`Caller`].
#[derive(Debug)]
struct QueuedCaller {
    /// A sharer's id is the id of its roster entry.
    id: AttemptId,
    access: Access,
    on_event: Callback<QueueEvent>,
}

impl Queue {
    /// Adds a caller, and returns its key and its id, which is made from `random`.
    pub(super) fn join(
        &mut self,
        queues: &Queues,
        now: Moment,
        caller: Caller,
        random: AttemptId,
    ) -> (Key, AttemptId) {
        self.arbiter.is_copy_likely_outdated = queues.was_last_outdated.load(Ordering::Relaxed);
        let config = &self.arbiter.config;
        let mut new_id = config.id.waiter(random, config.window());
        if caller.demand.access.is_shared() {
            new_id = new_id.into_shared();
            // A sharer's grant does not show whether the lease is new.
            self.may_be_new = false;
            self.has_had_sharers = true;
        } else if self.arbiter.can_be_woken && !config.is_hurried(caller.demand.max_yield_time()) {
            new_id = new_id.into_wakeable();
        }
        let id = self.arbiter.assign_entry(now, new_id, &caller.demand);
        let key = self.arbiter.join(now, id, caller.demand);
        let needs_entry = if caller.demand.access.is_shared() {
            !caller.demand.is_try()
        } else {
            self.arbiter.turns.has_entry(key)
        };
        if needs_entry {
            self.waiting.unlisted.insert(key, (id, caller.demand.timing.ttl()));
        }
        self.waiting
            .callers
            .insert(key, QueuedCaller { id, access: caller.demand.access, on_event: caller.on_event });
        (key, id)
    }

    /// Removes a caller that gives up.
    pub(super) fn leave(&mut self, ctx: &Context, now: Moment, key: Key) {
        let emptied_entry = self.arbiter.leave(now, key);
        self.remove_caller(ctx, key, emptied_entry);
    }

    /// Cleans up after a caller that has left the arbiter. `emptied_entry` is the exclusive roster entry that
    /// no caller uses any more, if there is one.
    ///
    /// Withdraws the entries that are no longer needed. After the last caller, also ends the watches and the
    /// alarm.
    pub(super) fn remove_caller(&mut self, ctx: &Context, key: Key, emptied_entry: Option<EntryName>) {
        let Some(QueuedCaller { id, access, .. }) = self.waiting.callers.remove(&key) else { return };
        let entry = if access.is_shared() { Some(EntryName { key, id }) } else { emptied_entry };
        if let Some(entry) = entry {
            self.waiting.unlisted.remove(&entry.key);
            if !self.waiting.listed.is_empty()
                && !self.arbiter.shared_entries.is_used(entry.id)
                && let Some(id) = self.waiting.listed.take(&entry.id)
            {
                let nodes_to_wake = if id.is_wakeable() { self.arbiter.nodes_to_wake(ctx.now()) } else { 0 };
                let _ = ctx.messenger.cast(MessengerMsg::Withdraw { id, nodes_to_wake });
            }
        }
        if self.waiting.callers.is_empty() {
            withdraw(ctx, self.waiting.extension);
            withdraw(ctx, self.waiting.stand_in);
            self.waiting = WaitState::default();
        }
    }

    pub(super) fn offer(&self, key: Key, place: usize, mode: AcquireMode) {
        self.notify(key, QueueEvent::Offer(Offer { place, mode, id: self.arbiter.attempt_id(key) }));
    }

    pub(super) fn notify(&self, key: Key, event: QueueEvent) {
        self.waiting.callers[&key].on_event.call(event);
    }

    /// Records whether the lease turned out to be new, as a prediction for the node's next unseen lease. Only
    /// the first call has an effect.
    pub(super) fn record_first_answer(&mut self, queues: &Queues, is_new: bool) {
        if std::mem::take(&mut self.may_be_new) {
            queues.was_last_new.store(is_new, Ordering::Relaxed);
        }
    }

    /// Records whether another node has held the lease before this grant, if the queue had to predict that.
    pub(super) fn record_predecessor(&mut self, queues: &Queues, is_other_node: bool) {
        if std::mem::take(&mut self.arbiter.has_used_prediction) {
            queues.was_last_outdated.store(is_other_node, Ordering::Relaxed);
        }
    }

    /// Returns the queue's key if a new queue would serve later callers just as well.
    pub(super) fn key_if_dispensable(&self) -> Option<QueueKey> {
        let is_dispensable =
            self.waiting.callers.is_empty() && !self.has_had_sharers && !self.arbiter.has_history();
        is_dispensable.then(|| QueueKey::of(&self.choice))
    }
}

/// Removes an entry that stands for no caller, if there is one, from the roster in the background.
fn withdraw(ctx: &Context, entry: Option<AttemptId>) {
    if let Some(id) = entry {
        let _ = ctx.messenger.cast(MessengerMsg::Withdraw { id, nodes_to_wake: 0 });
    }
}

/// Runs one queue. Clones share it.
#[derive(Clone)]
pub(super) struct Runner {
    pub(super) ctx: Context,
    queue: Arc<Mutex<Queue>>,
}

impl Runner {
    /// Applies an event to the queue, and carries out the actions that follow from it.
    pub(super) fn step<T>(&self, event: impl FnOnce(&mut Queue, Moment) -> T) -> T {
        let queue = &mut *lock(&self.queue);
        let now = self.ctx.now();
        queue.arbiter.can_be_woken = self.ctx.store.shared().can_wake();
        let result = event(queue, now);
        if queue.has_had_sharers {
            queue.arbiter.floor = self.ctx.floors.get(&queue.choice.name);
        }

        for action in queue.arbiter.advance(now) {
            self.perform(queue, action);
        }
        self.update_stand_in(queue);
        result
    }

    /// Reads from the arbiter, which leads to no action.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Arbiter) -> T) -> T {
        read(&lock(&self.queue).arbiter)
    }

    fn perform(&self, queue: &mut Queue, action: Action) {
        match action {
            Action::Offer(key, place) => queue.offer(key, place, AcquireMode::Plain),
            Action::OfferIfNew(key) => queue.offer(key, ONLY_PLACE, AcquireMode::IfNew),
            Action::OfferShared(key, mode) => queue.offer(key, ONLY_PLACE, AcquireMode::Shared(mode)),
            Action::Attached(key) => {
                let join = queue.arbiter.seats.join_of(key).expect("the sharer was just attached");
                queue.notify(key, QueueEvent::Attached(join));
                queue.remove_caller(&self.ctx, key, None);
            }
            Action::Dismissed(key) => {
                queue.notify(key, QueueEvent::Dismissed(queue.arbiter.obstacle.clone().map(Box::new)));
                queue.remove_caller(&self.ctx, key, None);
            }
            Action::Enlist => self.enlist(queue),
            Action::Extend(window) => self.extend(queue, window),
            Action::Watch => self.watch(queue),
            Action::Sleep => self.sleep(queue),
            Action::ReadRoster => self.read_roster(queue),
            Action::ReadRecord(place) => self.read_record(queue, place),
            Action::ReadPlaces => self.read_places(queue),
            Action::CheckLease => self.check_lease(queue),
            Action::WakeAt(at) => self.wake_by(queue, at),
        }
    }

    /// Writes the roster entries that have not been written yet.
    fn enlist(&self, queue: &mut Queue) {
        while let Some((key, (id, ttl))) = queue.waiting.unlisted.pop_first() {
            if queue.waiting.listed.insert(id) {
                queue.waiting.last_ttl = ttl;
                if id.is_wakeable() {
                    let on_wake_up =
                        Callback::new(self.handler(|arbiter, _, wake_up| arbiter.on_wake_up(wake_up)));
                    let _ = self.ctx.messenger.cast(MessengerMsg::RouteWakeUps { id, on_wake_up });
                }
                let done = self.handler(move |arbiter, now, ()| arbiter.on_enlisted(now, key));
                self.add_entry(queue, id, key.priority(), Callback::new(done));
            }
        }
    }

    /// Adds or withdraws [`WaitState::stand_in`], depending on whether a sharer needs it.
    fn update_stand_in(&self, queue: &mut Queue) {
        let Some(key) = queue.arbiter.outranked_sharer() else {
            withdraw(&self.ctx, queue.waiting.stand_in.take());
            return;
        };
        if queue.waiting.stand_in.is_none() {
            let config = &queue.arbiter.config;
            let id = config.id.waiter(AttemptId::random(), config.window());
            queue.waiting.stand_in = Some(id);
            self.add_entry(queue, id, key.priority(), Callback::new(drop));
        }
    }

    /// Asks the other nodes to leave a free lease to this node for `window`. Replaces an earlier request.
    fn extend(&self, queue: &mut Queue, window: Duration) {
        withdraw(&self.ctx, queue.waiting.extension);
        let id = queue.arbiter.config.id.extension(AttemptId::random(), window);
        queue.waiting.extension = Some(id);
        self.add_entry(queue, id, EXTENSION_PRIORITY, Callback::new(drop));
    }

    /// Keeps an entry in the roster until it is withdrawn. `done` is called when it is written or refreshed.
    fn add_entry(&self, queue: &Queue, id: AttemptId, priority: i32, done: Callback<()>) {
        let candidacy =
            Candidacy { name: queue.choice.roster.clone(), replica: self.ctx.replica.clone(), id, priority };
        // An entry that blocks sharers gets a short life, so that it expires soon if this process crashes.
        let keeps_sharers_out = is_exclusive_waiter(&candidacy) && !queue.choice.is_semaphore();
        let _ = self.ctx.messenger.cast(MessengerMsg::Enlist {
            candidacy,
            ttl: queue.waiting.last_ttl,
            life: if keeps_sharers_out { EntryLife::Short } else { EntryLife::FourTtls },
            announced: AfterAnnounce::Notify(done),
        });
    }

    /// Watches all places, unless the queue already does. Each record also raises the node's *floor*, the
    /// highest fencing token that it knows for that place.
    fn watch(&self, queue: &mut Queue) {
        if !queue.waiting.watches.is_empty() {
            return;
        }
        for (place, name) in queue.choice.places.iter().enumerate() {
            let floors = self.ctx.floors.clone();
            let on_record = self.handler(move |arbiter, now, record: LeaseRecord| {
                floors.raise(&record.name, record.counter);
                arbiter.on_record(now, place, &record, Source::Watch);
            });
            queue.waiting.watches.push(LeaseWatch::begin(&self.ctx.watcher, name, on_record));
        }
    }

    fn sleep(&self, queue: &mut Queue) {
        queue.waiting.watches.clear();
        let _ = self.ctx.messenger.cast(MessengerMsg::Asleep { queue: queue.arbiter.config.id.0 });
    }

    fn read_roster(&self, queue: &Queue) {
        let name = queue.choice.roster.clone();
        let nodes = queue.arbiter.reach();
        let done = Reply::new(self.handler(Arbiter::on_roster));
        let _ = self.ctx.messenger.cast(MessengerMsg::CandidatesForQueue { name, nodes, done });
    }

    fn read_record(&self, queue: &Queue, place: usize) {
        let name = queue.choice.places[place].clone();
        let done = Reply::new(self.handler(move |arbiter, now, read| match read {
            Ok(record) => arbiter.on_record(now, place, &record, Source::Read),
            Err(error) => arbiter.on_unreadable_record(now, place, error),
        }));
        let _ = self.ctx.store_client.cast(StoreClientMsg::InspectForQueue { name, done });
    }

    fn read_places(&self, queue: &Queue) {
        let places = queue.choice.places.clone();
        let done =
            Reply::new(self.handler(|arbiter, now, records: PlaceRecords| arbiter.on_places(now, &records)));
        let _ = self.ctx.messenger.cast(MessengerMsg::ReadPlaces { places, done });
    }

    fn check_lease(&self, queue: &Queue) {
        let done = Reply::new(self.handler(Arbiter::on_checked));
        let _ =
            self.ctx.store_client.cast(StoreClientMsg::InspectAnew { name: queue.choice.name.clone(), done });
    }

    /// Makes sure that the queue is stepped again no later than `at`.
    fn wake_by(&self, queue: &mut Queue, at: Moment) {
        let alarm = queue.waiting.alarm.get_or_insert_with(|| {
            let runner = self.clone();
            Alarm::with_callback(move || runner.step(|queue, _| queue.waiting.alarm = None))
        });
        if alarm.at().is_none_or(|scheduled_at| at < scheduled_at) {
            self.ctx.set_alarm(alarm, at);
        }
    }

    /// Returns a function that reports an answer to the arbiter.
    fn handler<T, F: Fn(&mut Arbiter, Moment, T)>(&self, event: F) -> impl Fn(T) + use<T, F> {
        let runner = self.clone();
        move |answer| runner.step(|queue, now| event(&mut queue.arbiter, now, answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Node;

    #[tokio::test(start_paused = true)]
    async fn queue_outlasts_its_last_caller_only_if_it_has_read_the_roster() {
        let node = Node::connect("memory:").await.unwrap();
        // Only the first new name is asked for beside a read of its roster.
        for name in ["first", "second", "third"] {
            let guard = node.lease(name).acquire().await.unwrap();
            assert!(node.queues().is_in_use(&LeaseName::new(name).unwrap().into()));
            guard.release().await.unwrap();
        }
        let map = lock(&node.queues().map);
        assert!(map.queues.keys().map(|key| key.roster.as_str()).eq(["first"]), "{:?}", map.queues.keys());
    }
}
