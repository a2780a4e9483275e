//! The state that all processes of a run share: the machines, the store and the active faults.
//!
//! A fault is either *planned* from the seed, or *scripted* by the test. Planned faults are numbered, so that
//! a [`Trial`] can leave some out to find those that a failure needs.

use crate::{
    capacity::Capacity,
    faults::{ActiveFaults, CLIENT, Fault, Host, Kind, Origin, host_name},
    log::LOG,
    moment::Moment,
    network::Links,
    store,
    trap::TrapState,
    trial::Trial,
};
use futures_util::future::LocalBoxFuture;
use leasehold::{BoxError, MemoryStore, NodeBuilder};
use leasehold_core::ManualClock;
use leasehold_entity::{Replica, extension::Sql};
use leasehold_testkit::Faults;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    any::Any,
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

/// How long each process runs before the next one does. A message takes up to this long.
pub(crate) const TICK: Duration = Duration::from_millis(20);

thread_local! {
    /// The hooks in nodes, stores and databases must be `Send`, so they find the world here. A run stays on
    /// one thread.
    static CURRENT: RefCell<Weak<World>> = RefCell::default();
}

/// Returns the world of the run on this thread.
pub(crate) fn current() -> Option<Rc<World>> {
    CURRENT.try_with(|world| world.borrow().upgrade()).ok()?
}

/// The user's program for a replica. Its result is kept alive until the process ends.
pub(crate) type Main = dyn Fn(Replica) -> LocalBoxFuture<'static, Result<Box<dyn Any>, BoxError>>;

/// The state of the process on a [`Machine`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Down,
    /// The process runs, but its `main` has not returned yet.
    Starting,
    Up,
}

/// A simulated host, which outlives the processes that run on it.
pub(crate) struct Machine {
    pub(crate) main: Rc<Main>,
    /// Identifies the call of `Cluster::start` that has added this replica, by the number of replicas before
    /// that call.
    pub(crate) program: Host,
    pub(crate) status: Status,
}

/// The shared state of one run. All simulated processes take turns on one thread, so cells suffice.
pub(crate) struct World {
    pub(crate) trial: Trial,
    /// The simulated network, which also holds the active faults.
    pub(crate) links: Arc<Links>,
    /// The machine at index 0 is host 1.
    pub(crate) machines: RefCell<Vec<Machine>>,
    /// How many planned faults have come due, including those that the trial leaves out.
    pub(crate) fault_count: Cell<u64>,
    /// The numbers of the planned faults that were actually injected.
    pub(crate) injected_faults: RefCell<BTreeSet<u32>>,
    /// The faults that wait for a process to reach a critical step.
    pub(crate) trap_state: RefCell<TrapState>,
    next_planned_number: Cell<u32>,
    next_scripted_number: Cell<u32>,
    /// Ends the turn of the running process, so that a fault takes effect at once.
    pub(crate) interrupt: Notify,
    /// Signals each fault that begins or ends.
    pub(crate) changes: watch::Sender<()>,
    /// Set when the running process aborts itself. Its supervisor then kills it, and clears the flag.
    pub(crate) has_aborted: Cell<bool>,
    /// Whether the test has created a resource, so that rounds need the faults of one.
    pub(crate) has_resource: Cell<bool>,
    /// The generator for everything except the choice of faults, so that the faults of a seed do not depend
    /// on other draws.
    pub(crate) rng: RefCell<StdRng>,
    pub(crate) store: MemoryStore,
    pub(crate) store_clock: ManualClock,
    /// The round-trip times to the store, for the hosts that have one.
    pub(crate) round_trips: RefCell<BTreeMap<Host, Duration>>,
    /// The limit on the store's throughput, if the test has set one.
    pub(crate) store_capacity: OnceCell<Arc<Capacity>>,
    /// For each host, its *store plan*: the handle that injects faults into its requests to the store.
    store_plans: RefCell<Vec<(Host, Faults)>>,
    /// Runs raw SQL on the database. Set once the database is open.
    pub(crate) sql: OnceCell<Sql>,
    /// The test's adjustments to each new node.
    pub(crate) configure_node: OnceCell<Box<dyn Fn(NodeBuilder) -> NodeBuilder>>,
}

impl World {
    pub(crate) fn new(trial: Trial) -> Rc<Self> {
        let store_clock = ManualClock::default();
        let seed = trial.seed;
        Rc::new(Self {
            trial,
            links: Arc::default(),
            machines: RefCell::default(),
            fault_count: Cell::new(0),
            injected_faults: RefCell::default(),
            trap_state: RefCell::default(),
            next_planned_number: Cell::new(0),
            next_scripted_number: Cell::new(0),
            interrupt: Notify::new(),
            changes: watch::Sender::default(),
            has_aborted: Cell::new(false),
            has_resource: Cell::new(false),
            // Invert the seed to get a different stream from the one that plans the faults.
            rng: RefCell::new(StdRng::seed_from_u64(!seed)),
            store: MemoryStore::new(Arc::new(store_clock.clone())),
            store_clock,
            round_trips: RefCell::default(),
            store_capacity: OnceCell::new(),
            store_plans: RefCell::default(),
            sql: OnceCell::new(),
            configure_node: OnceCell::new(),
        })
    }

