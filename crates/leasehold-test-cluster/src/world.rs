//! What the processes of a run share, and the loop that runs them in turn.

use crate::{
    Cluster, Replica,
    aim::{self, Aim, Moment},
    database::Database,
    faults::{Active, CLIENT, Fault, Host, Kind, Origin, name},
    lock,
    log::LOG,
    network::{HostSockets, Wires, address},
    process::Process,
    replay::{self, BEGINNING},
    trial::Trial,
};
use futures_util::future::LocalBoxFuture;
use leasehold::{
    BoxError, MemoryStore, Node, TokioClock,
    store::{LeaseStore, ManualClock, StoreErrorKind, WallClock},
};
use leasehold_entity::{
    Storage,
    extension::{Sql, in_memory},
};
use leasehold_service::{Network, extension};
use leasehold_testkit::{Fault as StoreFault, Faults, FaultyStore, faults::Mix};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::{
    any::Any,
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeSet,
    pin::pin,
    rc::{Rc, Weak},
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::{
    sync::{Notify, oneshot, watch},
    time::{Instant, sleep},
};

/// How long each process runs before the next one does. A message takes up to this long.
pub(crate) const TICK: Duration = Duration::from_millis(20);
/// A test that takes longer hangs.
const LONGEST_RUN: Duration = Duration::from_hours(1);
/// The pause before a replica that has aborted, or whose start has failed, is started again.
const RESTART_AFTER: Duration = Duration::from_secs(1);

thread_local! {
    /// For the hooks in nodes, stores and databases, which must be `Send`. A run stays on one thread.
    static CURRENT: RefCell<Weak<World>> = RefCell::default();
}

/// The world of the run on this thread.
pub(crate) fn current() -> Option<Rc<World>> {
    CURRENT.try_with(|world| world.borrow().upgrade()).ok()?
}

pub(crate) type Main = dyn Fn(Replica) -> LocalBoxFuture<'static, Result<Box<dyn Any>, BoxError>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Down,
    Starting,
    Up,
}

pub(crate) struct Machine {
    pub(crate) main: Rc<Main>,
    /// The same for the replicas that were started together.
    pub(crate) program: Host,
    pub(crate) status: Status,
}

pub(crate) struct World {
    pub(crate) trial: Trial,
    pub(crate) wires: Arc<Wires>,
    /// The one at index 0 is host 1.
    pub(crate) machines: RefCell<Vec<Machine>>,
    /// How many faults of the seed have begun, also those that the trial leaves out.
    pub(crate) faults: Cell<u64>,
    /// The numbers of those that it keeps.
    pub(crate) struck: RefCell<BTreeSet<u32>>,
    pub(crate) aim: RefCell<Aim>,
    planned: Cell<u32>,
    scripted: Cell<u32>,
    /// Ends the turn of the running process, so that a fault strikes at once.
    interrupt: Notify,
    /// Tells of each fault that begins or ends.
    changes: watch::Sender<()>,
    has_aborted: Cell<bool>,
    /// For all that is not a fault, so that the faults of a seed do not depend on it.
    rng: RefCell<StdRng>,
    pub(crate) store: MemoryStore,
    store_clock: ManualClock,
    store_faults: RefCell<Vec<(Host, Faults)>>,
    /// The database, and the time of day of all. They follow the clock of the test's runtime, and so are made on it.
    timed: OnceCell<(Database, Arc<dyn WallClock>)>,
    pub(crate) sql: OnceCell<Sql>,
}

enum Exit {
    Stopped,
    NotStarted(BoxError),
    Ended,
}

/// The process of a machine.
struct Running {
    process: Process<'static, Exit>,
    shut_down: Option<oneshot::Sender<Duration>>,
}

/// The time of day of a node.
#[derive(Debug)]
struct HostClock {
    true_time: Arc<dyn WallClock>,
    faults: Active,
    host: Host,
}

impl WallClock for HostClock {
    fn time(&self) -> SystemTime {
        let offset = clock_offset(&self.faults, self.host);
        let by = Duration::from_millis(offset.unsigned_abs());
        if offset > 0 { self.true_time.time() + by } else { self.true_time.time() - by }
    }
}

