//! What the processes of a run share, and the loop that runs them in turn.

use crate::{
    Cluster, Replica,
    database::Database,
    faults::{Active, CLIENT, Host, Kind, name},
    lock,
    log::LOG,
    network::{HostSockets, Wires, address},
    process::Process,
};
use futures_util::future::LocalBoxFuture;
use leasehold::{
    BoxError, MemoryStore, Node, TokioClock,
    store::{LeaseStore, ManualClock, StoreErrorKind, WallClock},
};
use leasehold_entity::extension::in_memory;
use leasehold_service::{Network, extension};
use leasehold_testkit::{Fault as StoreFault, Faults, FaultyStore, faults::Mix};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::{
    any::Any,
    cell::{Cell, OnceCell, RefCell},
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::{sync::oneshot, time::Instant};

/// How long each process runs before the next one does. A message takes up to this long.
pub(crate) const TICK: Duration = Duration::from_millis(20);
/// A test that takes longer hangs.
const LONGEST_RUN: Duration = Duration::from_hours(1);
/// The pause before a replica whose start has failed is started again.
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// 2030-01-01, 00:00 UTC.
const BEGINNING: Duration = Duration::from_hours(525_960);

pub(crate) type Main = dyn Fn(Replica) -> LocalBoxFuture<'static, Result<Box<dyn Any>, BoxError>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Down,
    Starting,
    Up,
}

pub(crate) struct Machine {
    pub(crate) main: Rc<Main>,
    pub(crate) status: Status,
}

pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) wires: Arc<Wires>,
    /// The one at index 0 is host 1.
    pub(crate) machines: RefCell<Vec<Machine>>,
    /// How many faults have begun.
    pub(crate) faults: Cell<u64>,
    /// For all that is not a fault, so that the faults of a seed do not depend on it.
    rng: RefCell<StdRng>,
    store: MemoryStore,
    store_clock: ManualClock,
    store_faults: RefCell<Vec<(Host, Faults)>>,
    /// The database, and the time of day of all. They follow the clock of the test's runtime, and so are made on it.
    timed: OnceCell<(Database, Arc<dyn WallClock>)>,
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

impl World {
    pub(crate) fn new(seed: u64) -> Rc<Self> {
        let store_clock = ManualClock::default();
        Rc::new(Self {
            seed,
            wires: Arc::default(),
            machines: RefCell::default(),
            faults: Cell::new(0),
            rng: RefCell::new(StdRng::seed_from_u64(!seed)),
            store: MemoryStore::new(Arc::new(store_clock.clone())),
            store_clock,
            store_faults: RefCell::default(),
            timed: OnceCell::new(),
        })
    }

    pub(crate) fn active(&self) -> &Active {
        &self.wires.faults
    }

    pub(crate) fn run(
        self: &Rc<Self>,
        test: impl AsyncFn(&Cluster) -> Result<(), BoxError>,
    ) -> Result<(), BoxError> {
        let mut client = Process::new(async {
            let (storage, clock) = in_memory(SystemTime::UNIX_EPOCH + BEGINNING).await?;
            let _ = self.timed.set((Database::new(storage, self.active().clone()), clock));
            test(&Cluster::new(self.clone(), self.connect(CLIENT, self.node(CLIENT).await?).await?)).await
        });
        // Ahead of real time, at which the clock of each later process begins.
        let began = client.now() + Duration::from_hours(24 * 365);
        let (mut now, mut replicas, mut order) = (began, Vec::new(), vec![CLIENT]);
        while now - began < LONGEST_RUN {
            while replicas.len() < self.machines.borrow().len() {
                replicas.push((None, now));
                order.push(replicas.len() as Host);
            }
            order.shuffle(&mut *self.rng.borrow_mut());
            for &host in &order {
                LOG.with_borrow_mut(|log| (log.now, log.host, log.is_muted) = (now - began, host, false));
                if host != CLIENT {
                    self.supervise(host, &mut replicas[usize::from(host) - 1], now)?;
                } else if let Some(result) = client.run(now, now + TICK) {
                    return LOG
                        .with_borrow_mut(|log| log.panic.take())
                        .map_or(result, |panic| Err(panic.into()));
                }
                if let Some(panic) = LOG.with_borrow_mut(|log| log.panic.take()) {
                    return Err(panic.into());
                }
            }
            now += TICK;
            self.store_clock.advance(TICK);
        }
        Err(format!("the test has not ended after {LONGEST_RUN:?} of simulated time").into())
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
            if slot.take().is_some() && !with_host {
                self.store.crash(&name(host).as_str().try_into()?);
            }
            self.set_status(host, Status::Down);
            return Ok(());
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
        match running.process.run(now, now + TICK) {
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
        self.store_faults.borrow_mut().retain(|(other, _)| *other != host);
        self.store_faults.borrow_mut().push((host, faults));
        self.update_store_faults();
        let (_, wall_clock) = self.timed.get().expect("the client is made first");
        let node = Node::builder(store).replica(name(host)).clock(Arc::new(TokioClock::new()));
        Ok(node.wall_clock(wall_clock.clone()).start().await?)
    }

    async fn connect(&self, host: Host, node: Node) -> Result<Replica, BoxError> {
        let network =
            Network::builder(&node, extension::transport(Arc::new(HostSockets(self.wires.clone(), host))));
        let network = if host == CLIENT { network } else { network.listen(address(host)) }.start().await?;
        let (database, _) = self.timed.get().expect("the client is made first");
        Ok(Replica::new(node, network, database.connect(host, self.rng.borrow_mut().random())))
    }

    /// Links and the database look the faults up, but a store is told.
    pub(crate) fn update_store_faults(&self) {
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
