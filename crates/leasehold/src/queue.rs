//! The callers of one node that wait for a lease, or for any place of a semaphore.
//!
//! Each waiter has an entry in the roster, which orders the waiters of all nodes. Only the waiter whose turn it is asks for a lease.
//! The order grants nothing, so a wrong view of it costs fairness or time, never exclusion.
//!
//! Two cases need one round trip less. A lease that may be new is asked for without the roster, on the condition that it is new. And if
//! the next turn belongs to a caller of this node, its request carries the release of the caller before it.

mod arbiter;
mod place;
mod roster;

use crate::{
    client::{
        messenger::{AfterAnnounce, MessengerMsg},
        store_client::{AcquireMode, PendingRelease, READ_WITHIN, ReleaseRequest, StoreClientMsg},
        watcher::Following,
    },
    context::Context,
    support::{
        alarm::Alarm,
        reply::{Callback, Reply},
    },
};
use arbiter::{Action, Arbiter, Key};
use leasehold_core::{
    AttemptId, Candidacy, Fence, Held, LeaseName, LeaseRecord, Moment, campaign::Obstacle, sync::lock,
};
use roster::{LAST, WAITER_BYTES, id_under};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::oneshot;

/// At least this many queues are kept while unused, for what they know of their rosters.
const MIN_KEPT: usize = 1_024;

/// Leases of which a caller wants any one.
#[derive(Debug, Clone)]
pub(crate) struct LeaseChoice {
    /// What the caller calls them.
    pub(crate) name: LeaseName,
    pub(crate) roster: LeaseName,
    pub(crate) places: Arc<[LeaseName]>,
}

impl From<LeaseName> for LeaseChoice {
    fn from(name: LeaseName) -> Self {
        Self { roster: name.clone(), places: Arc::new([name.clone()]), name }
    }
}

/// The queues of a node. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Queues(Arc<Mutex<QueueMap>>);

#[derive(Debug, Default)]
struct QueueMap {
    /// By roster and last place, because callers of one semaphore may have different limits.
    all: HashMap<(LeaseName, Option<LeaseName>), Arc<Mutex<Queue>>>,
    sweep_at: usize,
    /// Whether the last lease that this node had not seen before was new.
    expects_new: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Queue {
    wanted: LeaseChoice,
    arbiter: Arbiter,
    callers: HashMap<Key, (AttemptId, Callback<Offer>)>,
    /// See [`QueueMap::expects_new`]. Set until the first answer, if the lease may be new.
    expects_new: Option<Arc<AtomicBool>>,
    /// The callers that have no entry in the roster yet, with their ttls.
    unlisted: BTreeMap<Key, Duration>,
    /// The ttl of the caller that was listed last.
    ttl: Duration,
    /// This queue's entry that asks for longer turns.
    extension: Option<AttemptId>,
    /// One for each place, or none.
    watches: Vec<Following>,
    /// Set while somebody waits.
    alarm: Option<Alarm>,
}

/// A caller may ask for the place with this index.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) place: usize,
    pub(crate) mode: AcquireMode,
}

/// A caller's position in a queue, and then its place. Dropping it lets the next one ask.
pub(crate) struct Ticket {
    handle: Handle,
    key: Key,
    pub(crate) id: AttemptId,
    won: Option<(usize, Fence)>,
    /// The caller that took the lease with the release gets its answer when this is dropped.
    successor: Option<oneshot::Sender<()>>,
}

/// A fresh attempt of the waiter with this id.
pub(crate) fn attempt_of(waiter: AttemptId) -> AttemptId {
    id_under(waiter, WAITER_BYTES)
}

impl Ticket {
    /// Joins the queue for at most `wait`.
    pub(crate) fn take(
        ctx: &Context,
        queues: &Queues,
        wanted: &LeaseChoice,
        priority: i32,
        ttl: Duration,
        wait: Duration,
        offer: Callback<Offer>,
    ) -> Self {
        let queue = lock(&queues.0).get(ctx, wanted);
        let handle = Handle { ctx: ctx.clone(), queue };
        let (key, id) = handle.change(|queue, now| {
            let id = queue.arbiter.roster.waiter_id();
            let key = queue.arbiter.join(now, id, priority, wait);
            queue.callers.insert(key, (id, offer));
            queue.unlisted.insert(key, ttl);
            (key, id)
        });
        Self { handle, key, id, won: None, successor: None }
    }