    pub(crate) fn active_faults(&self) -> &ActiveFaults {
        &self.links.faults
    }

    pub(crate) fn replica_count(&self) -> Host {
        self.machines.borrow().len() as Host
    }

    /// Waits until `host` has this status.
    pub(crate) async fn wait_for_status(&self, host: Host, status: Status) {
        while self.machines.borrow()[usize::from(host) - 1].status != status {
            sleep(TICK).await;
        }
    }

    /// Allocates the number of the next fault that the seed plans.
    pub(crate) fn next_origin(&self) -> Origin {
        let number = self.next_planned_number.get();
        self.next_planned_number.set(number + 1);
        Origin::Seed(number)
    }

    /// Starts a fault that the test itself has asked for.
    pub(crate) fn begin_scripted(&self, host: Host, kind: Kind) -> Origin {
        let number = self.next_scripted_number.get();
        self.next_scripted_number.set(number + 1);
        let origin = Origin::Script(number);
        self.begin_fault(origin, Fault { host: Some(host), kind }, None);
        origin
    }

    /// Counts, logs and starts a fault. If the trial leaves it out, only counts it and returns `false`.
    ///
    /// `moment` is the critical step that has triggered the fault, if any. The running process is then
    /// interrupted, so that the fault takes effect at that step.
    pub(crate) fn begin_fault(&self, origin: Origin, fault: Fault, moment: Option<Moment>) -> bool {
        if let Origin::Seed(number) = origin {
            self.fault_count.set(self.fault_count.get() + 1);
            if self.trial.kept.as_ref().is_some_and(|kept| !kept.contains(&number)) {
                return false;
            }
            self.injected_faults.borrow_mut().insert(number);
        }

        LOG.with_borrow_mut(|log| {
            log.count(&fault.kind.name());
            if let Some(moment) = moment {
                log.count(moment.name());
            }
            let number = if let Origin::Seed(number) = origin { Some(number) } else { None };
            let suffix = moment.map(|moment| format!(", {}", moment.name())).unwrap_or_default();
            log.note_fault(number, &format!("{fault}{suffix}"));
        });

        self.active_faults().add(origin, fault);
        self.on_change();
        if moment.is_some() {
            self.interrupt.notify_waiters();
        }
        true
    }

    /// Ends the active faults for which `is_over` returns true.
    pub(crate) fn end_faults(&self, is_over: impl Fn(Origin, Fault) -> bool) {
        let ended = self.active_faults().remove(is_over);
        for fault in &ended {
            LOG.with_borrow_mut(|log| log.note(&format!("- {fault}")));
        }
        if !ended.is_empty() {
            self.on_change();
        }
    }

    /// Propagates a change of the active faults to the subscribers and the store plans.
    fn on_change(&self) {
        self.changes.send_replace(());
        self.update_store_plans();
    }

    /// Interrupts the running process and marks it for its supervisor to kill. Does nothing and returns
    /// `false` if it is the test's own process.
    pub(crate) fn abort(&self) -> bool {
        let host = LOG.with_borrow(|log| log.host);
        if host == CLIENT {
            return false;
        }
        LOG.with_borrow_mut(|log| log.note(&format!("{} aborts", host_name(host))));
        self.has_aborted.set(true);
        self.interrupt.notify_waiters();
        true
    }

    /// Makes this the [`current`] world of the thread.
    pub(crate) fn enter(self: &Rc<Self>) {
        CURRENT.set(Rc::downgrade(self));
    }

    pub(crate) fn set_status(&self, host: Host, status: Status) {
        self.machines.borrow_mut()[usize::from(host) - 1].status = status;
    }

    /// Registers the fault plan of a new process's store. It replaces the plan of the host's previous
    /// process.
    pub(crate) fn set_store_plan(&self, host: Host, plan: Faults) {
        self.store_plans.borrow_mut().retain(|(other, _)| *other != host);
        self.store_plans.borrow_mut().push((host, plan));
        self.update_store_plans();
    }

    /// Copies the active faults into the plan of each store. The network and the database look them up
    /// themselves.
    fn update_store_plans(&self) {
        for (host, plan) in &*self.store_plans.borrow() {
            plan.heal();
            let seed = self.rng.borrow_mut().random();
            store::apply_faults(plan, &self.active_faults().kinds_of(*host), seed);
        }
    }
}
