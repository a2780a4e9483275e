//! [`Network`] and its builder: starts the listener, serves elected actors, and creates proxies.

use crate::{
    NetworkError, Partitioned, Protocol, Proxy, Publisher, ServiceMessage, Sharded, Transport, health,
    limits::Limits,
    proxy::Client,
    server::{Adapter, ServedGroup, Server, ServiceSettings, ServiceWorker, listener},
};
use futures_util::future::{BoxFuture, OptionFuture};
use leasehold_runtime::{
    Election, ElectionBuilder, LeaseName, Node, RosterEntry, Term, Tree, WorkResult, Worker,
    extension::{self, Health, Unfit},
    presence::Address,
    ractor::Actor,
    shards::{Layout, Shards, ShardsBuilder},
};
use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{sync::watch, task::JoinHandle};

/// An election or a group of shards that is ready to start, and what its terms need to serve calls.
struct PreparedService<B> {
    builder: B,
    server: Arc<Server>,
    settings: Arc<ServiceSettings>,
}

/// The parts that a network needs to serve. It has them if it listens, or uses the in-process transport.
pub(crate) struct ServingParts {
    pub(crate) server: Arc<Server>,
    /// Whether other replicas can call the server.
    pub(crate) health: Health,
}

/// How long the store keeps the address of a process that has crashed.
const ADDRESS_TTL: Duration = Duration::from_secs(30);

/// A node's connections to other replicas, and its listener if it has one. One network serves any number of
/// services and proxies. Clones are cheap.
///
/// # Examples
/// ```
/// use leasehold::service::prelude::*;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// let node = Node::connect("memory:").await?;
/// let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
/// assert!(network.local_addr().is_some_and(|address| address.port() != 0));
/// # Ok(())
/// # }
/// ```
///
/// # Slow links
///
/// The calls and events between two processes share one connection, on which small calls overtake large ones.
/// Requests and replies each have at most 1 MiB in flight, so with a round trip of 100 ms, each side can
/// send about 10 MB/s. On a saturated link, a request that cannot arrive in time ends as not delivered. If a
/// reply misses its deadline, the call has run, but its caller gets an unknown outcome.
///
/// # Shutdown
///
/// The listener lives as long as the node. [`Node::shutdown`] hands the node's leases over, sends the last
/// replies and events, and then closes the listener. Proxies keep working after that, so that the process can
/// finish its own requests.
///
/// If the replica received a lease in a handoff just before its shutdown, it listens for up to 3 s longer.
/// This gives subscribers time to connect and read the events of that short term.
#[derive(Clone)]
pub struct Network {
    pub(crate) client: Arc<Client>,
    local_addr: Option<SocketAddr>,
    /// The health of the server, if this network can serve.
    health: Option<Health>,
    pub(crate) limits: Limits,
}

/// A builder for a [`Network`]. Created by [`Network::builder`].
#[derive(Debug)]
#[must_use = "nothing happens until `start` is called"]
pub struct NetworkBuilder {
    node: Node,
    transport: Transport,
    listen: Option<String>,
    advertise: Option<String>,
    pub(crate) limits: Limits,
}

impl Network {
    /// Returns a builder for the network of `node`.
    ///
    /// Every network can make calls and subscribe to events. To serve actors too, it must
    /// [`listen`](NetworkBuilder::listen) or use the [in-process](Transport::in_process) transport.
    pub fn builder(node: &Node, transport: Transport) -> NetworkBuilder {
        NetworkBuilder {
            node: node.clone(),
            transport,
            listen: None,
            advertise: None,
            limits: Limits::DEFAULT,
        }
    }

    /// Returns the address of the listener, if there is one.
    #[must_use]
    pub const fn local_addr(&self) -> Option<SocketAddr> {
        self.local_addr
    }