/// By how many milliseconds the time of day of a host is ahead.
fn clock_offset(faults: &Active, host: Host) -> i64 {
    let millis = |kind| if let Kind::ClockOffset { millis } = kind { Some(millis) } else { None };
    faults.find(host, millis).unwrap_or(0)
}

impl World {
    pub(crate) fn new(trial: Trial) -> Rc<Self> {
        let (store_clock, seed) = (ManualClock::default(), trial.seed);
        Rc::new(Self {
            trial,
            wires: Arc::default(),
            machines: RefCell::default(),
            faults: Cell::new(0),
            struck: RefCell::default(),
            aim: RefCell::default(),
            planned: Cell::new(0),
            scripted: Cell::new(0),
            interrupt: Notify::new(),
            changes: watch::Sender::default(),
            has_aborted: Cell::new(false),
            rng: RefCell::new(StdRng::seed_from_u64(!seed)),
            store: MemoryStore::new(Arc::new(store_clock.clone())),
            store_clock,
            store_faults: RefCell::default(),
            timed: OnceCell::new(),
            sql: OnceCell::new(),
        })
    }

    pub(crate) fn active(&self) -> &Active {
        &self.wires.faults
    }

    pub(crate) fn replicas(&self) -> Host {
        self.machines.borrow().len() as Host
    }

    pub(crate) async fn until(&self, host: Host, status: Status) {
        while self.machines.borrow()[usize::from(host) - 1].status != status {
            sleep(TICK).await;
        }
    }

    pub(crate) fn next_origin(&self) -> Origin {
        Origin::Seed(self.planned.replace(self.planned.get() + 1))
    }

    pub(crate) fn begin_scripted(&self, host: Host, kind: Kind) -> Origin {
        let origin = Origin::Script(self.scripted.replace(self.scripted.get() + 1));
        self.begin(origin, Fault { host: Some(host), kind }, None);
        origin
    }

    /// Returns false if the trial leaves this fault out.
    pub(crate) fn begin(&self, origin: Origin, fault: Fault, moment: Option<Moment>) -> bool {
        if let Origin::Seed(number) = origin {
            self.faults.set(self.faults.get() + 1);
            if self.trial.kept.as_ref().is_some_and(|kept| !kept.contains(&number)) {
                return false;
            }
            self.struck.borrow_mut().insert(number);
        }
        LOG.with_borrow_mut(|log| {
            log.reach(&fault.kind.name());
            moment.into_iter().for_each(|moment| log.reach(moment.name()));
            let number = if let Origin::Seed(number) = origin { Some(number) } else { None };
            let moment = moment.map(|moment| format!(", {}", moment.name())).unwrap_or_default();
            log.note_fault(number, &format!("{fault}{moment}"));
        });
        lock(&self.active().0).push((origin, fault));
        self.on_change();
        if moment.is_some() {
            self.interrupt.notify_waiters();
        }
        true
    }

    pub(crate) fn end(&self, is_over: impl Fn(Origin, Fault) -> bool) {
        let ended: Vec<_> =
            lock(&self.active().0).extract_if(.., |(origin, fault)| is_over(*origin, *fault)).collect();
        for (_, fault) in &ended {
            LOG.with_borrow_mut(|log| log.note(&format!("- {fault}")));
        }
        if !ended.is_empty() {
            self.on_change();
        }
    }

    fn on_change(&self) {
        self.changes.send_replace(());
        self.update_store_faults();
    }

    pub(crate) fn is_scripted(&self, host: Host) -> bool {
        lock(&self.active().0).iter().any(|(origin, fault)| origin.is_script() && fault.host == Some(host))
    }

    /// Ends the running process. Returns false if that is the client.
    pub(crate) fn abort(&self) -> bool {
        let host = LOG.with_borrow(|log| log.host);
        if host != CLIENT {
            LOG.with_borrow_mut(|log| log.note(&format!("{} aborts", name(host))));
            self.has_aborted.set(true);
            self.interrupt.notify_waiters();
        }
        host != CLIENT
    }