    /// The place was taken, or with `None`, it was not new. The caller keeps its position, and gets another turn.
    pub(crate) fn on_refused(&self, held: Option<Held>) {
        self.handle.change(|queue, now| {
            queue.record_first_answer(false);
            queue.arbiter.on_answer(now, self.key, held);
        });
    }

    pub(crate) fn on_granted(&mut self, place: usize, fence: Fence, remaining: Duration) {
        self.won = Some((place, fence));
        self.handle.change(|queue, now| {
            queue.record_first_answer(true);
            queue.arbiter.on_granted(now, self.key, place, fence, remaining);
            queue.leave(&self.handle.ctx, now, self.key);
        });
    }

    /// Sends the release of the place that was won: with the request of this node's next caller, if the turn is its own.
    pub(crate) fn release(&mut self, request: ReleaseRequest) {
        let ctx = &self.handle.ctx;
        let (client, store) = (&ctx.store_client, &ctx.store);
        let won = self.won.filter(|_| ctx.stop_holds.borrow().is_none());
        let Some((place, fence)) = won else { return request.send(client, store) };
        self.handle.change(|queue, now| {
            let Some(next) = queue.arbiter.pass_on(now, place, fence) else {
                return request.send(client, store);
            };
            let (successor, reported) = oneshot::channel();
            self.successor = Some(successor);
            let release = PendingRelease::new(client.clone(), store.clone(), request);
            let mode = AcquireMode::After(Box::new(release), reported);
            queue.callers[&next].1.call(Offer { place, mode });
        });
    }

    /// The places that are not known to be taken, and that no other caller asks for.
    pub(crate) fn free_places(&self) -> Vec<usize> {
        self.handle.change(|queue, _| queue.arbiter.free_for(self.id))
    }

    /// What stands in this caller's way also stands in the way of those behind it.
    pub(crate) fn on_obstacle(&self, obstacle: Obstacle) {
        self.handle.change(|queue, _| queue.arbiter.obstacle = Some(obstacle));
    }

    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        self.handle.change(|queue, _| queue.arbiter.obstacle.clone())
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.handle.change(|queue, now| match self.won {
            Some((place, fence)) => queue.arbiter.on_term_ended(now, place, fence),
            None => queue.leave(&self.handle.ctx, now, self.key),
        });
    }
}

impl QueueMap {
    fn get(&mut self, ctx: &Context, wanted: &LeaseChoice) -> Arc<Mutex<Queue>> {
        if self.all.len() >= self.sweep_at.max(MIN_KEPT) {
            self.all.retain(|_, queue| Arc::strong_count(queue) > 1);
            self.sweep_at = self.all.len() * 2;
        }
        let queue =
            self.all.entry((wanted.roster.clone(), wanted.places.last().cloned())).or_insert_with(|| {
                let stride = ctx.store.capabilities().wake_up * 2;
                // The places of a semaphore share their waiters, so a new place may have some.
                let may_be_new = matches!(&*wanted.places, [only] if ctx.floors.get(only).is_none());
                Arc::new(Mutex::new(Queue {
                    wanted: wanted.clone(),
                    arbiter: Arbiter::new(
                        ctx.now(),
                        ctx.replica.clone(),
                        wanted.places.len(),
                        stride,
                        may_be_new,
                    ),
                    expects_new: may_be_new.then(|| self.expects_new.clone()),
                    callers: HashMap::new(),
                    unlisted: BTreeMap::new(),
                    ttl: Duration::ZERO,
                    extension: None,
                    watches: Vec::new(),
                    alarm: None,
                }))
            });
        queue.clone()
    }
}

impl Queue {
    fn record_first_answer(&mut self, is_new: bool) {
        if let Some(expects_new) = self.expects_new.take() {
            expects_new.store(is_new, Ordering::Relaxed);
        }
    }

    fn extend(&mut self, ctx: &Context, turn: Duration) {
        self.withdraw_extension(ctx);
        let id = *self.extension.insert(self.arbiter.roster.extension_id(turn));
        let (name, replica) = (self.wanted.roster.clone(), ctx.replica.clone());
        let (candidacy, announced) = (Candidacy { name, replica, id, priority: LAST }, Callback::new(drop));
        let announced = AfterAnnounce::Tell(announced);
        let _ = ctx.messenger.cast(MessengerMsg::Enlist { candidacy, ttl: self.ttl, announced });
    }

    fn withdraw_extension(&mut self, ctx: &Context) {
        if let Some(id) = self.extension.take() {
            let _ = ctx.messenger.cast(MessengerMsg::Withdraw { id });
        }
    }

