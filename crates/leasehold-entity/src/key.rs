//! Runs the *turns* (the runs of handlers) of the keys in one shard, from the arrival of work to its reply.
//!
//! ```text
//! call ─────────────────┐
//!                       ├─► memory ─► read ─► handler ─► submission ─► commit ─► reply and events
//! ticket ─► page ─► row ┘
//! ```
//!
//! Each key with work has a state [`machine`], which makes all decisions, and a [`driver`] task, which does
//! the waiting and the I/O. Turns are pipelined: the next one does not wait for the commit of the one before.
//! A key is *active* until its last turn is committed. After that, only its state is kept, in the cache.
//!
//! This module and its children use these terms:
//!
//! * A *term* is one period of holding the shard's lease.
//! * The *batcher* collects the submitted turns of many keys into commits.
//! * A *row* is a stored message, timer, task or alarm.
//! * A *page* is the due rows of a key that one read returns, and a *ticket* lets the key read one.
//! * The *allowance* of a read is how many bytes it may return.
//! * A *receipt* is the stored reply of a call, which answers its retries.
//! * A call is *parked* while its caller has too many unread replies.
//! * A *lineage* is a chain of changes that build on each other: if one is rejected, so are all later ones.
//!
//! # The path of a turn
//! Files are named from this crate's `src`. Calls, messages, timers, results and alarms all take this path.
//!
//! | step | files |
//! |---|---|
//! | the kind is checked to belong to this store and this group, at the start and every 2 s | `api/host.rs`, `shard/lease_store.rs`, `shard/assignment.rs` |
//! | a term claims its owner row before any read, so a former owner's write is either seen or refused | `shard.rs`, `commit/owner.rs` |
//! | the call gets an id, and is repeated while its outcome is unknown | `api/proxy.rs`, `key/call_id.rs` |
//! | the key chooses its next work | `key/machine.rs` |
//! | it takes room, and then reads its state, and the receipt of a repeated call | `key/driver/room.rs`, `key/cache.rs`, `commit/budget.rs` |
//! | a state that comes from the database is compared with its type | `api/reading.rs`, `api/refused.rs`, `api/dropped.rs` |
//! | the handler runs, from JSON to JSON, one step after the other | `key/driver.rs`, `key/steps.rs`, `api/runner.rs` |
//! | a new state is compared too, and keeps the blank fields that its type lacks | `api/writing.rs`, `api/kept.rs` |
//! | the turn is submitted, and the next one may begin | `key/machine.rs` |
//! | kinds, sorts of work and shards share the next batch, which shrinks if it fails or is slow | `commit/queue.rs`, `commit/limit.rs` |
//! | the batch is committed | `commit/batcher.rs`, `database/postgres/sql/commits.sql`, `database/sqlite.rs` |
//! | the same statement appends the entries of histories | `database/history.rs`, `append_history` in that SQL |
//! | the reply and the events leave | `key/after_commit.rs` |
//! | after a rejection, a row that has caused it counts a failure; the key then forgets its state, and its queued calls begin anew | `Key::end`, `Key::submit_recovery` and `Key::restart` in `key/machine.rs` |
//! | any error but a rejection ends the owner, and with it the term | `Shard::watch_claim` in `shard.rs` |

mod after_commit;
mod cache;
mod call;
mod call_id;
mod common;
mod driver;
pub(crate) mod handler;
mod machine;
mod pacer;
mod page;
pub(crate) mod receipt;
mod repetitions;
mod row;
mod steps;
mod task_run;

pub(crate) use call_id::CallId;
pub(crate) use common::Common;

use crate::{
    commit::{Lineage, WorkClass, budget::Reservation},
    lock,
    shard::{self, PageTicket, Shard},
};
use cache::CacheKey;
use call::Call;
use driver::Driver;
use futures_util::future::BoxFuture;
use leasehold_runtime::{
    BoxError, Term,
    extension::{Handler, Input},
    ractor::ActorRef,
};
use leasehold_service::{
    Reason,
    extension::{Attempt, Header, KeyedCall, KeyedHandler, Outlet},
};
use machine::{Key, Next};
use repetitions::Repetitions;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
};
use tokio::sync::{Notify, oneshot, watch};