    pub(crate) fn run(
        self: &Rc<Self>,
        test: impl AsyncFn(&Cluster) -> Result<(), BoxError>,
    ) -> Result<(), BoxError> {
        CURRENT.set(Rc::downgrade(self));
        let mut client = Process::new(async {
            let (storage, clock, sql) = self.open_database().await?;
            let _ = self.sql.set(sql);
            let _ = self.timed.set((Database::new(storage, self.active().clone()), clock));
            test(&Cluster::new(self.clone(), self.connect(CLIENT, self.node(CLIENT).await?).await?)).await
        });
        // The clock of each later process begins at std's time, so the run must not fall behind that.
        let head_start = if replay::has_begun() { Duration::ZERO } else { Duration::from_hours(24 * 365) };
        let began = client.now() + head_start;
        let (mut now, mut replicas, mut order) = (began, Vec::new(), vec![CLIENT]);
        while now - began < LONGEST_RUN {
            while replicas.len() < self.machines.borrow().len() {
                replicas.push((None, now));
                order.push(replicas.len() as Host);
            }
            order.shuffle(&mut *self.rng.borrow_mut());
            for &host in &order {
                LOG.with_borrow_mut(|log| log.begin_turn(now - began, host));
                replay::set_time(now);
                replay::set_clock_offset(clock_offset(self.active(), host));
                let mut result = None;
                if host == CLIENT {
                    result = client.run(now, now + TICK, &Notify::new());
                } else {
                    self.supervise(host, &mut replicas[usize::from(host) - 1], now)?;
                }
                if let Some(panic) = LOG.with_borrow(|log| log.journal.panic.get().cloned()) {
                    return Err(panic.into());
                }
                if let Some(result) = result {
                    return result;
                }
            }
            now += TICK;
            self.store_clock.advance(TICK);
        }
        Err(format!("the test has not ended after {LONGEST_RUN:?} of simulated time").into())
    }

    async fn open_database(&self) -> Result<(Storage, Arc<dyn WallClock>, Sql), BoxError> {
        let start = SystemTime::UNIX_EPOCH + BEGINNING;
        #[cfg(feature = "_postgres")]
        if let Some(template) = &self.trial.postgres {
            return crate::postgres::open(template, self.trial.seed, self.active().clone(), start);
        }
        Ok(in_memory(start).await?)
    }

    /// Starts, runs, stops or kills the process of a replica, as the faults demand.
    fn supervise(
        self: &Rc<Self>,
        host: Host,
        (slot, not_before): &mut (Option<Running>, Instant),
        now: Instant,
    ) -> Result<(), BoxError> {
        let faults = self.active();
        let crash = faults
            .find(host, |kind| if let Kind::Crash { with_host } = kind { Some(with_host) } else { None });
        let within =
            faults.find(host, |kind| if let Kind::Shutdown { within } = kind { Some(within) } else { None });
        if let Some(with_host) = crash {
            return self.kill(host, slot, with_host);
        }
        if slot.is_none() && within.is_none() && now >= *not_before {
            let (shut_down, asked) = oneshot::channel();
            let process = Process::new(self.clone().serve(host, asked));
            *slot = Some(Running { process, shut_down: Some(shut_down) });
            self.set_status(host, Status::Starting);
        }
        let Some(running) = slot.as_mut().filter(|_| !faults.has(host, |kind| kind == Kind::Pause)) else {
            return Ok(());
        };
        if let Some(within) = within
            && let Some(shut_down) = running.shut_down.take()
        {
            let _ = shut_down.send(within);
        }
        match running.process.run(now, now + TICK, &self.interrupt) {
            _ if self.has_aborted.take() => {
                *not_before = now + RESTART_AFTER;
                return self.kill(host, slot, false);
            }
            None => return Ok(()),
            Some(Exit::Stopped) => {}
            Some(Exit::Ended) => return Err(format!("the node of {} has ended by itself", name(host)).into()),
            Some(Exit::NotStarted(error)) if self.faults.get() == 0 => {
                return Err(format!("{} did not start: {error}", name(host)).into());
            }
            Some(Exit::NotStarted(error)) => {
                tracing::warn!(%error, "the start has failed, and is tried again");
                *not_before = now + RESTART_AFTER;
            }
        }
        *slot = None;
        self.set_status(host, Status::Down);
        Ok(())
    }

