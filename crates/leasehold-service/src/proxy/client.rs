//! Finds the process of a replica, and caches a [`Connection`] to each process.
//!
//! A lease names only the replica that holds it. After a restart, the store may list several processes for
//! that replica, so [`Client::find`] *probes* them all: it asks each whether it serves the lease's *term*,
//! the period of leadership under one fencing token.

use super::link::{Connection, Link};
use crate::{
    Reason, Transport,
    budget::Budget,
    limits::Limits,
    lock,
    method::Descriptor,
    readiness::Readiness,
    server::Server,
    wire::{Hint, ProbeMode, Recipient, TermInfo},
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use leasehold_core::{AttemptId, internal::sync::AbortOnDrop};
use leasehold_runtime::{
    Fence, Leader, LeaseName, Node, ReplicaId, StoreHandle, extension::Instruments, presence::Address,
};
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{Mutex as AsyncMutex, OwnedMutexGuard, oneshot},
    time::{Instant, timeout},
};

/// The timeout for connecting to a process and probing it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a process whose previous probe timed out. It is longer than [`PROBE_TIMEOUT`], because the
/// link may just be slow. Dialing and sending hints always use this timeout.
const LONG_PROBE_TIMEOUT: Duration = Duration::from_secs(12);

/// The state that all proxies of a network share: the store, the request budget, and the connections.
pub(crate) struct Client {
    /// The server of this network, if it has one. Calls to it need no socket.
    pub(crate) local: Option<Arc<Server>>,
    pub(crate) readiness: Readiness,
    pub(super) store: StoreHandle,
    pub(super) budget: Arc<Budget>,
    pub(super) instruments: Instruments,
    pub(super) runtime: Handle,
    transport: Transport,
    replicas: Mutex<HashMap<ReplicaId, Arc<AsyncMutex<Processes>>>>,
}

/// The processes of one replica, the newest first. The address of one that crashed stays until it expires.
#[derive(Default)]
struct Processes {
    endpoints: Vec<Arc<Endpoint>>,
    /// When the last address lookup in the store finished.
    read_at: Option<Instant>,
}

/// The address of one process, and the connection to it.
struct Endpoint {
    process: AttemptId,
    url: String,
    /// The connection is locked while it is being made.
    connection: Arc<AsyncMutex<Option<Connection>>>,
    /// The task that makes the connection.
    dial_task: Mutex<Option<AbortOnDrop>>,
    /// Whether the next probe gets [`LONG_PROBE_TIMEOUT`].
    last_probe_timed_out: AtomicBool,
}

/// A connection to a term that has answered a probe.
pub(super) struct Route {
    pub(super) link: Link,
    pub(super) info: TermInfo,
    pub(super) replica: ReplicaId,
    /// Keeps the replica in the client's cache while the route is in use.
    _processes: Arc<AsyncMutex<Processes>>,
}

impl Route {
    pub(super) const fn fence(&self) -> Fence {
        self.link.to.fence
    }

    /// Identifies the term. The fencing token alone does not, because a restored store issues tokens again.
    pub(super) const fn term(&self) -> (AttemptId, Fence) {
        (self.link.to.process, self.fence())
    }
}

/// The term that [`Client::find`] looks for.
#[derive(Clone, Copy)]
pub(super) struct Search<'a> {
    pub(super) lease: &'a LeaseName,
    pub(super) leader: &'a Leader,
    pub(super) protocol: &'a Descriptor,
    pub(super) mode: ProbeMode,
    /// Whether the known addresses have failed before.
    pub(super) is_retry: bool,
}

