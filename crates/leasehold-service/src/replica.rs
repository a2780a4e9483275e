//! One process of a service, from its start to its stop.

mod environment;
mod startup;

use crate::{
    Network, NetworkError, Proxy, Publisher, ServiceMessage, Sharded, TARGET, Transport, lock,
    readiness::Probe,
};
use environment::Environment;
use futures_util::{FutureExt, future::Shared};
use leasehold::{
    BoxError, ElectionBuilder, MemoryStore, Node, Stopped, Term, TestWallClock, TokioClock, WorkResult,
    ractor::Actor,
    shards::ShardsBuilder,
    shutdown::{Signals, on_signal},
    store::{SystemWallClock, WallClock},
};
use startup::Startup;
use std::{
    any::Any,
    panic::{AssertUnwindSafe, resume_unwind},
    pin::{Pin, pin},
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};

pub use environment::variable;

/// The default time to stop. It is within the 30 s that Kubernetes gives a pod by default.
const STOP_WITHIN: Duration = Duration::from_secs(20);
/// How long open requests may delay the handoff. Those of the last replica would find no leader after it.
const HEAD_START: Duration = Duration::from_secs(1);

/// One process of a service: it starts its parts, keeps what it serves, and stops in order. Clones are cheap, and share all that.
///
/// Start it with [`from_env`](Self::from_env), serve your actors, and end `main` with [`run`](Self::run). For entities, use the
/// type of the same name in `leasehold-entity`.
///
/// Its errors are [`BoxError`]s. In a function that returns `anyhow::Result`, convert them with
/// `.map_err(anyhow::Error::from_boxed)?`.
#[derive(Debug, Clone)]
pub struct Replica {
    /// Its connection to the store.
    pub node: Node,
    /// Its connections to the other replicas.
    pub network: Network,
    stop_within: Duration,
    probe: Arc<Probe>,
    owned: Arc<Mutex<Owned>>,
}

#[derive(Debug, Default)]
struct Owned {
    /// Elections and groups.
    served: Vec<Box<dyn Any + Send>>,
    signals: Option<Signals>,
    #[cfg(feature = "telemetry")]
    telemetry: Option<leasehold_otel::Telemetry>,
}

impl Replica {
    /// Starts a node and a network as the `LEASEHOLD_*` variables say, which
    /// [`docs/guide/running.md`](https://docs.rs/crate/leasehold-service/latest/source/docs/guide/running.md) lists. Without any, the
    /// leases are in the SQLite file `leases.db`, and the network is on loopback. From now on, SIGTERM and SIGINT wait for
    /// [`run`](Self::run).
    ///
    /// With the feature `telemetry`, it first starts that for the name `service`, as the `OTEL_*` variables say, and installs a
    /// `tracing` subscriber with a log. Traces and metrics are sent only if a variable names their collector. If your service
    /// has a subscriber of its own, use `from_env_with_subscriber`, or no spans are exported. If it has OpenTelemetry
    /// too, use `from_env_with_telemetry`.
    ///
    /// # Errors
    /// If a variable is empty or invalid, or lacks another; if the store cannot be opened; or if the network cannot start.
    pub async fn from_env(service: &str) -> Result<Self, BoxError> {
        Ok(Self::from_env_with(service, async { Ok(()) }).await?.0)
    }

    /// Like [`from_env`](Self::from_env), but `install` sets the `tracing` subscriber, before anything is logged. Add
    /// [`telemetry.layer()`](leasehold_otel::Telemetry::layer) to it, which exports your spans and ours. Give your other layers the
    /// filter `ractor=off`. This needs the feature `telemetry`.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), leasehold::BoxError> {
    /// use leasehold_service::Replica;
    /// use tracing_subscriber::{filter::Targets, fmt, prelude::*};
    ///
    /// let log = fmt::layer().with_filter("info,ractor=off".parse::<Targets>()?);
    /// let replica = Replica::from_env_with_subscriber("shop", |telemetry| {
    ///     tracing_subscriber::registry().with(log).with(telemetry.layer()).try_init()
    /// })
    /// .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Also that of `install`.
    #[cfg(feature = "telemetry")]
    pub async fn from_env_with_subscriber<E: Into<BoxError>>(
        service: &str,
        install: impl FnOnce(&leasehold_otel::Telemetry) -> Result<(), E>,
    ) -> Result<Self, BoxError> {
        Ok(Self::from_env_with_subscriber_and(service, install, async { Ok(()) }).await?.0)
    }

