//! [`Cluster`], the handle with which a test starts replicas and injects faults.
//!
//! A fault is either *scripted*, by a call such as [`Cluster::crash`], or drawn from the seed as part of a
//! *round* of overlapping faults. A new round ends the faults of the previous one, but not the scripted ones.

use crate::{
    faults::{Fault, Host, Kind, host_name},
    log::LOG,
    moment::Moment,
    resource::TestResource,
    round::{self, FaultSelection},
    world::{Machine, Main, Status, World},
};
use leasehold::BoxError;
use leasehold_entity::Replica;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{any::Any, cell::RefCell, fmt, ops::Deref, rc::Rc, time::Duration};
use tokio::time::{sleep, timeout};

const MAX_REPLICAS: usize = 200;
/// The time that a replica has for an orderly stop, as in `Replica::run`.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The time after which a replica that has not stopped is killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// The highest latency that [`Cluster::slow_down`] draws.
const MAX_SLOWDOWN_MILLIS: u64 = 300;
/// The time limit of a replica's `main` while no new fault begins.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The time within which everything must be served again after all faults have ended, at the default ttl. See
/// I20 in `docs/invariants.md`.
const RECOVERY_TIME: Duration = Duration::from_secs(75);

/// A handle for starting replicas and injecting faults. [`run`](crate::run) passes one to the test for each
/// seed.
///
/// It dereferences to the test's own [`Replica`], named `client`. The client accepts no connections, and
/// never crashes or pauses. It is subject only to faults that affect all hosts.
///
/// ```
/// use std::{cell::Cell, rc::Rc};
///
/// leasehold_test_cluster::run(0..1, async |cluster| {
///     let starts = Rc::new(Cell::new(0));
///     let counter = starts.clone();
///     cluster.start(2, async move |_replica| {
///         // Start your elections and services here, and return their handles.
///         counter.set(counter.get() + 1);
///         Ok(())
///     }).await;
///
///     cluster.crash("r1").await;
///     cluster.heal().await;
///     // Both replicas started once, and `heal` restarted r1.
///     assert_eq!(starts.get(), 3);
///     Ok(())
/// });
/// ```
pub struct Cluster {
    world: Rc<World>,
    client: Replica,
    /// The kinds of faults that this seed uses.
    selection: FaultSelection,
    rng: RefCell<StdRng>,
}

impl Deref for Cluster {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.client
    }
}

impl Cluster {
    pub(crate) fn new(world: Rc<World>, client: Replica) -> Self {
        let mut rng = StdRng::seed_from_u64(world.trial.seed);
        let selection = FaultSelection::choose(&mut rng, world.trial.postgres.is_some());
        Self { world, client, selection, rng: rng.into() }
    }