impl Client {
    pub(crate) fn new(
        node: &Node,
        transport: Transport,
        limits: Limits,
        local: Option<Arc<Server>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            local,
            readiness: Readiness::default(),
            store: node.store_handle().clone(),
            budget: Budget::new(limits.buffered_bytes),
            instruments: Instruments::of(node),
            runtime: Handle::current(),
            transport,
            replicas: Mutex::default(),
        })
    }

    /// Probes all known processes of the leader's replica, and returns a route to the one that has the term.
    pub(super) async fn find(&self, search: Search<'_>) -> Result<Arc<Route>, Reason> {
        let replica = &search.leader.replica;
        let processes = self.processes(replica);
        let mut probes = FuturesUnordered::new();
        let endpoints = self.endpoints(&processes, replica, search.is_retry).await?;
        for (index, endpoint) in endpoints.into_iter().enumerate() {
            probes.push(async move { (index, self.probe_with_timeout(&endpoint, search).await) });
        }

        let mut newest_process_error = Reason::NoAddress(replica.clone());
        while let Some((index, result)) = probes.next().await {
            match result {
                Ok((link, info)) => {
                    return Ok(Arc::new(Route {
                        link,
                        info,
                        replica: replica.clone(),
                        _processes: processes,
                    }));
                }
                // Only the process that has the term gives these answers, so the search can end.
                Err(
                    reason @ (Reason::Version { .. }
                    | Reason::Protocol { .. }
                    | Reason::Layout(_)
                    | Reason::Database(_)),
                ) => return Err(reason),
                // The first process is the newest, and so the likeliest leader. Report only its error.
                Err(reason) if index == 0 => newest_process_error = reason,
                Err(_) => {}
            }
        }
        Err(newest_process_error)
    }

    /// Sends a hint (a list of keys with pending work) to the newest process of a replica. With `is_retry`,
    /// the replica's addresses are read from the store again.
    pub(super) async fn hint(
        &self,
        replica: &ReplicaId,
        group: &LeaseName,
        hint: &Hint,
        is_retry: bool,
    ) -> Result<(), Reason> {
        let delivery = async {
            let endpoints = self.endpoints(&self.processes(replica), replica, is_retry).await?;
            let endpoint = endpoints.first().ok_or_else(|| Reason::NoAddress(replica.clone()))?;
            let to = Recipient::without_term(endpoint.process, group.clone());
            let answer = Link::new(self.connect(endpoint).await?, to)?.hint(hint).await;
            endpoint.disconnect_if_wrong_process(answer).await
        };
        timeout(LONG_PROBE_TIMEOUT, Box::pin(delivery)).await.unwrap_or(Err(Reason::Timeout))
    }

    /// Reads the addresses that a replica has announced from the store, bypassing the cache.
    pub(crate) async fn addresses(&self, replica: &ReplicaId) -> Result<Vec<Address>, Reason> {
        Address::read(&self.store, replica).await.map_err(|error| Reason::Store(error.to_string()))
    }

    /// Returns the cache entry of `replica`. Creating one evicts those that are neither in use nor connected.
    fn processes(&self, replica: &ReplicaId) -> Arc<AsyncMutex<Processes>> {
        let mut replicas = lock(&self.replicas);
        if !replicas.contains_key(replica) {
            // Forget unused replicas, because replica ids often change with each deploy.
            replicas.retain(|_, processes| {
                Arc::strong_count(processes) > 1
                    || processes.try_lock().is_ok_and(|processes| processes.is_connected())
            });
        }
        replicas.entry(replica.clone()).or_default().clone()
    }

    /// Returns the endpoints of a replica. They are read from the store again on a retry, or if none is
    /// connected.
    async fn endpoints(
        &self,
        processes: &AsyncMutex<Processes>,
        replica: &ReplicaId,
        is_retry: bool,
    ) -> Result<Vec<Arc<Endpoint>>, Reason> {
        let asked_at = Instant::now();
        let mut processes = processes.lock().await;
        // Reuse a read that has ended while this task waited for the lock, so that many shards share one.
        let is_fresh = processes.read_at.is_some_and(|read_at| read_at > asked_at);
        if !is_fresh && (is_retry || !processes.is_connected()) {
            match Address::read(&self.store, replica).await {
                Ok(addresses) if !addresses.is_empty() => processes.set_addresses(addresses),
                Ok(_) if !processes.is_connected() => processes.endpoints.clear(),
                Err(error) if processes.endpoints.is_empty() => return Err(Reason::Store(error.to_string())),
                // Keep the known addresses, so that calls go on if the store is down or has lost its data.
                Ok(_) | Err(_) => {}
            }
            processes.read_at = Some(Instant::now());
        }
        Ok(processes.endpoints.clone())
    }

    /// Probes `endpoint`, and allows more time if its previous probe has timed out.
    async fn probe_with_timeout(
        &self,
        endpoint: &Endpoint,
        search: Search<'_>,
    ) -> Result<(Link, TermInfo), Reason> {
        let time_limit =
            if endpoint.last_probe_timed_out.load(Relaxed) { LONG_PROBE_TIMEOUT } else { PROBE_TIMEOUT };
        let result = timeout(time_limit, self.probe(endpoint, search)).await;
        endpoint.last_probe_timed_out.store(result.is_err(), Relaxed);
        result.unwrap_or_else(|_| Err(endpoint.timeout_error()))
    }

    /// Asks `endpoint` whether it serves the term.
    async fn probe(&self, endpoint: &Endpoint, search: Search<'_>) -> Result<(Link, TermInfo), Reason> {
        let Search { lease, leader, protocol, mode, .. } = search;
        let to = Recipient {
            process: endpoint.process,
            lease: lease.clone(),
            fence: leader.fence,
            version: protocol.version,
            protocol: protocol.name.map(Into::into),
        };
        let link = Link::new(self.connect(endpoint).await?, to)?;
        let info = endpoint.disconnect_if_wrong_process(link.probe(mode).await).await?;
        Ok((link, info))
    }

    /// Returns the open connection to `endpoint`, or makes a new one.
    async fn connect(&self, endpoint: &Endpoint) -> Result<Connection, Reason> {
        let mut slot = endpoint.connection.clone().lock_owned().await;
        if let Some(connection) = slot.as_mut().filter(|connection| connection.is_open()) {
            connection.follow_successors();
            return Ok(connection.clone());
        }

        let connection = match &self.local {
            Some(server) if server.process == endpoint.process => {
                Connection::local(server.clone(), &self.transport)
            }
            _ if self.transport.is_in_process() => {
                // This only checks that the leader uses the in-process transport too.
                self.transport.address_in(&endpoint.url)?;
                let not_in_process = || Reason::Unreachable("it is not in this process".into());
                Connection::local(
                    Server::in_process(endpoint.process).ok_or_else(not_in_process)?,
                    &self.transport,
                )
            }
            _ => return self.dial(endpoint, slot).await,
        };
        Ok(slot.insert(connection).clone())
    }

    /// Connects in a separate task, which outlives the timeout of the search that started it. Otherwise each
    /// waiting search would dial again with too little time left, and a slow connection would never be made.
    async fn dial(
        &self,
        endpoint: &Endpoint,
        mut slot: OwnedMutexGuard<Option<Connection>>,
    ) -> Result<Connection, Reason> {
        let transport = self.transport.clone();
        let url = endpoint.url.clone();
        let (result_tx, result_rx) = oneshot::channel();
        let task = async move {
            if let Ok(result) =
                timeout(LONG_PROBE_TIMEOUT, Box::pin(Connection::dial(&transport, &url))).await
            {
                *slot = result.as_ref().ok().cloned();
                let _ = result_tx.send(result);
            }
        };
        // The lock is taken before the spawn. Otherwise, if the task ends at once, its handle could replace
        // and abort the next task.
        lock(&endpoint.dial_task).replace(self.runtime.spawn(task).into());
        result_rx.await.unwrap_or_else(|_| Err(endpoint.timeout_error()))
    }
}