/// The active keys of one term of a shard. Calls and page tickets arrive here.
pub(crate) struct Keys {
    shard: Arc<Shard>,
    common: Arc<Common>,
    registry: Mutex<Registry>,
    /// Notified when the last key of a stopping shard becomes idle.
    all_idle: Notify,
}

/// The active keys and the ids of retried calls. One lock guards both, so that a retry is always recorded by
/// the time its key sees it in the queue.
#[derive(Default)]
struct Registry {
    active: HashMap<Arc<str>, Box<ActiveKey>>,
    repetitions: Repetitions,
}

/// The state machine of a key that has work, and the resources that it holds.
struct ActiveKey {
    machine: Key<Box<Call>>,
    lineage: Arc<Lineage>,
    /// The memory that is reserved for the key's state and page.
    reservation: Option<Reservation>,
    /// Whether a turn has used that reservation. If so, the key releases it when other keys wait for memory.
    has_had_turn: bool,
    /// The ticket and the reserved memory for a page that is still to be read.
    ticket: Option<Box<(PageTicket, Reservation)>>,
    /// Whether a driver task is running. A key without one stays active until its commits have ended.
    has_driver: bool,
    /// Set while the failure of a row whose commit was rejected is being stored. The channel closes when that
    /// is done, which wakes the driver.
    recovery: Option<watch::Receiver<()>>,
    /// A long sleep of the driver ends when this sender is dropped.
    wake: Option<oneshot::Sender<()>>,
}

impl ActiveKey {
    fn new(key: &Arc<str>, class: WorkClass, keeps_history: bool) -> Self {
        Self {
            machine: Key::new(key.clone(), keeps_history),
            lineage: Lineage::new(key.clone(), class),
            reservation: None,
            has_had_turn: false,
            ticket: None,
            has_driver: false,
            recovery: None,
            wake: None,
        }
    }

    /// Interrupts the driver's sleep, by dropping the sender that it waits on.
    fn wake_driver(&mut self) {
        self.wake = None;
    }

    fn has_ready_call(&self) -> bool {
        self.machine.has_ready_call(|call| call.is_parked())
    }

    /// Forwards a rejection of the key's lineage to the machine. The batcher can record one at any time.
    fn note_rejection(&mut self) {
        if self.lineage.rejection.get().is_some() {
            self.machine.reject();
        }
    }
}

impl Keys {
    pub(crate) fn new(common: Arc<Common>, index: u32, term: Term, outlet: Outlet) -> Arc<Self> {
        Arc::new_cyclic(|keys: &Weak<Self>| {
            let shard = Shard::new(common.kind.clone(), index, term, outlet, keys.clone());
            Self { shard, common, registry: Mutex::default(), all_idle: Notify::new() }
        })
    }

    /// Activates `key` if necessary, queues work with `add_work`, and wakes or spawns the key's driver.
    fn activate(
        self: &Arc<Self>,
        key: Arc<str>,
        class: WorkClass,
        add_work: impl FnOnce(&mut ActiveKey, &mut Repetitions),
    ) {
        let keeps_history = self.shard.kind.settings.keep_history.is_some();
        let mut registry = lock(&self.registry);
        let Registry { active: active_keys, repetitions } = &mut *registry;
        let active = active_keys
            .entry(key)
            .or_insert_with_key(|key| Box::new(ActiveKey::new(key, class, keeps_history)));
        add_work(active, repetitions);
        active.wake_driver();
        if active.has_driver {
            return;
        }
        active.has_driver = true;
        let lineage = active.lineage.clone();
        drop(registry);
        let mut driver = Driver::new(self.clone(), lineage);
        // `run` borrows the driver, because a future that took it by value would store it twice.
        self.shard.owner.term.spawn(async move { driver.run().await });
    }

    /// Applies `change` to an active key. If that leaves the key idle, this deactivates it, moves its state
    /// to the cache, and wakes a stopping shard that waits for its last key.
    ///
    /// # Panics
    ///
    /// Panics if the key is not active.
    fn update<T>(&self, key: &Arc<str>, change: impl FnOnce(&mut ActiveKey) -> T) -> T {
        self.update_with(key, |active, _| change(active))
    }