    /// Like [`from_env`](Self::from_env), with telemetry that you have started, for example with
    /// [your own providers](leasehold_otel::Setup::external_traces). It installs no subscriber. Shut your providers down after
    /// [`run`](Self::run). This needs the feature `telemetry`.
    ///
    /// # Errors
    /// Like [`from_env`](Self::from_env).
    #[cfg(feature = "telemetry")]
    pub async fn from_env_with_telemetry(
        service: &str,
        telemetry: leasehold_otel::Telemetry,
    ) -> Result<Self, BoxError> {
        Ok(Self::from_env_with_telemetry_and(service, telemetry, async { Ok(()) }).await?.0)
    }

    /// For `leasehold-entity`: both `from_env_with_telemetry` and `from_env_with`.
    #[doc(hidden)]
    #[cfg(feature = "telemetry")]
    pub async fn from_env_with_telemetry_and<T>(
        service: &str,
        telemetry: leasehold_otel::Telemetry,
        open: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<(Self, T), BoxError> {
        Self::start(service, Startup::with_telemetry(telemetry), open).await
    }

    /// For `leasehold-entity`: awaits `open` while the probes answer, and before the store learns of this replica.
    #[doc(hidden)]
    pub async fn from_env_with<T>(
        service: &str,
        open: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<(Self, T), BoxError> {
        Self::start(service, Startup::new(service)?, open).await
    }

    /// For `leasehold-entity`: both `from_env_with_subscriber` and `from_env_with`.
    #[doc(hidden)]
    #[cfg(feature = "telemetry")]
    pub async fn from_env_with_subscriber_and<T, E: Into<BoxError>>(
        service: &str,
        install: impl FnOnce(&leasehold_otel::Telemetry) -> Result<(), E>,
        open: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<(Self, T), BoxError> {
        let startup = Startup::with_subscriber(service, install)?;
        Self::start(service, startup, open).await
    }

    async fn start<T>(
        service: &str,
        startup: Startup,
        open: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<(Self, T), BoxError> {
        let probe = startup.probe;
        #[cfg(feature = "telemetry")]
        let telemetry = startup.telemetry;
        let environment = Environment::read(service)?;
        let mut node = if environment.has_renewal_thread {
            Box::pin(Node::with_renewal_thread(&environment.store)).await?
        } else {
            Node::builder(Box::pin(leasehold::connect(&environment.store)).await?)
        };
        let opened = open.await?;
        if let Some(id) = environment.replica {
            node = node.replica(id.as_str());
        }
        #[cfg(feature = "telemetry")]
        let node = telemetry.observe(node);
        let node = node.start().await?;
        let mut network = Network::builder(&node, environment.transport).listen(environment.listen);
        if let Some(address) = environment.advertise {
            network = network.advertise(address);
        }
        let network = network.start().await?;
        probe.network.get_or_init(|| network.client.readiness.clone());
        let owned = Arc::new(Mutex::new(Owned {
            served: Vec::new(),
            signals: Some(Signals::install()?),
            #[cfg(feature = "telemetry")]
            telemetry: Some(telemetry),
        }));
        Ok((Self { node, network, stop_within: environment.stop_within, probe, owned }, opened))
    }

    /// A replica of parts that you have started yourself. It has no telemetry, and 20 s to stop.
    #[must_use]
    pub fn new(node: Node, network: Network) -> Self {
        Self { node, network, stop_within: STOP_WITHIN, probe: Arc::default(), owned: Arc::default() }
    }

    /// For tests: a replica without sockets, whose store is its own. That and its time of day follow tokio's clock, which may be paused.
    ///
    /// # Errors
    /// If its node or its network cannot start.
    pub async fn in_memory() -> Result<Self, BoxError> {
        Self::in_memory_with(Arc::new(TestWallClock::starting_at(SystemWallClock.time()))).await
    }

    /// For `leasehold-entity`, whose database has the time of day.
    #[doc(hidden)]
    pub async fn in_memory_with(wall_clock: Arc<dyn WallClock>) -> Result<Self, BoxError> {
        let clock = Arc::new(TokioClock::new());
        let node = Node::builder(Arc::new(MemoryStore::new(clock.clone()))).clock(clock);
        let node = node.wall_clock(wall_clock).start().await?;
        let network = Network::builder(&node, Transport::in_process()).start().await?;
        Ok(Self::new(node, network))
    }

    /// Like [`Network::serve_actor`], but the replica keeps the election, and you get the proxy.
    ///
    /// # Errors
    /// Like [`Network::serve_actor`].
    pub async fn serve_actor<A, F>(
        &self,
        election: ElectionBuilder,
        make: F,
    ) -> Result<Proxy<ProtocolOf<A>>, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(Term, Publisher<ProtocolOf<A>>) -> (A, A::Arguments) + Send + Sync + 'static,
    {
        let election = self.network.serve_actor(election, make).await?;
        let proxy = self.network.proxy(election.name().as_str())?;
        self.keep(election);
        Ok(proxy)
    }

    /// Like [`Network::serve_actor_shards`], but the replica keeps the group, and you get the proxies.
    ///
    /// # Errors
    /// Like [`Network::serve_actor_shards`].
    pub async fn serve_actor_shards<A, F>(
        &self,
        shards: ShardsBuilder,
        make: F,
    ) -> Result<Sharded<ProtocolOf<A>>, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(u32, Term, Publisher<ProtocolOf<A>>) -> (A, A::Arguments) + Send + Sync + 'static,
    {
        let proxies = self.network.sharded(shards.group(), shards.count().unwrap_or_default())?;
        self.keep(self.network.serve_actor_shards(shards, make).await?);
        Ok(proxies)
    }

    /// Keeps an election or a group until the last clone of this replica is dropped.
    pub fn keep(&self, handle: impl Any + Send) {
        lock(&self.owned).served.push(Box::new(handle));
    }

    /// Runs your server until SIGTERM or SIGINT, and stops in order. Bind its listener first: `/readyz` is 200 from now on. Without
    /// a server, pass `|stopping| stopping`.
    ///
    /// At the signal, `/readyz` turns 503 and [`Stopping`] resolves. The node [hands over](Node::shutdown) once the server has ended,
    /// or after 1 s. The server is dropped at the limit of the stop, by default 20 s, so return from `main` then. Telemetry gets
    /// 2 s more. The replica also stops if the server ends or panics.
    ///
    /// Open requests can take locks until the server has ended, by default for at most 16 s.
    ///
    /// # Errors
    /// That of the server. Or the cause, if an election or a group has failed for good, or the node has ended by itself. The node
    /// is then shut down before the server, and each has the limit.
    ///
    /// # Panics
    /// If the server panics, or outside of a tokio runtime with I/O.
    pub async fn run<S>(&self, server: impl FnOnce(Stopping) -> S) -> Result<Stopped, BoxError>
    where
        S: IntoFuture<Output: WorkResult<Output = ()>>,
    {
        let signals = lock(&self.owned).signals.take();
        let mut signals = signals.map_or_else(Signals::install, Ok)?;
        let within = self.stop_within;
        let (stop, stopping) = oneshot::channel();
        let server = AssertUnwindSafe(async { server(Stopping(stopping.shared())).await.into_result() });
        let mut server = pin!(server.catch_unwind());

        self.probe.is_running.store(true, Relaxed);
        let (served, failure) = tokio::select! {
            // `on_signal` would hand over at once, so it is left only the failures.
            biased;
            () = signals.wait_to_stop(&self.node) => (None, None),
            ended = on_signal(&self.node, within) => (None, ended.err()),
            served = &mut server => {
                leasehold::extension::set_shutdown_trigger(&self.node, "its server has ended");
                (Some(served), None)
            }
        };
        self.probe.is_running.store(false, Relaxed);
        tracing::info!(target: TARGET, ?within, "this replica is stopping");
        drop(stop);

        let (draining, drained) = oneshot::channel::<()>();
        let drain = async {
            let _draining = draining;
            if served.is_some() { served } else { timeout(within, server).await.ok() }
        };
        let hand_over = async {
            let head_start = HEAD_START.min(within / 4);
            let drained = drained.map(drop).shared();
            let _ = timeout(head_start, drained.clone()).await;
            leasehold::extension::shutdown_beside(&self.node, within - head_start, drained).await
        };
        let (served, stopped) = tokio::join!(drain, hand_over);
        if served.is_none() {
            tracing::warn!(target: TARGET, ?within, "requests or streams are still open at the limit of the stop");
        }
        #[cfg(feature = "telemetry")]
        let telemetry = lock(&self.owned).telemetry.take();
        #[cfg(feature = "telemetry")]
        if let Some(telemetry) = telemetry
            && let Err(error) = telemetry.shutdown(Duration::from_secs(2)).await
        {
            tracing::warn!(target: TARGET, %error, "telemetry is incomplete");
        }
        let served = served.transpose().unwrap_or_else(|panic| resume_unwind(panic));
        if let Some(failure) = failure {
            return Err(failure.to_string().into());
        }
        served.transpose()?;
        Ok(stopped)
    }
}

type ProtocolOf<A> = <<A as Actor>::Msg as ServiceMessage>::Protocol;

/// Resolves when [`Replica::run`] begins to stop. Your server should then accept no further request. Give clones to its streams,
/// so that they end.
#[derive(Debug, Clone)]
pub struct Stopping(Shared<oneshot::Receiver<()>>);

impl Future for Stopping {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll_unpin(cx).map(drop)
    }
}