    fn kill(&self, host: Host, slot: &mut Option<Running>, with_host: bool) -> Result<(), BoxError> {
        if slot.take().is_some() && !with_host {
            self.store.crash(&name(host).as_str().try_into()?);
        }
        self.set_status(host, Status::Down);
        Ok(())
    }

    fn set_status(&self, host: Host, status: Status) {
        self.machines.borrow_mut()[usize::from(host) - 1].status = status;
    }

    /// The main function of a replica's process.
    async fn serve(self: Rc<Self>, host: Host, shut_down: oneshot::Receiver<Duration>) -> Exit {
        let node = match self.node(host).await {
            Ok(node) => node,
            Err(error) => return Exit::NotStarted(error),
        };
        let main = self.machines.borrow()[usize::from(host) - 1].main.clone();
        let serving = pin!(async {
            let replica = self.connect(host, node.clone()).await?;
            let _kept = (replica.clone(), main(replica).await?);
            self.set_status(host, Status::Up);
            node.stopped().await;
            Ok(())
        });
        let (exit, within) = tokio::select! {
            served = serving => (served.map_or_else(Exit::NotStarted, |()| Exit::Ended), RESTART_AFTER),
            Ok(within) = shut_down => (Exit::Stopped, within),
        };
        let _ = node.shutdown(within).await;
        exit
    }

    async fn node(&self, host: Host) -> Result<Node, BoxError> {
        let mut capabilities = self.store.capabilities().clone();
        capabilities.wake_up += 2 * TICK;
        let (store, faults) = FaultyStore::with_capabilities(Arc::new(self.store.peer()), capabilities);
        faults.on_grant(|| aim::reach(Moment::Grant));
        faults.on_job_end(|| aim::reach(Moment::JobEnd));
        self.store_faults.borrow_mut().retain(|(other, _)| *other != host);
        self.store_faults.borrow_mut().push((host, faults));
        self.update_store_faults();
        let (_, wall_clock) = self.timed.get().expect("the client is made first");
        let node = Node::builder(store).replica(name(host)).clock(Arc::new(TokioClock::new()));
        let wall_clock = HostClock { true_time: wall_clock.clone(), faults: self.active().clone(), host };
        Ok(node.wall_clock(Arc::new(wall_clock)).observe(aim::observe).start().await?)
    }

    async fn connect(&self, host: Host, node: Node) -> Result<Replica, BoxError> {
        let network =
            Network::builder(&node, extension::transport(Arc::new(HostSockets(self.wires.clone(), host))));
        let network = if host == CLIENT { network } else { network.listen(address(host)) }.start().await?;
        let (database, _) = self.timed.get().expect("the client is made first");
        let storage = database.connect(host, self.rng.borrow_mut().random(), self.changes.subscribe());
        Ok(Replica::new(node, network, storage))
    }

    /// Links and the database look the faults up, but a store is told.
    fn update_store_faults(&self) {
        for (host, plan) in &*self.store_faults.borrow() {
            plan.heal();
            let mut mix = Mix { seed: self.rng.borrow_mut().random(), chance: 0.0, faults: Vec::new() };
            let kinds = lock(&self.active().0)
                .clone()
                .into_iter()
                .filter(|(_, fault)| fault.host.is_none_or(|of| of == *host));
            let mut outage = None;
            for (_, fault) in kinds {
                match fault.kind {
                    Kind::StoreDown { hangs: true } => outage = Some(StoreFault::Hang),
                    Kind::StoreDown { hangs: false } => {
                        outage = Some(StoreFault::Error(StoreErrorKind::Unreachable));
                    }
                    Kind::SlowStore { latency } => {
                        mix.chance = 1.0;
                        mix.faults.extend(
                            (0..6).flat_map(|_| [StoreFault::Slow(latency), StoreFault::Late(latency)]),
                        );
                    }
                    Kind::LossyStore => {
                        mix.chance = mix.chance.max(0.25);
                        let delay = Duration::from_secs(3);
                        mix.faults.extend([
                            StoreFault::LoseRequest,
                            StoreFault::LoseReply,
                            StoreFault::Straggle(delay),
                            StoreFault::Late(delay),
                        ]);
                    }
                    _ => {}
                }
            }
            match outage {
                Some(outage) => plan.everything(&outage),
                None => plan.seeded(mix),
            }
        }
    }
}