    /// Campaigns for a lease, and runs an actor that takes calls while this replica leads.
    ///
    /// This is like [`ElectionBuilder::lead_actor`], for an ordinary ractor actor. `make` creates the actor
    /// and its arguments for each term of leadership. The actor's message type is the enum of a
    /// [`protocol!`](macro@crate::protocol), or another [`ServiceMessage`].
    ///
    /// Calls are admitted once the actor has started. In a graceful stop, the network stops admitting calls,
    /// and waits for the answers to the admitted ones before it stops the actor. If `post_stop` leaves a note
    /// (state for the next leader), the note therefore reflects all of those calls.
    ///
    /// # Examples
    /// With the `Counter` actor from the [crate's example](crate#examples):
    ///
    /// ```
    /// # use leasehold::service::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # enum Msg { Add(u64, Reply<u64>) }
    /// # protocol!(Msg, name = "counter");
    /// # struct Counter;
    /// # impl Actor for Counter {
    /// #     type Msg = Msg; type State = u64; type Arguments = ();
    /// #     async fn pre_start(&self, _: ActorRef<Msg>, (): ()) -> Result<u64, BoxError> { Ok(0) }
    /// #     async fn handle(&self, _: ActorRef<Msg>, msg: Msg, sum: &mut u64) -> Result<(), BoxError> {
    /// #         let Msg::Add(n, reply) = msg; *sum += n; reply.send(*sum); Ok(())
    /// #     }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// let node = Node::connect("memory:").await?;
    /// let network = Network::builder(&node, Transport::in_process()).start().await?;
    /// // Keep the handle for as long as this replica should be a candidate.
    /// let _election = network.serve_actor(node.election("counter"), |_term, _events| (Counter, ())).await?;
    ///
    /// let counter = network.proxy::<Msg>("counter")?;
    /// assert_eq!(call!(counter, Msg::Add, 5)?, 5);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NetworkError`] if the network neither listens nor uses the in-process transport, if a limit is out
    /// of range, or if the election belongs to another replica or cannot be started.
    pub async fn serve_actor<A, F>(
        &self,
        election: ElectionBuilder,
        make: F,
    ) -> Result<Election, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(Term, Publisher<<A::Msg as ServiceMessage>::Protocol>) -> (A, A::Arguments)
            + Send
            + Sync
            + 'static,
    {
        let PreparedService { builder, server, settings } =
            self.prepare::<<A::Msg as ServiceMessage>::Protocol>(election, Adapter::of_actor::<A>())?;
        Ok(builder
            .lead_actor(move |term| as_worker(make(term.clone(), server.begin(&term, &settings))))
            .await?)
    }

    /// Like [`serve_actor`](Self::serve_actor), with one actor for each shard or partition that this replica
    /// leads.
    ///
    /// # Errors
    /// Like [`serve_actor`](Self::serve_actor), and if the group cannot be joined.
    pub async fn serve_actor_shards<K, A, F>(
        &self,
        shards: ShardsBuilder<K>,
        make: F,
    ) -> Result<Shards<K>, NetworkError>
    where
        K: Clone + Send + Sync + 'static,
        A: Actor<Msg: ServiceMessage>,
        F: Fn(K, Term, Publisher<<A::Msg as ServiceMessage>::Protocol>) -> (A, A::Arguments)
            + Send
            + Sync
            + 'static,
    {
        let make = move |shard, term, events| as_worker(make(shard, term, events));
        self.lead_shards(shards, Adapter::of_actor::<A>(), None, make).await
    }

    /// Like [`serve_actor`](Self::serve_actor), for the root of a [`Tree`], which can have a
    /// [name](Tree::named) and [its own way to stop](Tree::stop_with). Otherwise the tree runs as with
    /// [`ElectionBuilder::lead_tree`].
    ///
    /// In a graceful stop, the admitted calls are answered first, also those that the root has passed on to its
    /// children. Only then is the root asked to stop, and [`Term::quiescing`] resolves. The root gets no
    /// [notices](ServiceMessage::notice).
    ///
    /// So a handler of the root must not wait for `quiescing`. A call must not wait for the progress of a
    /// [consumer](leasehold_runtime::feed::Consumer) either, which begins no batch during the whole stop.
    ///
    /// # Errors
    /// Like [`serve_actor`](Self::serve_actor).
    pub async fn serve_tree<A, F>(&self, election: ElectionBuilder, make: F) -> Result<Election, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(Term, Publisher<<A::Msg as ServiceMessage>::Protocol>) -> Tree<A> + Send + Sync + 'static,
    {
        let PreparedService { builder, server, settings } =
            self.prepare::<<A::Msg as ServiceMessage>::Protocol>(election, Adapter::of_tree::<A>())?;
        Ok(builder.lead_tree(move |term| make(term.clone(), server.begin(&term, &settings))).await?)
    }