    /// Returns the seed of this run. Derive any random choices of your workload from it.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.world.trial.seed
    }

    /// Adds `replicas` replicas, and waits until `main` has returned on each of them.
    ///
    /// The value that `main` returns, such as an election handle, is kept alive until the replica's process
    /// exits. When a replica restarts after a crash or shutdown, `main` runs again on a new runtime.
    ///
    /// The replicas are named `r1`, `r2` and so on, and keep their names across restarts. They share one
    /// in-memory store and one in-memory database.
    ///
    /// An error from `main` fails the test if no fault has been injected yet. After the first fault, `main`
    /// is retried every second instead.
    ///
    /// # Panics
    /// If the cluster would exceed 200 replicas, or if a `main` has not succeeded after two simulated minutes
    /// without a new fault.
    ///
    /// # Example
    /// `Counter` is an entity that replies to `Increment` with its new count. The examples of the other
    /// methods use it too, with this `serve`.
    ///
    /// ```
    #[doc = include_str!("cluster/counter.txt")]
    /// async fn serve(replica: Replica) -> Result<Entities<Msg>, BoxError> {
    ///     let group = replica.node.shards("counters", 2);
    ///     Ok(replica.serve_entities(group, replica.storage.host::<Counter>(())).await?)
    /// }
    ///
    /// leasehold_test_cluster::run(0..1, async |cluster| {
    ///     cluster.start(2, serve).await;
    ///     let ada = cluster.network.entities::<Msg>("counters", 2)?.key("ada");
    ///     assert_eq!(call!(ada, Msg::Increment)?, 1);
    ///     Ok(())
    /// });
    /// ```
    pub async fn start<T: 'static>(
        &self,
        replicas: usize,
        main: impl AsyncFn(Replica) -> Result<T, BoxError> + 'static,
    ) {
        let main = box_main(main);
        let replicas_before = self.world.replica_count();
        assert!(
            replicas <= MAX_REPLICAS - usize::from(replicas_before),
            "a test cluster has at most {MAX_REPLICAS} replicas"
        );

        for _ in 0..replicas {
            // `program` groups the replicas of one call. The number of earlier replicas is unique to it.
            let machine = Machine { main: main.clone(), program: replicas_before, status: Status::Down };
            self.world.machines.borrow_mut().push(machine);
        }
        for host in replicas_before + 1..=self.world.replica_count() {
            self.wait_until_up(host).await;
        }
    }

    /// Creates a simulated database or service with this initial `state`, which outlives the replicas. Clone
    /// it into the `main` of [`start`](Self::start). [`TestResource`] has an example.
    #[must_use]
    pub fn resource<T: Send + 'static>(&self, state: T) -> TestResource<T> {
        self.world.has_resource.set(true);
        TestResource::new(state, self.world.active_faults().clone(), self.rng.borrow_mut().random())
    }

    /// Runs `work` while injecting consecutive [rounds of faults](Self::disturb), and returns its output.
    ///
    /// When `work` completes, this [heals](Self::heal) the cluster and waits 75 s for it to recover. Make
    /// `work` last at least a minute of simulated time, so that a whole round can run.
    ///
    /// # Panics
    /// If there is no replica, or if the work ends before the first fault.
    ///
    /// # Example
    /// ```
    #[doc = include_str!("cluster/counter.txt")]
    /// # async fn serve(replica: Replica) -> Result<Entities<Msg>, BoxError> {
    /// #     let group = replica.node.shards("counters", 2);
    /// #     Ok(replica.serve_entities(group, replica.storage.host::<Counter>(())).await?)
    /// # }
    /// # use std::time::Duration;
    /// # use tokio::time::sleep;
    /// leasehold_test_cluster::run(0..1, async |cluster| { // A real test needs 20 seeds or more.
    ///     cluster.start(2, serve).await;
    ///     let ada = cluster.network.entities::<Msg>("counters", 2)?.key("ada");
    ///
    ///     let work = async {
    ///         for request in 0..20 {
    ///             // A call that fails may have counted, so its repetitions have the same id.
    ///             let ada = ada.once(format!("request-{request}"));
    ///             while call!(ada, Msg::Increment).is_err() {
    ///                 sleep(Duration::from_secs(1)).await;
    ///             }
    ///             sleep(Duration::from_secs(3)).await;
    ///         }
    ///     };
    ///     cluster.with_faults(work).await;
    ///     assert_eq!(call!(ada, Msg::Increment)?, 21, "a call was lost or doubled");
    ///     Ok(())
    /// });
    /// ```
    pub async fn with_faults<T>(&self, work: impl Future<Output = T>) -> T {
        let faults_before = self.world.fault_count.get();
        let rounds = async {
            loop {
                self.disturb().await;
            }
        };
        let output = tokio::select! {
            output = work => output,
            never = rounds => never,
        };

        assert!(
            self.world.fault_count.get() > faults_before,
            "the work has ended before the first fault: let it sleep between its calls"
        );
        self.heal().await;
        sleep(RECOVERY_TIME).await;
        output
    }

    /// Ends the previous round's faults, and injects a new round of random faults.
    ///
    /// Some faults start at random times. Others are triggered by a commit, a handoff step, or the end of a
    /// task or job. A round takes 15 to 60 s of simulated time.
    ///
    /// Some faults remain active when this returns. They leave the store, the database and at least one
    /// replica from each [`start`](Self::start) call working, so your service should be available. The
    /// exception is that the database may keep rejecting the row of a single entity.
    ///
    /// # Panics
    /// If there is no replica.
    pub async fn disturb(&self) {
        self.selection.run(&self.world, &mut self.begin_round()).await;
    }

    /// Ends the previous round's faults, and injects one to three random slowdowns, but no outage.
    ///
    /// Each slowdown delays the network, the store or the database, for one replica or for all of them.
    ///
    /// # Panics
    /// If there is no replica.
    pub fn slow_down(&self) {
        let mut rng = self.begin_round();
        for _ in 0..rng.random_range(1..=3) {
            let origin = self.world.next_origin();
            let fault = Fault::slow(&mut rng, self.world.replica_count(), MAX_SLOWDOWN_MILLIS);
            self.world.begin_fault(origin, fault, None);
        }
    }

    /// Ends all faults, including those that the test injected itself, and waits until all replicas are
    /// running. Leases that were lost may not be held again yet.
    ///
    /// # Panics
    /// If a `main` has not succeeded after two simulated minutes without a new fault.
    pub async fn heal(&self) {
        self.world.end_faults(|_, _| true);
        for host in 1..=self.world.replica_count() {
            self.wait_until_up(host).await;
        }
    }

    /// Adds a line to the report of a failure, to record what your test was doing between the faults.
    pub fn note(&self, text: impl fmt::Display) {
        LOG.with_borrow_mut(|log| log.note(&text.to_string()));
    }

    /// Kills the process of a replica, such as `"r2"`. It stays down until you [restart](Self::restart) it,
    /// or [heal](Self::heal) the cluster.
    ///
    /// # Panics
    /// If there is no such replica.
    ///
    /// # Example
    /// ```
    #[doc = include_str!("cluster/counter.txt")]
    /// # async fn serve(replica: Replica) -> Result<Entities<Msg>, BoxError> {
    /// #     let group = replica.node.shards("counters", 2);
    /// #     Ok(replica.serve_entities(group, replica.storage.host::<Counter>(())).await?)
    /// # }
    /// leasehold_test_cluster::run(0..1, async |cluster| {
    ///     cluster.start(2, serve).await;
    ///     let ada = cluster.network.entities::<Msg>("counters", 2)?.key("ada");
    ///     assert_eq!(call!(ada, Msg::Increment)?, 1);
    ///
    ///     cluster.crash("r1").await;
    ///     cluster.crash("r2").await;
    ///     cluster.restart("r2").await;
    ///     assert_eq!(call!(ada, Msg::Increment)?, 2, "a confirmed call was lost");
    ///     Ok(())
    /// });
    /// ```
    pub async fn crash(&self, replica: impl AsRef<str>) {
        self.take_down(self.host(replica.as_ref()), Kind::Crash { with_host: false }).await;
    }

    /// Shuts a replica down gracefully, as on SIGTERM, and waits until it has exited. The shutdown timeout is
    /// 20 s, and the replica is killed after 30 s. It stays down like one that has [crashed](Self::crash).
    ///
    /// # Panics
    /// If there is no such replica.
    pub async fn stop(&self, replica: impl AsRef<str>) {
        let stop = self.take_down(self.host(replica.as_ref()), Kind::Shutdown { within: STOP_TIMEOUT });
        if timeout(KILL_TIMEOUT, stop).await.is_err() {
            self.crash(replica).await;
        }
    }

    /// Suspends all tasks of a replica for `length`, as SIGSTOP does, and returns when that time is up. To
    /// act meanwhile, use `tokio::join!`. If you drop the future, the pause lasts until you
    /// [restart](Self::restart) the replica, or [heal](Self::heal) the cluster. If pauses overlap, the
    /// replica resumes when the last one ends. A replica that is down has nothing to pause.
    ///
    /// # Panics
    /// If there is no such replica.
    ///
    /// # Example
    /// ```
    #[doc = include_str!("cluster/counter.txt")]
    /// # async fn serve(replica: Replica) -> Result<Entities<Msg>, BoxError> {
    /// #     let group = replica.node.shards("counters", 2);
    /// #     Ok(replica.serve_entities(group, replica.storage.host::<Counter>(())).await?)
    /// # }
    /// # use std::time::Duration;
    /// leasehold_test_cluster::run(0..1, async |cluster| {
    ///     cluster.start(2, serve).await;
    ///     let ada = cluster.network.entities::<Msg>("counters", 2)?.key("ada");
    ///     assert_eq!(call!(ada, Msg::Increment)?, 1);
    ///
    ///     // The pause outlasts the leases of r1, so r2 takes over its shards.
    ///     let pause = cluster.pause("r1", Duration::from_secs(20));
    ///     let ((), count) = tokio::join!(pause, ada.ask(Msg::Increment));
    ///     assert_eq!(count?, 2);
    ///     assert_eq!(call!(ada, Msg::Increment)?, 3, "r1 has used its old state");
    ///     Ok(())
    /// });
    /// ```
    pub async fn pause(&self, replica: impl AsRef<str>, length: Duration) {
        let pause = self.world.begin_scripted(self.host(replica.as_ref()), Kind::Pause);
        sleep(length).await;
        self.world.end_faults(|origin, _| origin == pause);
    }

    /// [Stops](Self::stop) a replica if it runs, starts it again, and waits until its `main` has returned. If
    /// you drop the future during the stop, the replica stays down.
    ///
    /// This also ends the faults that the test has injected into that replica, such as a
    /// [pause](Self::pause). [`crash`](Self::crash) has an example.
    ///
    /// # Panics
    /// If there is no such replica, or if its `main` has not succeeded after two simulated minutes without a
    /// new fault.
    pub async fn restart(&self, replica: impl AsRef<str>) {
        self.restart_with(replica.as_ref(), None).await;
    }

    /// Simulates a rolling upgrade by [restarting](Self::restart) `replicas` one at a time with a new `main`.
    ///
    /// They keep the new `main` after later crashes. To test mixed versions, pass only some of the replicas.
    ///
    /// # Panics
    /// Like [`restart`](Self::restart).
    ///
    /// # Example
    /// ```
    #[doc = include_str!("cluster/counter.txt")]
    /// # async fn serve(replica: Replica) -> Result<Entities<Msg>, BoxError> {
    /// #     let group = replica.node.shards("counters", 2);
    /// #     Ok(replica.serve_entities(group, replica.storage.host::<Counter>(())).await?)
    /// # }
    /// # let serve_v2 = serve;
    /// leasehold_test_cluster::run(0..1, async |cluster| {
    ///     cluster.start(2, serve).await;
    ///     let ada = cluster.network.entities::<Msg>("counters", 2)?.key("ada");
    ///     assert_eq!(call!(ada, Msg::Increment)?, 1);
    ///
    ///     cluster.roll_out(["r1"], serve_v2).await; // r1 runs your next version, and r2 the old one.
    ///     assert_eq!(call!(ada, Msg::Increment)?, 2);
    ///     cluster.roll_out(["r2"], serve_v2).await;
    ///     assert_eq!(call!(ada, Msg::Increment)?, 3);
    ///     Ok(())
    /// });
    /// ```
    pub async fn roll_out<T: 'static>(
        &self,
        replicas: impl IntoIterator<Item = impl AsRef<str>>,
        main: impl AsyncFn(Replica) -> Result<T, BoxError> + 'static,
    ) {
        let main = box_main(main);
        for replica in replicas {
            self.restart_with(replica.as_ref(), Some(main.clone())).await;
        }
    }

    /// Runs a round with only the faults that wait for `moment`, a critical step such as a commit.
    pub(crate) async fn disturb_at(&self, moment: Moment) {
        round::run_at(moment, &self.world, &mut self.begin_round()).await;
    }

    /// Starts a scripted fault, which lasts until the replica is restarted or the cluster is healed.
    pub(crate) fn begin_fault(&self, replica: &str, kind: Kind) {
        self.world.begin_scripted(self.host(replica), kind);
    }

    /// Keeps each commit open briefly, until the next round. Does nothing unless the database is PostgreSQL.
    pub(crate) fn keep_commits_open(&self) {
        if self.world.trial.postgres.is_some() {
            let fault = Fault::brief_open_commits(&mut self.rng.borrow_mut());
            self.world.begin_fault(self.world.next_origin(), fault, None);
        }
    }

    /// Keeps one fault in force for `length`. Does nothing unless the database is PostgreSQL.
    pub(crate) async fn run_postgres_fault(&self, choose: fn(&mut StdRng) -> Fault, length: Duration) {
        if self.world.trial.postgres.is_some() {
            let origin = self.world.next_origin();
            let fault = choose(&mut self.rng.borrow_mut());
            self.world.begin_fault(origin, fault, None);
            sleep(length).await;
            self.world.end_faults(|other, _| other == origin);
        }
    }

    /// Restarts a replica, and ends its scripted faults. A given `main` replaces its program.
    async fn restart_with(&self, replica: &str, main: Option<Rc<Main>>) {
        let host = self.host(replica);
        self.stop(replica).await;
        if let Some(main) = main {
            self.world.machines.borrow_mut()[usize::from(host) - 1].main = main;
        }
        self.world.end_faults(|origin, fault| origin.is_script() && fault.host == Some(host));
        self.wait_until_up(host).await;
    }

    /// Starts a crash or a shutdown, and waits until the process is gone.
    async fn take_down(&self, host: Host, kind: Kind) {
        self.world.begin_scripted(host, kind);
        self.world.wait_for_status(host, Status::Down).await;
    }

    /// Returns the host of the replica with this name. Panics if there is none.
    fn host(&self, replica: &str) -> Host {
        let count = self.world.replica_count();
        let host = (1..=count).find(|host| host_name(*host) == replica);
        host.unwrap_or_else(|| {
            panic!(
                "there is no replica {replica:?}: the cluster has {count}, which are called r1, r2 and so on"
            )
        })
    }

    /// Ends the faults of the previous round, and returns a generator for the next. With its own generator, a
    /// round draws the same faults regardless of what happened in the previous one.
    fn begin_round(&self) -> StdRng {
        self.world.end_faults(|origin, _| !origin.is_script());
        assert!(self.world.replica_count() > 0, "faults need a replica: call `Cluster::start` first");
        StdRng::seed_from_u64(self.rng.borrow_mut().random())
    }

    /// Waits until a replica is up. The time limit restarts after new faults, because concurrent rounds may
    /// keep the replica down for any time.
    async fn wait_until_up(&self, host: Host) {
        let mut faults_before = self.world.fault_count.get();
        while timeout(START_TIMEOUT, self.world.wait_for_status(host, Status::Up)).await.is_err() {
            let faults = self.world.fault_count.get();
            assert!(
                faults > faults_before,
                "`main` of r{host} keeps failing or does not return; let it return the handles to keep alive"
            );
            faults_before = faults;
        }
    }
}

/// Erases the types of `main` and of its result, so that replicas can run different programs.
fn box_main<T: 'static>(main: impl AsyncFn(Replica) -> Result<T, BoxError> + 'static) -> Rc<Main> {
    let main = Rc::new(main);
    Rc::new(move |replica| {
        let main = main.clone();
        Box::pin(async move { Ok(Box::new(main(replica).await?) as Box<dyn Any>) })
    })
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cluster(seed {})", self.seed())
    }
}
