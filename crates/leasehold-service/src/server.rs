//! The leader's side of a service: keeps the terms that a network serves, and finds the term for each
//! request. Local and remote callers use the same methods.
//!
//! A *term* is one period in which this replica holds a lease, and an [`Admission`] is the server's state of
//! it. A caller first sends a *probe* to find the term, and then calls or subscribes. A *hint* names entity
//! keys that have stored work, where an *entity* is a virtual actor.

mod actor;
mod admission;
mod estimate;
mod events;
mod grpc;
mod line;
pub(crate) mod listener;
mod publisher;
mod reader;
mod stream;

pub(crate) use actor::{Adapter, ServiceWorker};
pub use estimate::Estimate;
pub use publisher::{Hold, Outlet, Publisher};

use crate::{
    Peer, Protocol, Reason, Transport,
    budget::Budget,
    limits::Limits,
    lock,
    method::Descriptor,
    wire::{Envelope, Hint, ProbeMode, Recipient, TermInfo, filter::KeyFilter, outbox::Outbox},
};
use admission::Admission;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use leasehold_core::{AttemptId, EndReason};
use leasehold_runtime::{
    LeaseName, Node, ReplicaId, Term,
    extension::{Instruments, Witnesses},
    shards::Layout,
};
use reader::EncodedBatch;
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, Mutex, Weak, atomic::AtomicBool},
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

/// How long a probe waits for admission to open. It is well below the caller's timeout, so that the caller
/// probes again instead of treating this process as unreachable.
const PROBE_WAIT: Duration = Duration::from_secs(1);
/// How long the events of an ended term are kept, for subscribers that are behind.
const LINGER: Duration = Duration::from_secs(10);
/// The time that subscribers have to reach a term after a handoff, even if its process stops.
const SUBSCRIBER_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// How many terms of one lease are kept. Each has a buffer of events, and a lease may change hands often
/// within [`LINGER`].
const MAX_KEPT_TERMS: usize = 16;

/// The servers that [`Transport::in_process`] can reach. The keys are random, so concurrent tests do not
/// collide.
static IN_PROCESS: Mutex<BTreeMap<AttemptId, Weak<Server>>> = Mutex::new(BTreeMap::new());

/// A callback that gets the keys of a hint, and whether further keys were left out.
pub(crate) type HintCallback = dyn Fn(Vec<Arc<str>>, bool) + Send + Sync;

/// The served terms of one network, and the budgets that they share.
pub(crate) struct Server {
    /// A random id that distinguishes this process from others with the same replica id or address.
    pub(crate) process: AttemptId,
    /// Notified when a term begins other than after a release or a handoff. There may have been a failure, in
    /// which the store has lost this process's address.
    pub(crate) recovered: Notify,
    /// Collects the evidence of whether other replicas can reach this one.
    pub(crate) witnesses: Witnesses,
    pub(crate) replica: ReplicaId,
    started_at: Instant,
    max_connections: usize,
    instruments: Instruments,
    /// The memory budget for the requests that are being served.
    requests: Arc<Budget>,
    /// The budget for replies that are not yet written to their connection.
    replies: Arc<Budget>,
    /// The send queue to each calling process, by the id that it sends. A queue lives while a stream uses it.
    outboxes: Mutex<HashMap<AttemptId, Weak<Outbox>>>,
    /// The kept terms of each lease, the latest first.
    terms: Mutex<HashMap<LeaseName, VecDeque<Arc<Admission>>>>,
    /// The callbacks for the hints of each group.
    hint_callbacks: Mutex<Vec<(LeaseName, Weak<HintCallback>)>>,
    /// Notified when a term begins to admit calls, or the server closes.
    opened: Arc<Notify>,
    closing: watch::Sender<bool>,
}

/// The settings and the budget that the terms of one service, or of one group of shards, share.
pub(crate) struct ServiceSettings {
    protocol: Descriptor,
    adapter: Adapter,
    limits: Limits,
    /// The name of the group, which metrics use in place of the name of the lease.
    group: Option<LeaseName>,
    /// `None` for an election, and for named partitions.
    layout: Option<Layout>,
    /// The budget for requests. Each term has a share of it.
    requests: Arc<Budget>,
    instruments: Instruments,
}

/// A group of shards or partitions that is served.
pub(crate) struct ServedGroup {
    pub(crate) name: LeaseName,
    /// The number of its shards, if that is fixed.
    pub(crate) shards: Option<u32>,
}

/// The other end of a connection.
pub(crate) struct Caller {
    peer: Option<Peer>,
    /// Whether the connection has already been counted as evidence that this process is reachable.
    has_proved_reachability: AtomicBool,
    /// The connection's share of the budget for unwritten replies. `None` for a caller in this process.
    replies: Option<Arc<Budget>>,
    /// Each lease's share of `replies`.
    lease_shares: Mutex<HashMap<LeaseName, Arc<Budget>>>,
}

impl Caller {
    fn new(certificate: Option<Vec<u8>>, replies: Option<Arc<Budget>>) -> Self {
        Self {
            peer: certificate.map(Peer::new),
            has_proved_reachability: false.into(),
            replies,
            lease_shares: Mutex::default(),
        }
    }