    /// Like [`serve_tree`](Self::serve_tree), with one tree for each shard or partition that this replica leads.
    ///
    /// # Errors
    /// Like [`serve_actor_shards`](Self::serve_actor_shards).
    pub async fn serve_tree_shards<K, A, F>(
        &self,
        shards: ShardsBuilder<K>,
        make: F,
    ) -> Result<Shards<K>, NetworkError>
    where
        K: Clone + Send + Sync + 'static,
        A: Actor<Msg: ServiceMessage>,
        F: Fn(K, Term, Publisher<<A::Msg as ServiceMessage>::Protocol>) -> Tree<A> + Send + Sync + 'static,
    {
        let PreparedService { builder, server, settings } = self
            .prepare_shards::<<A::Msg as ServiceMessage>::Protocol, K>(
                shards,
                Adapter::of_tree::<A>(),
                None,
            )?;
        Ok(builder
            .lead_tree(move |shard, term| make(shard, term.clone(), server.begin(&term, &settings)))
            .await?)
    }

    /// Like [`ElectionBuilder::lead`], for work that publishes events and takes no calls:
    /// `network.serve_events(election, |term, events: Publisher<Feed>| async move { … })`. Calls are refused
    /// as [`Malformed`](crate::Reason::Malformed).
    ///
    /// # Errors
    /// Like [`serve_actor`](Self::serve_actor).
    pub async fn serve_events<P, F, Fut>(
        &self,
        election: ElectionBuilder,
        work: F,
    ) -> Result<Election, NetworkError>
    where
        P: Protocol,
        F: Fn(Term, Publisher<P>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output = ()>> + Send + 'static,
    {
        let PreparedService { builder, server, settings } =
            self.prepare::<P>(election, Adapter::without_actor())?;
        Ok(builder.lead(move |term| work(term.clone(), server.begin(&term, &settings))).await?)
    }

    /// Like [`serve_events`](Self::serve_events), for each shard or partition that this replica leads.
    ///
    /// # Errors
    /// Like [`serve_actor_shards`](Self::serve_actor_shards).
    pub async fn serve_shard_events<P, K, F, Fut>(
        &self,
        shards: ShardsBuilder<K>,
        work: F,
    ) -> Result<Shards<K>, NetworkError>
    where
        P: Protocol,
        K: Clone + Send + Sync + 'static,
        F: Fn(K, Term, Publisher<P>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output = ()>> + Send + 'static,
    {
        let PreparedService { builder, server, settings } =
            self.prepare_shards::<P, K>(shards, Adapter::without_actor(), None)?;
        Ok(builder.lead(move |shard, term| work(shard, term.clone(), server.begin(&term, &settings))).await?)
    }

    /// Creates a proxy for the actor that holds the lease `name`, now or later. Each new proxy watches the
    /// lease, so create one and clone it.
    ///
    /// # Errors
    /// [`NetworkError`] for an invalid name, or a limit that is out of range.
    pub fn proxy<P: Protocol>(&self, name: impl AsRef<str>) -> Result<Proxy<P>, NetworkError> {
        Ok(Proxy::new(&self.client, LeaseName::new(name.as_ref())?, self.limits.validate()?))
    }

    /// Creates the proxies for the group `name`, which has `count` shards. Call this once, and clone the
    /// result. If the group has another count, all calls are refused with
    /// [`Reason::Layout`](crate::Reason::Layout).
    ///
    /// # Errors
    /// [`NetworkError`] for an invalid name or count, or a limit that is out of range.
    pub fn sharded<P: Protocol>(
        &self,
        name: impl AsRef<str>,
        count: u32,
    ) -> Result<Sharded<P>, NetworkError> {
        Ok(Sharded::new(&self.client, Layout::new(name, count)?, self.limits.validate()?))
    }

    /// Creates the proxies for the group `name`, which has [named partitions](Node::partitions). Call this
    /// once, and clone the result.
    ///
    /// # Errors
    /// [`NetworkError`] for an invalid name, or a limit that is out of range.
    pub fn partitioned<P: Protocol>(&self, name: impl AsRef<str>) -> Result<Partitioned<P>, NetworkError> {
        Ok(Partitioned::new(&self.client, LeaseName::new(name.as_ref())?, self.limits.validate()?))
    }

    /// Validates the limits, and ties the election to the listener's health, so that a replica which cannot
    /// be called leads only if no other can.
    fn prepare<P: Protocol>(
        &self,
        election: ElectionBuilder,
        adapter: Adapter,
    ) -> Result<PreparedService<ElectionBuilder>, NetworkError> {
        let ServingParts { server, health } = self.serving_parts(extension::node_of(&election))?;
        let settings = server.settings::<P>(adapter, self.limits.validate()?, None);
        Ok(PreparedService { builder: election.health(health), server, settings })
    }

    /// Serves a group of shards. While `unfit` holds `Some`, this replica counts as unhealthy, and leads a
    /// shard only if no other replica can.
    pub(crate) async fn lead_shards<K: Clone + Send + Sync + 'static, P: Protocol, W: Worker>(
        &self,
        shards: ShardsBuilder<K>,
        adapter: Adapter,
        unfit: Option<watch::Receiver<Option<Unfit>>>,
        make: impl Fn(K, Term, Publisher<P>) -> (W, W::Arguments) + Send + Sync + 'static,
    ) -> Result<Shards<K>, NetworkError> {
        let PreparedService { builder, server, settings } =
            self.prepare_shards::<P, K>(shards, adapter, unfit)?;
        Ok(builder
            .lead_actor(move |shard, term| make(shard, term.clone(), server.begin(&term, &settings)))
            .await?)
    }

    /// Like [`prepare`](Self::prepare), for a group. The replica also counts as unhealthy while `unfit` holds
    /// `Some`.
    fn prepare_shards<P: Protocol, K: Clone + Send + Sync + 'static>(
        &self,
        shards: ShardsBuilder<K>,
        adapter: Adapter,
        unfit: Option<watch::Receiver<Option<Unfit>>>,
    ) -> Result<PreparedService<ShardsBuilder<K>>, NetworkError> {
        let ServingParts { server, mut health } = self.serving_parts(shards.node())?;
        if let Some(unfit) = unfit {
            health = health.and(unfit);
        }
        // An invalid name is ignored here, because the builder refuses it when the group is started.
        let group =
            LeaseName::new(shards.group()).ok().map(|name| ServedGroup { name, shards: shards.count() });
        let settings = server.settings::<P>(adapter, self.limits.validate()?, group);
        Ok(PreparedService { builder: shards.health(health), server, settings })
    }

