//! A node's connections and its listener.

use crate::{
    NetworkError, Protocol, Proxy, Publisher, Service, Sharded, Transport,
    limits::Limits,
    proxy::{Client, address_roster},
    server::{Server, listener},
};
use futures_util::future::BoxFuture;
use leasehold::{
    Election, ElectionBuilder, LeaseName, Node, ReplicaId, RosterEntry, Term, extension,
    shards::{Layout, Shards, ShardsBuilder},
    store::Candidacy,
};
use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

/// How long the store keeps the address of a process that has crashed.
const ADDRESS_TTL: Duration = Duration::from_secs(30);

/// A node's connections to other replicas, and its listener if it has one. One serves any number of services and proxies.
/// Clones are cheap.
///
/// The listener lives as long as the node: [`Node::shutdown`] hands over, sends the last replies and events, and then closes
/// it. Proxies go on working after that, so that the process can finish its own requests.
#[derive(Clone)]
pub struct Network {
    client: Arc<Client>,
    local_addr: Option<SocketAddr>,
}

/// A network before its start. Created by [`Network::builder`].
#[derive(Debug)]
#[must_use = "nothing happens until `start` is called"]
pub struct NetworkBuilder {
    node: Node,
    transport: Transport,
    listen: Option<String>,
    advertise: Option<String>,
    limits: Limits,
}

impl Network {
    /// Sets up a network for `node`. Without [`listen`](NetworkBuilder::listen), it can only call and subscribe.
    pub fn builder(node: &Node, transport: Transport) -> NetworkBuilder {
        let limits = Limits {
            message_bytes: 1 << 20,
            pending_calls: 1024,
            queued_calls: 8,
            admitted_calls: 1024,
            event_bytes: 4 << 20,
            connections: 512,
        };
        NetworkBuilder { node: node.clone(), transport, listen: None, advertise: None, limits }
    }

    /// The address of the listener, if there is one.
    #[must_use]
    pub const fn local_addr(&self) -> Option<SocketAddr> {
        self.local_addr
    }

    /// Like [`ElectionBuilder::lead_actor`], for an actor that takes calls. The election must be of this network's node.
    ///
    /// Calls are admitted once the actor has started and was sent its note. Admission closes before the actor is asked to
    /// stop, and `Quiesce` follows all admitted calls.
    ///
    /// # Errors
    /// [`NetworkError`] if the network does not listen, or the election cannot be started.
    pub async fn serve<S, F>(&self, election: ElectionBuilder, make: F) -> Result<Election, NetworkError>
    where
        S: Service,
        F: Fn(Term, Publisher<S::Protocol>) -> (S, S::Arguments) + Send + Sync + 'static,
    {
        let server = self.server()?;
        Ok(election.lead_actor(move |term| make(term.clone(), server.begin::<S>(&term, None))).await?)
    }

    /// A proxy for the actor that holds the lease `name`, now or later. It watches the lease, so make it once, and clone it.
    ///
    /// # Errors
    /// [`NetworkError`] for an invalid name.
    pub fn proxy<P: Protocol>(&self, name: impl AsRef<str>) -> Result<Proxy<P>, NetworkError> {
        Ok(Proxy::new(&self.client, LeaseName::new(name.as_ref())?))
    }

    /// Like [`serve`](Self::serve), with one actor for each shard or partition that this replica leads.
    ///
    /// # Errors
    /// [`NetworkError`] if the network does not listen, or the group cannot be joined.
    pub async fn serve_shards<K, S, F>(
        &self,
        shards: ShardsBuilder<K>,
        make: F,
    ) -> Result<Shards<K>, NetworkError>
    where
        K: Clone + Send + Sync + 'static,
        S: Service,
        F: Fn(K, Term, Publisher<S::Protocol>) -> (S, S::Arguments) + Send + Sync + 'static,
    {
        let (server, count) = (self.server()?, shards.count());
        Ok(shards
            .lead_actor(move |shard, term| make(shard, term.clone(), server.begin::<S>(&term, count)))
            .await?)
    }

    /// Proxies for the group `name`, which has `count` shards. Make it once, and clone it. If the group has another count,
    /// all calls are refused with [`Reason::Layout`](crate::Reason::Layout).
    ///
    /// # Errors
    /// [`NetworkError`] for an invalid name or count.
    pub fn sharded<P: Protocol>(
        &self,
        name: impl AsRef<str>,
        count: u32,
    ) -> Result<Sharded<P>, NetworkError> {
        Ok(Sharded::new(&self.client, Layout::new(name, count)?))
    }

    fn server(&self) -> Result<Arc<Server>, NetworkError> {
        let why = "this network cannot serve, because it does not listen: call `listen` on its builder";
        self.client.local.clone().ok_or_else(|| NetworkError::Config(why.into()))
    }
}