    /// Creates the caller for a proxy in this process, with the identity that it would show to another
    /// process.
    pub(crate) fn local(transport: &Transport) -> Self {
        Self::new(transport.own_certificate(), None)
    }

    /// Returns the share of `lease` in the connection's budget for replies, or `None` for a local caller.
    fn replies(&self, lease: &LeaseName) -> Option<Arc<Budget>> {
        let connection_budget = self.replies.as_ref()?;
        let mut lease_shares = lock(&self.lease_shares);
        if let Some(share) = lease_shares.get(lease) {
            return Some(share.clone());
        }
        if lease_shares.len() == lease_shares.capacity() {
            // Partitions come and go, so unused shares are dropped before the map grows.
            lease_shares.retain(|_, share| Arc::strong_count(share) > 1);
        }
        Some(lease_shares.entry(lease.clone()).or_insert_with(|| connection_budget.share()).clone())
    }
}

impl Server {
    /// Creates a server, and registers it in [`IN_PROCESS`] if the transport is in-process.
    pub(crate) fn new(node: &Node, limits: Limits, transport: &Transport) -> Arc<Self> {
        let server = Arc::new(Self {
            process: AttemptId::random(),
            replica: node.replica().clone(),
            started_at: Instant::now(),
            max_connections: limits.connections,
            witnesses: Witnesses::default(),
            recovered: Notify::new(),
            instruments: Instruments::of(node),
            requests: Budget::new(limits.buffered_bytes),
            replies: Budget::new(limits.buffered_bytes),
            outboxes: Mutex::default(),
            terms: Mutex::default(),
            hint_callbacks: Mutex::default(),
            opened: Arc::default(),
            closing: watch::Sender::default(),
        });
        if transport.is_in_process() {
            let mut servers = lock(&IN_PROCESS);
            servers.retain(|_, server| server.strong_count() > 0);
            servers.insert(server.process, Arc::downgrade(&server));
        }
        server
    }

    /// Looks up a live server in [`IN_PROCESS`].
    pub(crate) fn in_process(process: AttemptId) -> Option<Arc<Self>> {
        lock(&IN_PROCESS).get(&process)?.upgrade()
    }

    /// Creates the settings of a service. The shards of a `group` share the budget as one service.
    pub(crate) fn settings<P: Protocol>(
        &self,
        adapter: Adapter,
        limits: Limits,
        group: Option<ServedGroup>,
    ) -> Arc<ServiceSettings> {
        let requests = if group.is_some() { self.requests.share() } else { self.requests.clone() };
        // An invalid count is ignored here, because the builder refuses it when the group is started.
        let layout = group.as_ref().and_then(|group| Layout::new(group.name.as_str(), group.shards?).ok());
        Arc::new(ServiceSettings {
            protocol: Descriptor::of::<P>(),
            adapter,
            limits,
            group: group.map(|group| group.name),
            layout,
            requests,
            instruments: self.instruments.clone(),
        })
    }

    /// Registers a term before its actor is created, and returns the publisher of its events.
    ///
    /// Evicts the lease's oldest term beyond [`MAX_KEPT_TERMS`], schedules the removal of this one, and may
    /// notify `recovered`.
    pub(crate) fn begin<P: Protocol>(
        self: &Arc<Self>,
        term: &Term,
        settings: &Arc<ServiceSettings>,
    ) -> Publisher<P> {
        if term.predecessor().end_reason() == EndReason::None || !term.predecessor().has_stopped() {
            self.recovered.notify_one();
        }

        let admission = Admission::begin(term, settings, self.opened.clone());
        let mut terms = lock(&self.terms);
        let lease_terms = terms.entry(term.name().clone()).or_default();
        lease_terms.push_front(admission.clone());
        lease_terms.truncate(MAX_KEPT_TERMS);

        self.spawn_cleanup(term.clone(), Arc::downgrade(&admission));

        // A term without an actor is open at once, so wake the probes that wait for it.
        if !settings.adapter.has_actor {
            self.opened.notify_waiters();
        }
        Publisher::new(admission)
    }

    /// Spawns a task that removes `admission` once its term has been over for [`LINGER`].
    fn spawn_cleanup(self: &Arc<Self>, term: Term, admission: Weak<Admission>) {
        let server = self.clone();
        tokio::spawn(async move {
            term.ended().await;
            let name = term.name().clone();
            drop(term);
            sleep(LINGER).await;
            let mut terms = lock(&server.terms);
            let Some(lease_terms) = terms.get_mut(&name) else { return };
            lease_terms.retain(|other| Arc::as_ptr(other) != admission.as_ptr());
            if lease_terms.is_empty() {
                terms.remove(&name);
            }
        });
    }

    /// Delays a shutdown just after a handoff, so that the previous leader's subscribers can connect here.
    /// Their number is unknown, so this waits out [`SUBSCRIBER_GRACE_PERIOD`]. It leaves half of the time
    /// until `deadline` for sending the last events.
    pub(crate) async fn wait_for_subscribers(&self, deadline: Instant) {
        let since_latest_handoff =
            lock(&self.terms).values().flatten().filter_map(|term| term.time_since_handoff()).min();
        if let Some(grace_left) =
            since_latest_handoff.and_then(|age| SUBSCRIBER_GRACE_PERIOD.checked_sub(age))
        {
            sleep(grace_left.min((deadline - Instant::now()) / 2)).await;
        }
    }