    /// Returns the server and its health. Fails if this network has no server, or if it and `node` belong to
    /// different replicas.
    pub(crate) fn serving_parts(&self, node: &Node) -> Result<ServingParts, NetworkError> {
        let (Some(server), Some(health)) = (self.client.local.clone(), self.health.clone()) else {
            let why = "this network cannot serve, because it does not listen: call `listen` on its builder";
            return Err(NetworkError::Config(why.into()));
        };
        if server.replica != *node.replica() {
            return Err(NetworkError::Config(format!(
                "this network belongs to replica {}, so callers would not find an actor of replica {}: \
                 use one node for both",
                server.replica,
                node.replica()
            )));
        }
        Ok(ServingParts { server, health })
    }
}

fn as_worker<A: Actor>((actor, arguments): (A, A::Arguments)) -> (ServiceWorker<A>, A::Arguments) {
    (ServiceWorker::new(actor), arguments)
}

impl NetworkBuilder {
    /// Listens on `HOST:PORT`. With port 0, the operating system picks a free port. By default, the network
    /// does not listen. The [in-process](Transport::in_process) transport ignores this setting.
    pub fn listen(mut self, address: impl ToString) -> Self {
        self.listen = Some(address.to_string().trim().into());
        self
    }

    /// Sets the `HOST` or `HOST:PORT` at which other replicas reach this process. The address must lead to
    /// this very process, and not to a load balancer.
    ///
    /// Defaults to the listener's address and port. You must set it if the listener binds a wildcard address,
    /// such as `0.0.0.0`.
    pub fn advertise(mut self, address: impl ToString) -> Self {
        self.advertise = Some(address.to_string().trim().into());
        self
    }

