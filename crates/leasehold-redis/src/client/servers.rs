//! Opens connections to the servers of a [`Config`], within the time limits.

use super::{cluster::Cluster, connection::Connection, pubsub, uploads::Uploads};
use crate::{
    config::{Config, Target},
    error::{connect_error, is_from_server, setup_error, timeout_error},
};
use futures_util::future::{FutureExt, join_all};
use leasehold_core::{
    StoreErrorKind,
    driver::{DriverError, address::Host},
    internal::sync::lock,
};
use leasehold_net::{Dialer, lookup};
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, FromRedisValue, RedisError, RedisFuture, Value,
    aio::{MultiplexedConnection, PubSub},
    cluster::{ClusterClient, ClusterConfig},
    io::AsyncDNSResolver,
};
use std::{io, iter, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};

/// The number of slots of a Cluster.
const SLOT_COUNT: u32 = 16_384;
/// The time limit for each node in the first, quick attempt to connect to a Cluster.
const FIRST_TRY_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit of that attempt as a whole, which includes reading the slot map.
const FIRST_TRY_TOTAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node of the address may take to accept a connection before a later attempt leaves it out.
const SEED_TIMEOUT: Duration = Duration::from_millis(500);

/// Connects to the servers of an address.
pub(super) struct Servers {
    pub(super) config: Config,
    cached: std::sync::Mutex<CachedDiscovery>,
    /// Opens the connection that ordinary requests share.
    shared_dialer: Dialer,
}

/// A [`Discovery`], and the secrets it was built from. It is rebuilt when a secret is rotated.
struct CachedDiscovery {
    secrets: Vec<Arc<str>>,
    discovery: Arc<Discovery>,
}

/// How the primaries are found.
enum Discovery {
    /// The address names the only server.
    Fixed(Box<Client>),
    /// These sentinels name the primary.
    Sentinels(Vec<Client>),
    /// The nodes of the Cluster name its primaries.
    Cluster(Box<ClusterClient>),
}

/// The primaries of a Cluster, according to one of its servers.
pub(crate) struct Primaries {
    pub(crate) nodes: Vec<Host>,
    /// Whether each slot has a primary.
    pub(crate) is_complete: bool,
}

impl Servers {
    pub(super) fn new(config: &Config) -> Result<Self, DriverError> {
        Ok(Self {
            config: config.clone(),
            cached: CachedDiscovery::new(config)?.into(),
            shared_dialer: Dialer::default(),
        })
    }

    /// Returns the cached [`Discovery`], after rebuilding it if a secret has been rotated.
    fn discovery(&self) -> Result<Arc<Discovery>, DriverError> {
        let mut cached = lock(&self.cached);
        if cached.secrets != self.config.secrets() {
            *cached = CachedDiscovery::new(&self.config)?;
        }
        Ok(cached.discovery.clone())
    }

    /// Opens the connection that ordinary requests share. `is_first` is false for a reconnect.
    pub(super) async fn connect_shared(&self, is_first: bool) -> Result<Connection, DriverError> {
        let limits = &self.config.limits;
        // A Cluster connection keeps the timeouts that it was opened with, and the first one is opened before
        // any ttl is known. With the long defaults, one silent node could make short leases expire, so short
        // timeouts are tried first. If that fails, the regular attempt below reports its own error.
        if let Discovery::Cluster(client) = &*self.discovery()?
            && is_first
            && limits.connect_timeout.is_none()
        {
            let quick_config = ClusterConfig::new().set_connection_timeout(FIRST_TRY_TIMEOUT);
            let quick_config =
                quick_config.set_response_timeout(limits.response_timeout.unwrap_or(FIRST_TRY_TIMEOUT));
            let result =
                timeout(FIRST_TRY_TOTAL_TIMEOUT, client.get_async_connection_with_config(quick_config)).await;
            if let Ok(Ok(connection)) = result {
                return Ok(Connection::Cluster(Cluster { connection, limit: limits.request() }));
            }
        }
        self.connect(limits.response(), &self.shared_dialer).await
    }