    /// Tells the listener, its connections and the waiting probes to finish.
    pub(crate) fn close(&self) {
        self.closing.send_replace(true);
        self.opened.notify_waiters();
    }

    pub(crate) fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    async fn wait_for_close(&self) {
        let _ = self.closing.subscribe().wait_for(|closing| *closing).await;
    }

    /// Waits for the rest of a request, and subtracts that time from the caller's timeout. Fails if the
    /// server closes, or after 90% of the timeout.
    async fn receive(
        &self,
        request: impl Future<Output = Result<Bytes, Reason>>,
        envelope: &mut Envelope,
    ) -> Result<Bytes, Reason> {
        let started_at = Instant::now();
        let request = tokio::select! {
            biased;
            request = request => request,
            () = self.wait_for_close() => Err(Reason::NotReady),
            // Give up before the caller does, so that it learns in time that its call has not run.
            () = sleep(envelope.timeout() * 9 / 10) => Err(Reason::Overloaded),
        };
        envelope.subtract_elapsed(started_at);
        request
    }

    /// Returns the outbox for the caller with this `id`.
    fn outbox(&self, id: AttemptId) -> Arc<Outbox> {
        let mut outboxes = lock(&self.outboxes);
        if let Some(outbox) = outboxes.get(&id).and_then(Weak::upgrade) {
            return outbox;
        }
        let outbox = Outbox::new(self.started_at);
        outboxes.retain(|_, other| other.strong_count() > 0);
        outboxes.insert(id, Arc::downgrade(&outbox));
        outbox
    }

    fn check_process(&self, to: &Recipient) -> Result<(), Reason> {
        if to.process == self.process { Ok(()) } else { Err(Reason::WrongProcess(self.replica.clone())) }
    }

    /// Registers `callback` for the hints of `group`, until its last `Arc` is dropped.
    pub(crate) fn register_hint_callback(&self, group: &LeaseName, callback: &Arc<HintCallback>) {
        let mut hint_callbacks = lock(&self.hint_callbacks);
        hint_callbacks.retain(|(_, callback)| callback.strong_count() > 0);
        hint_callbacks.push((group.clone(), Arc::downgrade(callback)));
    }

    /// Passes a hint to the callbacks of the group that it is addressed to.
    pub(crate) fn hint(&self, to: &Recipient, hint: &Hint) -> Result<(), Reason> {
        self.check_process(to)?;
        // The callbacks are collected first, so that they run without the lock.
        let hint_callbacks: Vec<_> = lock(&self.hint_callbacks)
            .iter()
            .filter(|(group, _)| *group == to.lease)
            .filter_map(|(_, callback)| callback.upgrade())
            .collect();
        for callback in hint_callbacks {
            callback(hint.keys.iter().cloned().collect(), hint.more);
        }
        Ok(())
    }

    /// Returns the term that a request is addressed to, if that term accepts the caller's protocol.
    pub(crate) fn find(&self, to: &Recipient) -> Result<Arc<Admission>, Reason> {
        self.check_process(to)?;
        let admission = lock(&self.terms).get(&to.lease).and_then(|lease_terms| {
            lease_terms.iter().find(|admission| admission.grant().fence() == to.fence).cloned()
        });
        let admission = admission.ok_or(Reason::NotReady)?;
        admission.check_protocol(to)?;
        Ok(admission)
    }

    /// Returns the state of a term. With [`ProbeMode::UntilOpen`], it first waits for up to [`PROBE_WAIT`]
    /// until the term admits calls. Callers thus wait for a starting actor before they send any request.
    pub(crate) async fn probe(&self, to: &Recipient, mode: ProbeMode) -> Result<TermInfo, Reason> {
        let until_open = mode == ProbeMode::UntilOpen;
        let started_at = Instant::now();
        let lookup = async {
            loop {
                // Register before the lookup, so that no notification is missed.
                let opened = self.opened.notified();
                match self.find(to) {
                    Ok(admission) if !until_open || admission.is_open() => {
                        return admission.info(started_at.elapsed());
                    }
                    // The term is closed or not registered yet. Look again when any term opens.
                    Ok(_) | Err(Reason::NotReady) if until_open && !self.is_closing() => opened.await,
                    Ok(_) => return Err(Reason::NotReady),
                    Err(reason) => return Err(reason),
                }
            }
        };
        timeout(PROBE_WAIT, lookup).await.unwrap_or(Err(Reason::NotReady))
    }

    /// Returns a term's events as encoded [batches](crate::wire::Batch), from the sequence number `from`.
    pub(crate) fn subscribe(
        &self,
        to: &Recipient,
        from: u64,
        filter: Option<watch::Receiver<KeyFilter>>,
    ) -> Result<BoxStream<'static, EncodedBatch>, Reason> {
        Ok(reader::batches(self.find(to)?, from, filter))
    }
}