    fn leave(&mut self, ctx: &Context, now: Moment, key: Key) {
        self.arbiter.leave(now, key);
        if let (Some((id, _)), None) = (self.callers.remove(&key), self.unlisted.remove(&key)) {
            let _ = ctx.messenger.cast(MessengerMsg::Withdraw { id });
        }
        if self.callers.is_empty() {
            self.alarm = None;
            self.withdraw_extension(ctx);
            self.watches.clear();
        }
    }
}

/// A queue is no actor, so that a caller whose turn it is asks without a detour. Under its lock, messages are only sent.
#[derive(Clone)]
struct Handle {
    ctx: Context,
    queue: Arc<Mutex<Queue>>,
}

impl Handle {
    fn change<T>(&self, change: impl FnOnce(&mut Queue, Moment) -> T) -> T {
        let queue = &mut *lock(&self.queue);
        let now = self.ctx.now();
        let changed = change(queue, now);
        self.advance(queue, now);
        changed
    }

    fn advance(&self, queue: &mut Queue, now: Moment) {
        let expects_new = queue.expects_new.as_ref().is_some_and(|expects| expects.load(Ordering::Relaxed));
        for action in queue.arbiter.advance(now, expects_new) {
            match action {
                Action::Ask(key, place) => {
                    queue.callers[&key].1.call(Offer { place, mode: AcquireMode::Plain });
                }
                Action::AskIfNew(key) => {
                    queue.callers[&key].1.call(Offer { place: 0, mode: AcquireMode::IfNew });
                }
                Action::Enlist => self.enlist(queue),
                Action::Extend(turn) => queue.extend(&self.ctx, turn),
                Action::Watch => self.watch(queue),
                Action::ReadRoster => {
                    let (name, done) =
                        (queue.wanted.roster.clone(), Reply::new(self.on(Arbiter::roster_read)));
                    let _ = self.ctx.messenger.cast(MessengerMsg::Candidates { name, done });
                }
                Action::ReadRecord(place) => {
                    let done = Reply::new(self.on(move |arbiter, now, read| match read {
                        Ok(record) => arbiter.on_record(now, place, &record, true),
                        Err(error) => {
                            arbiter.obstacle = Some(Obstacle::Store(error));
                            arbiter.unreadable(now, place);
                        }
                    }));
                    let name = queue.wanted.places[place].clone();
                    let _ = self.ctx.store_client.cast(StoreClientMsg::Inspect {
                        name,
                        within: READ_WITHIN,
                        done,
                    });
                }
                Action::WakeAt(at) => {
                    let alarm = queue.alarm.get_or_insert_with(|| {
                        let handle = self.clone();
                        Alarm::calling(move || handle.change(|queue, _| queue.alarm = None))
                    });
                    if alarm.at().is_none_or(|set| at < set) {
                        self.ctx.set_alarm(alarm, at);
                    }
                }
            }
        }
    }

    fn enlist(&self, queue: &mut Queue) {
        for (key, ttl) in std::mem::take(&mut queue.unlisted) {
            queue.ttl = ttl;
            let (name, replica) = (queue.wanted.roster.clone(), self.ctx.replica.clone());
            let candidacy = Candidacy { name, replica, id: queue.callers[&key].0, priority: key.0.0 };
            let announced =
                AfterAnnounce::Tell(Callback::new(self.on(move |arbiter, _, ()| arbiter.on_announced(key))));
            let _ = self.ctx.messenger.cast(MessengerMsg::Enlist { candidacy, ttl, announced });
        }
    }

    fn watch(&self, queue: &mut Queue) {
        if queue.watches.is_empty() {
            for (place, name) in queue.wanted.places.iter().enumerate() {
                let floors = self.ctx.floors.clone();
                let subscriber = self.on(move |arbiter, now, record: LeaseRecord| {
                    floors.raise(&record.name, record.counter);
                    arbiter.on_record(now, place, &record, false);
                });
                queue.watches.push(Following::begin(&self.ctx.watcher, name, subscriber));
            }
        }
    }

    /// A function that passes an answer to the state machine.
    fn on<T, F: Fn(&mut Arbiter, Moment, T)>(&self, step: F) -> impl Fn(T) + use<T, F> {
        let handle = self.clone();
        move |answer| handle.change(|queue, now| step(&mut queue.arbiter, now, answer))
    }
}