    /// Sets the memory budget for buffered messages, in bytes.
    ///
    /// Defaults to 128 MiB. Must be between [`max_message_bytes`](Self::max_message_bytes) and 1 GiB.
    ///
    /// The network has three separate budgets of this size, so plan for three times `bytes` in total:
    ///
    /// - Outgoing requests, which its proxies are sending.
    /// - Incoming requests, which its actors are serving.
    /// - Replies that have not yet been written to their connection.
    ///
    /// A request counts as at least 4 KiB. If it does not fit, the call fails with
    /// [`Overloaded`](crate::Reason::Overloaded).
    ///
    /// # Sizing
    ///
    /// Services share the request budgets, and connections share the reply budget. So that none of them can
    /// starve the others, each must leave as many bytes free as it uses. The same rule applies again to the
    /// shards within a group. For example, with a budget of 120 MiB:
    ///
    /// - One busy service can buffer 60 MiB of requests.
    /// - Two equally busy services can buffer 40 MiB each.
    /// - One busy shard in an otherwise idle network can buffer 40 MiB.
    ///
    /// To let `n` unsharded services buffer `b` bytes each at the same time, set `bytes` to `(n + 1) * b`.
    /// Each lease can always buffer 64 KiB, even if the budget is exhausted.
    pub const fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.limits.buffered_bytes = bytes;
        self
    }

    /// Sets the maximum number of connections that the listener accepts.
    ///
    /// Defaults to 512. The maximum is 65,536.
    ///
    /// Each calling process needs one connection.
    ///
    /// The listener accepts 64 extra connections for the reachability checks of other replicas. Keep
    /// `connections + 64` below the process's limit on open files, so that it can still connect to the store.
    pub const fn max_connections(mut self, connections: usize) -> Self {
        self.limits.connections = connections;
        self
    }

    /// Starts the network. If it listens, its address is in the store when this returns.
    ///
    /// # Errors
    /// [`NetworkError`] for a limit that is out of range, for `advertise` without `listen`, or for an address
    /// that cannot be bound, advertised or stored.
    pub async fn start(self) -> Result<Network, NetworkError> {
        self.start_boxed().await
    }

    /// Boxes the future, so that the server is compiled once, and not in each crate that awaits this.
    #[inline(never)]
    fn start_boxed(self) -> BoxFuture<'static, Result<Network, NetworkError>> {
        Box::pin(self.launch())
    }

    async fn launch(self) -> Result<Network, NetworkError> {
        self.limits.validate()?;
        let Self { node, transport, listen, advertise, limits } = self;
        let mut socket = None;
        let mut local_addr = None;
        let url = match listen {
            _ if transport.is_in_process() => transport.scheme().to_owned(),
            Some(address) => {
                let (bound_socket, bound_addr) = transport.bind(&address).await?;
                socket = Some(bound_socket);
                local_addr = Some(bound_addr);
                transport.url(bound_addr, advertise.as_deref())?
            }
            None if advertise.is_some() => {
                return Err(NetworkError::Config("`advertise` needs `listen`".into()));
            }
            None => {
                return Ok(Network {
                    client: Client::new(&node, transport, limits, None),
                    local_addr: None,
                    health: None,
                    limits,
                });
            }
        };

        let server = Server::new(&node, limits, &transport);
        let announcement = Address { process: server.process, url: url.clone() }
            .entry(node.replica())
            .map_err(|_| NetworkError::Config(format!("cannot advertise {url:?}: it exceeds 200 bytes")))?;
        let entry = RosterEntry::announce(&node, announcement, ADDRESS_TTL).await?;

        let client = Client::new(&node, transport.clone(), limits, Some(server.clone()));
        let (health, monitor) = health::monitor(&node, client.clone(), transport.clone(), &server, url);
        let listener_task =
            socket.map(|socket| tokio::spawn(listener::run(socket, transport, server.clone())));

        spawn_supervisor(&node, server, entry, monitor, listener_task);
        Ok(Network { client, local_addr, health: Some(health), limits })
    }
}

/// Spawns the task that keeps the address `entry` in the store and runs the health `monitor` until the node
/// stops. The task then waits for subscribers if the shutdown is graceful, closes the listener, and withdraws
/// the address.
fn spawn_supervisor(
    node: &Node,
    server: Arc<Server>,
    entry: RosterEntry,
    monitor: impl Future<Output = ()> + Send + 'static,
    listener_task: Option<JoinHandle<()>>,
) {
    let mut shutdown = extension::shutdown_hook(node);
    let stopped = node.stopped();
    tokio::spawn(async move {
        let announce_again = async {
            loop {
                server.recovered.notified().await;
                entry.refresh();
            }
        };
        tokio::select! {
            _ = announce_again => {}
            () = monitor => {}
            _ = shutdown.wait_for(Option::is_some) => {}
            () = stopped => {}
        }

        let deadline = *shutdown.borrow();
        if let Some(deadline) = deadline {
            server.wait_for_subscribers(deadline).await;
        }
        server.close();
        tokio::join!(entry.withdraw(), OptionFuture::from(listener_task));
        // The node's shutdown waits until the hook is dropped.
        drop(shutdown);
    });
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").field("local_addr", &self.local_addr).finish_non_exhaustive()
    }
}
