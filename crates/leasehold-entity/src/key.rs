//! The keys of one shard, and their turns.
//!
//! ```text
//! call ─────────────────┐
//!                       ├─► room ─► read ─► handler ─► submission ─► commit ─► reply, events and hints
//! ticket ─► page ─► row ┘
//! ```
//!
//! [`machine`] decides, and is the only code that changes what a key knows. A key with work has a [`driver`], which waits and acts
//! for it. The next turn does not wait for the commit of the one before. A key is *active* until its last turn is committed. Then only
//! its state is kept, in the cache.
//!
//! *Room* is memory that is taken before it is used. A *page* is the due rows of a key that one read brings, and a *ticket* lets
//! the key read one. The *allowance* of a read is how many bytes it may bring.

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
    commit::{Lineage, Sort, room::Share},
    lock,
    shard::{self, Shard, Ticket},
};
use call::Call;
use driver::Driver;
use futures_util::future::BoxFuture;
use leasehold::{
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

pub(crate) struct Keys {
    shard: Arc<Shard>,
    common: Arc<Common>,
    table: Mutex<Table>,
    is_idle: Notify,
}

#[derive(Default)]
struct Table {
    active: HashMap<Arc<str>, Box<Active>>,
    repetitions: Repetitions,
}

/// A key's machine, and what it holds in the world outside.
struct Active {
    key: Key<Box<Call>>,
    lineage: Arc<Lineage>,
    /// The room for its state and its page.
    share: Option<Share>,
    /// Whether a turn has used that share. After that, the key gives way to others that wait.
    has_had_turn: bool,
    /// For a page that is still to be read.
    ticket: Option<Box<(Ticket, Share)>>,
    has_driver: bool,
    /// Set while the machine recovers a row. It is closed after that, which wakes the driver.
    recovery: Option<watch::Receiver<()>>,
    /// Dropping it ends a long sleep of the driver.
    wake: Option<oneshot::Sender<()>>,
}

impl Active {
    fn has_ready_call(&self) -> bool {
        self.key.has_ready_call(|call| call.is_parked())
    }

    /// Tells the machine if the committer has rejected a turn, which it can do at any time.
    fn note_rejection(&mut self) {
        if self.lineage.rejection.get().is_some() {
            self.key.reject();
        }
    }
}

impl Keys {
    pub(crate) fn new(common: Arc<Common>, index: u32, term: Term, outlet: Outlet) -> Arc<Self> {
        Arc::new_cyclic(|keys: &Weak<Self>| {
            let shard = Shard::new(common.kind.clone(), index, term, outlet, keys.clone());
            Self { shard, common, table: Mutex::default(), is_idle: Notify::new() }
        })
    }

    /// Gives a key work, and a driver if it has none.
    fn activate(
        self: &Arc<Self>,
        key: Arc<str>,
        sort: Sort,
        add: impl FnOnce(&mut Active, &mut Repetitions),
    ) {
        let mut table = lock(&self.table);
        let Table { active, repetitions } = &mut *table;
        let active = active.entry(key).or_insert_with_key(|key| {
            Box::new(Active {
                key: Key::new(key.clone(), self.shard.kind.settings.keep_history.is_some()),
                lineage: Lineage::new(key.clone(), sort),
                share: None,
                has_had_turn: false,
                ticket: None,
                has_driver: false,
                recovery: None,
                wake: None,
            })
        });
        add(active, repetitions);
        active.wake = None;
        if !std::mem::replace(&mut active.has_driver, true) {
            let lineage = active.lineage.clone();
            drop(table);
            self.shard.owner.term.spawn(Driver::new(self.clone(), lineage).run());
        }
    }

    /// Changes an active key, and passivates it if that leaves it idle.
    fn update<T>(&self, key: &Arc<str>, change: impl FnOnce(&mut Active) -> T) -> T {
        self.update_with(key, |active, _| change(active))
    }

    fn update_with<T>(&self, key: &Arc<str>, change: impl FnOnce(&mut Active, &Repetitions) -> T) -> T {
        let Table { active: all, repetitions } = &mut *lock(&self.table);
        let active = all.get_mut(key).expect("a key is active while it has a driver or a turn");
        let result = change(active, repetitions);
        if !active.has_driver && active.key.is_at_rest() {
            self.unload(active);
            all.remove(key);
            if all.is_empty() && self.shard.outlet.is_closed() {
                self.is_idle.notify_one();
            }
        }
        result
    }

    /// What the driver of a key is to do.
    fn next(&self, key: &Arc<str>) -> Next<Box<Call>> {
        self.update_with(key, |active, repetitions| {
            active.note_rejection();
            let next = active.key.next(active.ticket.is_some(), repetitions, |call| call.is_parked());
            if matches!(next, Next::Stop) {
                active.has_driver = false;
            }
            next
        })
    }

    /// Gives the key its state, if the cache has it.
    fn load(&self, active: &mut Active) {
        if !active.key.knows_state()
            && let Some((state, value)) =
                lock(&self.common.cache).take(&(self.shard.owner.number, active.lineage.key.clone()))
        {
            active.key.load(state, value);
        }
    }

    /// Moves the state of a settled key to the cache, and gives its room back.
    fn unload(&self, active: &mut Active) {
        active.note_rejection();
        let committed = active.key.unload();
        active.share = None;
        // A missing row is not remembered, because a restore may be about to load it.
        if let Some((state, value)) = committed {
            lock(&self.common.cache).put((self.shard.owner.number, active.lineage.key.clone()), state, value);
        }
    }
}

impl shard::Keys for Keys {
    fn open(self: Arc<Self>, ticket: Ticket, share: Share) {
        self.activate(ticket.key.clone(), ticket.sort, |active, _| {
            if active.has_driver {
                ticket.step_aside();
            }
            active.ticket = Some(Box::new((ticket, share)));
        });
    }
}

impl Handler for Keys {
    fn start(self: Arc<Self>, actor: ActorRef<Input>) -> BoxFuture<'static, Result<(), BoxError>> {
        Box::pin(async move { self.shard.start(actor).await })
    }

    /// The calls are answered by now, but the turns of pages may still be running.
    fn stop(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !lock(&self.table).active.is_empty() {
                self.is_idle.notified().await;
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
        // Two owners of one key would overwrite each other.
        if self.shard.kind.layout.shard_of(&*header.key) != self.shard.index {
            return inner.refuse(Reason::Layout("the key belongs to another shard".into()));
        }
        // A watch has no effect, and needs the present state, so it has no receipt.
        if header.watch {
            header.attempt = Attempt::First;
        }
        let mut call = Box::new(Call::new(self.common.runner.variant(&inner), header, inner));
        self.activate(call.header.key.clone(), Sort::Call, |active, repetitions| {
            repetitions.on_arrival(&call.header, call.timing.arrived);
            if active.has_driver {
                call.inner.queue();
            }
            active.key.queue(call);
        });
    }

    fn on_close(&self) {
        lock(&self.table).active.values_mut().for_each(|active| active.wake = None);
    }
}