impl Endpoint {
    fn new(process: AttemptId, url: String) -> Arc<Self> {
        Arc::new(Self {
            process,
            url,
            connection: Arc::default(),
            dial_task: Mutex::default(),
            last_probe_timed_out: false.into(),
        })
    }

    fn timeout_error(&self) -> Reason {
        Reason::Unreachable(format!("{} does not answer", self.url))
    }

    /// Returns `answer` unchanged, and forgets the connection if another process has answered.
    async fn disconnect_if_wrong_process<T>(&self, answer: Result<T, Reason>) -> Result<T, Reason> {
        if let Err(Reason::WrongProcess(_)) = answer {
            // Dial again next time, because the host name may resolve to the right process by now.
            *self.connection.lock().await = None;
        }
        answer
    }
}

impl Processes {
    /// Replaces the endpoints. A process that is still listed keeps its endpoint, and so its connection.
    fn set_addresses(&mut self, addresses: Vec<Address>) {
        let endpoints = addresses.into_iter().map(|Address { process, url }| {
            let cached_endpoint = self.endpoints.iter().find(|endpoint| endpoint.process == process).cloned();
            cached_endpoint.unwrap_or_else(|| Endpoint::new(process, url))
        });
        self.endpoints = endpoints.collect();
    }

    /// Returns whether any process has an open connection. One that is being dialed does not count.
    fn is_connected(&self) -> bool {
        let mut connections =
            self.endpoints.iter().filter_map(|endpoint| endpoint.connection.try_lock().ok());
        connections.any(|connection| connection.as_ref().is_some_and(Connection::is_open))
    }
}