impl NetworkBuilder {
    /// Listens on `HOST:PORT`. Port 0 takes a free one. Default: nothing listens.
    pub fn listen(mut self, address: impl ToString) -> Self {
        self.listen = Some(address.to_string().trim().into());
        self
    }

    /// The `HOST` or `HOST:PORT` at which others reach this very process, not a load balancer. Default: the address and
    /// the port of the listener. Needed if that address is a wildcard.
    pub fn advertise(mut self, address: impl ToString) -> Self {
        self.advertise = Some(address.to_string().trim().into());
        self
    }

    /// The largest message that this network sends, and the largest request that it serves, in bytes of JSON.
    /// Default: 1 MiB. At most 32 MiB.
    pub const fn max_message_bytes(mut self, bytes: usize) -> Self {
        self.limits.message_bytes = bytes;
        self
    }

    /// The unfinished calls of a proxy and its clones. Further calls fail at once. Default: 1,024. At most 16,384.
    pub const fn max_pending_calls(mut self, calls: usize) -> Self {
        self.limits.pending_calls = calls;
        self
    }

    /// The calls and casts in one actor's mailbox. Further ones wait in line, and go to the successor in a handoff. The actor
    /// must be able to handle this many within its time to stop. Default: 8. At most 16,384.
    pub const fn max_queued_calls(mut self, calls: usize) -> Self {
        self.limits.queued_calls = calls;
        self
    }

    /// The unused [`Reply`](crate::Reply)s of one actor, including those that it keeps or has passed on. Further calls wait in
    /// line. Default: 1,024. At most 16,384.
    pub const fn max_admitted_calls(mut self, calls: usize) -> Self {
        self.limits.admitted_calls = calls;
        self
    }

    /// The latest events that each term, and each proxy with subscribers, keeps for those that are behind. An event counts
    /// as its JSON and 64 bytes. Default: 4 MiB. At most 1 GiB.
    pub const fn event_buffer_bytes(mut self, bytes: usize) -> Self {
        self.limits.event_bytes = bytes;
        self
    }

    /// The connections that the listener accepts: one for each calling process. Keep it below the limit of open files,
    /// so that the store stays reachable. Default: 512. At most 65,536.
    pub const fn max_connections(mut self, connections: usize) -> Self {
        self.limits.connections = connections;
        self
    }

    /// Starts the network. If it listens, its address is in the store when this returns.
    ///
    /// # Errors
    /// [`NetworkError`] for a limit of zero or above its maximum, or an address that cannot be bound, advertised or stored.
    pub async fn start(self) -> Result<Network, NetworkError> {
        self.start_boxed().await
    }

    /// Boxed, so that the server is compiled once, and not in each crate that awaits this.
    #[inline(never)]
    fn start_boxed(self) -> BoxFuture<'static, Result<Network, NetworkError>> {
        Box::pin(self.launch())
    }

    async fn launch(self) -> Result<Network, NetworkError> {
        self.limits.check()?;
        let Self { node, transport, listen, advertise, limits } = self;
        let (socket, local_addr, url) = match listen {
            _ if transport.is_in_process() => (None, None, transport.scheme().to_owned()),
            Some(address) => {
                let (socket, bound) = transport.bind(&address).await?;
                (Some(socket), Some(bound), transport.url(bound, advertise.as_deref())?)
            }
            None if advertise.is_some() => {
                return Err(NetworkError::Config("`advertise` needs `listen`".into()));
            }
            None => {
                return Ok(Network { client: Client::new(&node, transport, limits, None), local_addr: None });
            }
        };
        let server = Server::new(&node, limits, &transport);
        // The lease cannot hold the address, because released readers refuse unknown fields.
        let replica = ReplicaId::new(url.as_str())
            .map_err(|_| NetworkError::Config(format!("cannot advertise {url:?}: it exceeds 200 bytes")))?;
        let entry =
            Candidacy { name: address_roster(node.replica())?, replica, id: server.process, priority: 0 };
        let entry = RosterEntry::announce(&node, entry, ADDRESS_TTL).await?;
        let client = Client::new(&node, transport.clone(), limits, Some(server.clone()));
        let listening = socket.map(|socket| tokio::spawn(listener::run(socket, transport, server.clone())));
        let (mut shutdown, stopped) = (extension::shutdown_hook(&node), node.stopped());
        tokio::spawn(async move {
            let announce_again = async {
                loop {
                    server.recovered.notified().await;
                    entry.set_priority(0);
                }
            };
            tokio::select! {
                _ = announce_again => {}
                _ = shutdown.wait_for(|terms_ended| *terms_ended) => {}
                () = stopped => {}
            }
            server.close();
            tokio::join!(entry.withdraw(), futures_util::future::OptionFuture::from(listening));
            drop(shutdown);
        });
        Ok(Network { client, local_addr })
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").field("local_addr", &self.local_addr).finish_non_exhaustive()
    }
}