    /// Like [`update`](Self::update), but also passes the ids of the calls that have been retried.
    fn update_with<T>(&self, key: &Arc<str>, change: impl FnOnce(&mut ActiveKey, &Repetitions) -> T) -> T {
        let Registry { active: active_keys, repetitions } = &mut *lock(&self.registry);
        let active = active_keys.get_mut(key).expect("a key is active while it has a driver or a turn");
        let result = change(active, repetitions);
        if !active.has_driver && active.machine.is_at_rest() {
            self.unload(active);
            active_keys.remove(key);
            if active_keys.is_empty() && self.shard.outlet.is_closed() {
                self.all_idle.notify_one();
            }
        }
        result
    }

    /// Asks the machine of a key what its driver is to do next. After [`Next::Stop`], the driver must exit,
    /// because new work will spawn another.
    fn next(&self, key: &Arc<str>) -> Next<Box<Call>> {
        self.update_with(key, |active, repetitions| {
            active.note_rejection();
            let next = active.machine.next(active.ticket.is_some(), repetitions, |call| call.is_parked());
            if matches!(next, Next::Stop) {
                active.has_driver = false;
            }
            next
        })
    }

    /// Moves the key's state out of the cache, if it is cached and not loaded yet.
    fn load(&self, active: &mut ActiveKey) {
        if active.machine.knows_state() {
            return;
        }
        let cached = lock(&self.common.cache).take(&self.cache_key(active));
        if let Some((idle, value)) = cached {
            active.machine.load(idle, value);
        }
    }

    /// Moves the state of a key without pending commits to the cache, and releases its memory reservation.
    fn unload(&self, active: &mut ActiveKey) {
        active.note_rejection();
        let committed = active.machine.unload();
        active.reservation = None;
        // The absence of a state is not cached, because a restore may be about to load one.
        if let Some((idle, value)) = committed {
            lock(&self.common.cache).put(self.cache_key(active), idle, value);
        }
    }

    fn cache_key(&self, active: &ActiveKey) -> CacheKey {
        CacheKey { term: self.shard.owner.number, entity: active.lineage.key.clone() }
    }
}

impl shard::Keys for Keys {
    fn open(self: Arc<Self>, ticket: PageTicket, reservation: Reservation) {
        self.activate(ticket.key.clone(), ticket.class, |active, _| {
            if active.has_driver {
                // The key is busy and will read its page later. Release the permit, so that other keys can
                // read theirs meanwhile.
                ticket.release_permit();
            }
            active.ticket = Some(Box::new((ticket, reservation)));
        });
    }
}

impl Handler for Keys {
    fn start(self: Arc<Self>, actor: ActorRef<Input>) -> BoxFuture<'static, Result<(), BoxError>> {
        Box::pin(async move { self.shard.start(actor).await })
    }

    /// Waits until no key is active, and then stops the shard. The calls are answered by now, but the turns
    /// of pages may still be running.
    fn stop(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !lock(&self.registry).active.is_empty() {
                self.all_idle.notified().await;
            }
            self.shard.stop().await;
        })
    }
}

impl KeyedHandler for Keys {
    fn handle(self: Arc<Self>, mut header: Header, inner: KeyedCall) {
        if let Some(reason) = self.shard.outlet.retirement() {
            return inner.refuse(reason.clone());
        }
        // Refuse a misrouted call, because two shards that served one key would overwrite each other's state.
        if self.shard.kind.layout.shard_of(&*header.key) != self.shard.index {
            return inner.refuse(Reason::Layout("the key belongs to another shard".into()));
        }
        // A watch needs the current state, not a stored reply. Treat it as a first attempt, so that no
        // receipt is looked up.
        if header.watch {
            header.attempt = Attempt::First;
        }
        let variant = self.common.runner.variant(&inner);
        let mut call = Box::new(Call::new(variant, header, inner));
        self.activate(call.header.key.clone(), WorkClass::Call, |active, repetitions| {
            repetitions.on_arrival(&call.header, call.timing.arrived);
            if active.has_driver {
                call.inner.queue();
            }
            active.machine.queue(call);
        });
    }

    /// Wakes all drivers, so that they notice that the shard is closing.
    fn on_close(&self) {
        for active in lock(&self.registry).active.values_mut() {
            active.wake_driver();
        }
    }
}