    /// Connects to the one server or the Cluster, for requests that take at most `response_timeout`. A Cluster
    /// does not use `dialer`, because the `redis` crate connects to its nodes.
    pub(super) async fn connect(
        &self,
        response_timeout: Duration,
        dialer: &Dialer,
    ) -> Result<Connection, DriverError> {
        let discovery = self.discovery()?;
        let Discovery::Cluster(client) = &*discovery else {
            return self.connect_to(&self.single_client()?, response_timeout, dialer).await;
        };

        // A configured connect timeout applies to each node as it is, whatever the number of round trips.
        let node_limit = self.config.limits.connect(self.handshake_round_trips());
        let options =
            ClusterConfig::new().set_connection_timeout(node_limit).set_response_timeout(response_timeout);
        // The overall limit must exceed `node_limit`, so that there is time left to read the slot map after a
        // silent node has timed out. It allows 3 round trips where a node has 2, or 5 and 3 with TLS.
        let cluster_round_trips = 2 * self.handshake_round_trips() - 1;
        // The `redis` crate waits for each node that it is given, and then for each node of the slot map. A
        // failover removes a silent node only from the map, so later attempts leave it out of the former.
        let mut attempts = 0;
        let attempt = || {
            attempts += 1;
            let is_first_attempt = attempts == 1;
            let options = options.clone();
            async move {
                let reachable = if is_first_attempt { None } else { self.client_for_reachable_seeds().await };
                reachable.as_ref().unwrap_or(client).get_async_connection_with_config(options).await
            }
        };
        let connection = self.with_connect_timeout(cluster_round_trips, attempt).await?;
        Ok(Connection::Cluster(Cluster {
            connection,
            limit: response_timeout.max(self.config.limits.request()),
        }))
    }

    /// Returns a client for those nodes of the address that accept a connection soon, or `None` if none does.
    async fn client_for_reachable_seeds(&self) -> Option<ClusterClient> {
        let Target::Cluster(seeds) = &self.config.target else { return None };
        let checks = seeds.iter().map(async |seed| {
            let connecting = async { TcpStream::connect(&lookup(&seed.name, seed.port).await?[..]).await };
            let stream: io::Result<TcpStream> = timeout(SEED_TIMEOUT, connecting).await.ok()?;
            stream.ok().map(|_| seed.clone())
        });
        let reachable: Vec<Host> = join_all(checks).await.into_iter().flatten().collect();
        // A client without nodes cannot be built.
        build_cluster_client(&reachable, &self.config).ok()
    }

    /// Connects to one server, with further attempts while it is silent. The new connection replaces the last
    /// one of `dialer`.
    pub(super) async fn connect_to(
        &self,
        server: &Client,
        response_timeout: Duration,
        dialer: &Dialer,
    ) -> Result<Connection, DriverError> {
        dialer.doubt();
        // Without the box, the futures of some callers nest too deeply for the compiler on Windows.
        let attempt = || self.handshake(server, response_timeout, dialer).boxed();
        self.with_connect_timeout(self.handshake_round_trips(), attempt).await
    }

    /// Makes one attempt to connect to a server, for a caller that makes the further ones.
    pub(super) async fn connect_once(
        &self,
        server: &Client,
        response_timeout: Duration,
    ) -> Result<Connection, DriverError> {
        self.attempt_once(self.handshake(server, response_timeout, &Dialer::default())).await
    }

