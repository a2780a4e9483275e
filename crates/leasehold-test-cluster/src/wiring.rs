//! Connects a process to the simulated store, clock, network and database.

use crate::{
    aim,
    database::Database,
    distance::DistantDriver,
    faults::{ActiveFaults, CLIENT, Host, host_name},
    moment::Moment,
    network::{HostSockets, address},
    replay::START_TIME,
    world::{TICK, World},
};
use leasehold::{BoxError, Node, SharedStore, TokioClock};
use leasehold_core::{DriverStore, LeaseStore, WallClock};
use leasehold_entity::{
    Replica, Storage,
    extension::{Sql, in_memory},
};
use leasehold_service::{Network, extension};
use leasehold_testkit::FaultyStore;
use rand::RngExt;
use std::{
    cell::OnceCell,
    rc::Rc,
    sync::Arc,
    time::{Duration, SystemTime},
};

/// Builds the node, network and storage of each simulated process.
pub(crate) struct Wiring {
    pub(crate) world: Rc<World>,
    /// Set by [`Self::connect_client`].
    clocked_parts: OnceCell<ClockedParts>,
}

/// The parts that follow the clock of the test's runtime, and so must be created on that runtime.
struct ClockedParts {
    database: Database,
    /// The simulated wall clock, without any host's offset.
    true_time: Arc<dyn WallClock>,
}

impl Wiring {
    pub(crate) const fn new(world: Rc<World>) -> Self {
        Self { world, clocked_parts: OnceCell::new() }
    }

    /// Opens the database and connects the test's own process. Must be called before any other node is
    /// started.
    pub(crate) async fn connect_client(&self) -> Result<Replica, BoxError> {
        let (storage, true_time, sql) = self.open_database().await?;
        let _ = self.world.sql.set(sql);
        let database = Database::new(storage, self.world.active_faults().clone());
        let _ = self.clocked_parts.set(ClockedParts { database, true_time });
        let node = self.start_node(CLIENT).await?;
        self.connect(CLIENT, node).await
    }

    /// Starts the node of `host` on the simulated store and clocks, and gives the world the handle that
    /// injects faults into its requests to the store.
    pub(crate) async fn start_node(&self, host: Host) -> Result<Node, BoxError> {
        let world = &self.world;
        let mut capabilities = world.store.capabilities().clone();
        // A message between simulated processes takes up to a tick, so allow for that in the time that a
        // waiting candidate needs to learn of a release.
        capabilities.wake_up += 2 * TICK;
        let (store, plan) = FaultyStore::with_capabilities(self.store(host), capabilities);
        // Report these steps, so that the faults that wait for them can begin.
        plan.on_grant(|| aim::reach(Moment::Grant));
        plan.on_job_end(|| aim::reach(Moment::JobEnd));
        world.set_store_plan(host, plan);

        let true_time = self.clocked_parts().true_time.clone();
        let wall_clock = HostClock { true_time, faults: world.active_faults().clone(), host };
        let mut builder = Node::builder(store)
            .replica(host_name(host))
            .clock(Arc::new(TokioClock::new()))
            .wall_clock(Arc::new(wall_clock))
            .observe(aim::observe);
        if let Some(configure) = world.configure_node.get() {
            builder = configure(builder);
        }
        Ok(builder.start().await?)
    }

    /// Adds the simulated network and database to a node.
    pub(crate) async fn connect(&self, host: Host, node: Node) -> Result<Replica, BoxError> {
        let sockets = HostSockets { links: self.world.links.clone(), host };
        let mut builder = Network::builder(&node, extension::transport(Arc::new(sockets)));
        if host != CLIENT {
            builder = builder.listen(address(host));
        }
        let network = builder.start().await?;

        let seed = self.world.rng.borrow_mut().random();
        let storage = self.clocked_parts().database.connect(host, seed, self.world.changes.subscribe());
        Ok(Replica::new(node, network, storage))
    }

    /// Returns the store as `host` sees it, with any latency and throughput limit that the test has set.
    fn store(&self, host: Host) -> SharedStore {
        let store = &self.world.store;
        let round_trip = self.world.round_trips.borrow().get(&host).copied();
        let capacity = self.world.store_capacity.get().cloned();
        if round_trip.is_none() && capacity.is_none() {
            return Arc::new(store.peer());
        }
        let one_way_latency = round_trip.unwrap_or_default() / 2;
        Arc::new(DriverStore::on(DistantDriver { driver: store.driver().clone(), one_way_latency, capacity }))
    }

    /// Opens the database of the run. Returns its storage, its clock, and a function that runs raw SQL on it.
    async fn open_database(&self) -> Result<(Storage, Arc<dyn WallClock>, Sql), BoxError> {
        let start = SystemTime::UNIX_EPOCH + START_TIME;
        #[cfg(feature = "_postgres")]
        if let Some(template) = &self.world.trial.postgres {
            return crate::postgres::open(
                template,
                self.world.trial.seed,
                self.world.active_faults().clone(),
                start,
            );
        }
        Ok(in_memory(start).await?)
    }

    fn clocked_parts(&self) -> &ClockedParts {
        self.clocked_parts.get().expect("`connect_client` is called first")
    }
}

/// The wall clock of a node, which a `ClockOffset` fault shifts.
#[derive(Debug)]
struct HostClock {
    true_time: Arc<dyn WallClock>,
    faults: ActiveFaults,
    host: Host,
}

impl WallClock for HostClock {
    fn time(&self) -> SystemTime {
        let offset_ms = self.faults.clock_offset(self.host);
        let magnitude = Duration::from_millis(offset_ms.unsigned_abs());
        if offset_ms > 0 { self.true_time.time() + magnitude } else { self.true_time.time() - magnitude }
    }
}