    /// Opens a connection. The caller must limit the time, because the timeout of the `redis` crate does not
    /// cover a TLS handshake in which the server stays silent.
    async fn handshake(
        &self,
        server: &Client,
        response_timeout: Duration,
        dialer: &Dialer,
    ) -> Result<Connection, RedisError> {
        let options = AsyncConnectionConfig::new()
            .set_connection_timeout(self.config.limits.connect_timeout)
            .set_response_timeout(Some(response_timeout));
        let open =
            |options| async move { server.get_multiplexed_async_connection_with_config(&options).await };
        let connection = match server.get_connection_info().addr() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                let open_at = |address, has_others| {
                    let opening = open(options.clone().set_dns_resolver(OneAddress(address)));
                    async move {
                        let mut connection = opening.await?;
                        if has_others {
                            await_any_answer(&mut connection).await?;
                        }
                        Ok(connection)
                    }
                };
                dialer.connect(host, *port, is_from_server, open_at).await?
            }
            // A Unix socket needs no name resolution.
            _ => open(options).await?,
        };
        Ok(Connection::Server(connection, None, Uploads::default()))
    }

    /// Opens a pub/sub connection to `server`, with further attempts while it is silent.
    pub(super) async fn listen(&self, server: &Client) -> Result<PubSub, DriverError> {
        self.with_connect_timeout(self.handshake_round_trips(), || pubsub::open(server, &self.config)).await
    }

    /// Makes one attempt to open a pub/sub connection, for a caller that makes the further ones.
    pub(super) async fn listen_once(&self, server: &Client) -> Result<PubSub, DriverError> {
        self.attempt_once(pubsub::open(server, &self.config)).await
    }

    /// Returns the client for an address that names a single server.
    ///
    /// Callers rule out sentinels and Clusters first. Such an address has no fixed server to reach, so it
    /// yields `Unreachable` rather than a panic.
    pub(super) fn single_client(&self) -> Result<Client, DriverError> {
        match &*self.discovery()? {
            Discovery::Fixed(client) => Ok(Client::clone(client)),
            Discovery::Sentinels(_) | Discovery::Cluster(_) => Err(StoreErrorKind::Unreachable.into()),
        }
    }

    /// Returns the client for the sentinel at `index` in the address.
    ///
    /// This is called only for the sentinels that the address lists. Any other kind of address has no
    /// sentinel to reach, so it yields `Unreachable` rather than a panic.
    pub(super) fn sentinel(&self, index: usize) -> Result<Client, DriverError> {
        match &*self.discovery()? {
            Discovery::Sentinels(sentinels) => Ok(sentinels[index].clone()),
            Discovery::Fixed(_) | Discovery::Cluster(_) => Err(StoreErrorKind::Unreachable.into()),
        }
    }

    /// Returns a client for a Cluster node, or for a server that the sentinels have named.
    pub(super) fn client_for(&self, node: &Host) -> Result<Client, DriverError> {
        self.config.client(node).map_err(|error| setup_error(&error))
    }

    /// Parses the reply to `CLUSTER SLOTS`. A missing host name defaults to that of the first seed node.
    pub(super) fn primaries(&self, slots: Value) -> Result<Primaries, RedisError> {
        let default_host = match &self.config.target {
            Target::Cluster(nodes) => nodes.first().map(|node| node.name.clone()),
            _ => None,
        };

        let mut nodes = Vec::new();
        let mut covered_slots = 0;
        for range in Vec::<Vec<Value>>::from_redis_value(slots)? {
            let [first, last, Value::Array(primary), ..] = range.as_slice() else { continue };
            let [host, port, ..] = primary.as_slice() else { continue };
            let host = Option::<String>::from_redis_value(host.clone())?;
            let Some(host) = host.filter(|host| !host.is_empty()).or_else(|| default_host.clone()) else {
                continue;
            };
            nodes.push(Host { name: host, port: u16::from_redis_value(port.clone())? });
            covered_slots += u32::from_redis_value(last.clone())? + 1 - u32::from_redis_value(first.clone())?;
        }

        nodes.sort();
        nodes.dedup();
        Ok(Primaries { nodes, is_complete: covered_slots >= SLOT_COUNT })
    }

    /// Returns how many round trips to allow for a handshake: one each for TCP, TLS (if used) and the login.
    fn handshake_round_trips(&self) -> u32 {
        if self.config.tls.is_some() { 3 } else { 2 }
    }

    /// Opens a connection with `attempt`, within an overall limit that allows for `round_trips` round trips.
    ///
    /// Each round trip gets the round-trip limit of `Limits`, or the configured connect timeout. `attempt` is
    /// called again while the server is silent.
    async fn with_connect_timeout<T, F: Future<Output = Result<T, RedisError>>>(
        &self,
        round_trips: u32,
        attempt: impl FnMut() -> F,
    ) -> Result<T, DriverError> {
        let limit = self.connect_limit(round_trips);
        self.finish_connecting(self.config.limits.dial(&self.config.address(), limit, attempt).await, limit)
    }

    /// Awaits one handshake, within the same limit.
    async fn attempt_once<T>(
        &self,
        attempt: impl Future<Output = Result<T, RedisError>>,
    ) -> Result<T, DriverError> {
        let limit = self.connect_limit(self.handshake_round_trips());
        self.finish_connecting(timeout(limit, Box::pin(attempt)).await.ok(), limit)
    }

    fn connect_limit(&self, round_trips: u32) -> Duration {
        // `connect(round_trips)` would not multiply a configured timeout, so the overall limit would expire
        // together with the timeout of a single node.
        self.config.limits.connect(1) * round_trips
    }

    /// Converts the outcome of connecting, which is `None` if `limit` has passed.
    fn finish_connecting<T>(
        &self,
        outcome: Option<Result<T, RedisError>>,
        limit: Duration,
    ) -> Result<T, DriverError> {
        let uses_tls = self.config.tls.is_some();
        match outcome {
            Some(result) => result.map_err(|error| connect_error(&error, uses_tls)),
            None => Err(timeout_error(limit, uses_tls)),
        }
    }
}

impl CachedDiscovery {
    fn new(config: &Config) -> Result<Self, DriverError> {
        let secrets = config.secrets();
        let discovery = Discovery::new(config).map_err(|error| setup_error(&error))?;
        Ok(Self { secrets, discovery: discovery.into() })
    }
}

impl Discovery {
    fn new(config: &Config) -> Result<Self, RedisError> {
        Ok(match &config.target {
            Target::Server(node) => Self::Fixed(config.client(node)?.into()),
            Target::Socket(path) => Self::Fixed(config.socket_client(path)?.into()),
            Target::Sentinel { sentinels, login, .. } => {
                let config = config.for_sentinels(login);
                let clients = sentinels.iter().map(|node| config.client(node));
                Self::Sentinels(clients.collect::<Result<_, _>>()?)
            }
            Target::Cluster(nodes) => Self::Cluster(build_cluster_client(nodes, config)?.into()),
        })
    }
}

/// Waits until the server answers, even with a refusal. Without a login, a frozen server would win against the other
/// addresses of its name, because its kernel accepts the connection.
async fn await_any_answer(connection: &mut MultiplexedConnection) -> Result<(), RedisError> {
    let ping = redis::cmd("PING");
    let Err(error) = ping.exec_async(connection).await else { return Ok(()) };
    if error.code().is_none() {
        return Err(error);
    }
    // A full server says so only once, and hangs up. Any other refusal leaves the connection usable.
    match ping.exec_async(connection).await {
        Err(next_error) if next_error.code().is_none() => Err(error),
        _ => Ok(()),
    }
}

/// Makes the `redis` crate resolve host names with [`lookup`].
struct Resolver;

impl AsyncDNSResolver for Resolver {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        host: &'b str,
        port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async move { Ok(Box::new(lookup(host, port).await?.into_iter()) as _) })
    }
}

/// Makes the `redis` crate connect to this address. It would otherwise take whichever accepts first.
struct OneAddress(SocketAddr);

impl AsyncDNSResolver for OneAddress {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _: &'b str,
        _: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async { Ok(Box::new(iter::once(self.0)) as _) })
    }
}

fn build_cluster_client(nodes: &[Host], config: &Config) -> Result<ClusterClient, RedisError> {
    // Retries are left to `super::cluster`, which resends only requests that were certainly not executed.
    config.cluster_builder(nodes)?.retries(0).async_dns_resolver(Resolver).build()
}
