//! The served terms of one network. Local and remote callers use the same methods.

mod admission;
mod grpc;
pub(crate) mod listener;
mod mailbox;
mod publisher;

pub use publisher::Publisher;

use crate::{
    CallError, Reason, Service, TARGET, Transport,
    limits::{Budget, Limits},
    lock,
    reply::Port,
    wire::{BATCH_BYTES, Batch, Envelope, Recipient, TermInfo},
};
use admission::Admission;
use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use leasehold::{
    LeaseName, Node, ReplicaId, Term,
    extension::Instruments,
    store::{AttemptId, EndReason},
};
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, oneshot, watch},
    time::{sleep, timeout},
};

/// How long a probe waits for admission to open.
const PROBE_WAIT: Duration = Duration::from_secs(1);
/// How long the events of an ended term are kept, for subscribers that are behind.
const LINGER: Duration = Duration::from_secs(10);
/// How many terms of one lease are kept.
const KEPT_TERMS: usize = 16;

/// What [`Transport::in_process`] has instead of ports. The keys are random, so tests do not meet each other.
static IN_PROCESS: Mutex<BTreeMap<AttemptId, std::sync::Weak<Server>>> = Mutex::new(BTreeMap::new());

pub(crate) struct Server {
    /// Tells this process from others with the same replica id or address.
    pub(crate) process: AttemptId,
    /// A term has begun after a failure, in which the store may have lost this address.
    pub(crate) recovered: Notify,
    replica: ReplicaId,
    limits: Limits,
    instruments: Instruments,
    budget: Budget,
    /// The latest first.
    terms: Mutex<HashMap<LeaseName, VecDeque<Arc<Admission>>>>,
    opened: Arc<Notify>,
    closing: watch::Sender<bool>,
}

impl Server {
    pub(crate) fn new(node: &Node, limits: Limits, transport: &Transport) -> Arc<Self> {
        let server = Arc::new(Self {
            process: AttemptId::random(),
            replica: node.replica().clone(),
            limits,
            recovered: Notify::new(),
            instruments: Instruments::of(node),
            budget: Budget::new(),
            terms: Mutex::default(),
            opened: Arc::default(),
            closing: watch::Sender::default(),
        });
        if transport.is_in_process() {
            let mut all = lock(&IN_PROCESS);
            all.retain(|_, server| server.strong_count() > 0);
            all.insert(server.process, Arc::downgrade(&server));
        }
        server
    }

    pub(crate) fn in_process(process: AttemptId) -> Option<Arc<Self>> {
        lock(&IN_PROCESS).get(&process)?.upgrade()
    }

    /// Serves a term whose actor is about to be made.
    pub(crate) fn begin<S: Service>(
        self: &Arc<Self>,
        term: &Term,
        shards: Option<u32>,
    ) -> Publisher<S::Protocol> {
        if !matches!(term.predecessor().end_reason(), EndReason::Released | EndReason::HandedOff) {
            self.recovered.notify_one();
        }
        let admission = Admission::begin::<S>(term, shards, self.limits, self.opened.clone());
        let mut terms = lock(&self.terms);
        let kept = terms.entry(term.name().clone()).or_default();
        kept.push_front(admission.clone());
        kept.truncate(KEPT_TERMS);
        let (server, term, weak) = (self.clone(), term.clone(), Arc::downgrade(&admission));
        tokio::spawn(async move {
            term.ended().await;
            let name = term.name().clone();
            drop(term);
            sleep(LINGER).await;
            let mut terms = lock(&server.terms);
            let Some(kept) = terms.get_mut(&name) else { return };
            kept.retain(|other| Arc::as_ptr(other) != weak.as_ptr());
            if kept.is_empty() {
                terms.remove(&name);
            }
        });
        Publisher::new(admission)
    }

    pub(crate) fn close(&self) {
        self.closing.send_replace(true);
        self.opened.notify_waiters();
    }

    pub(crate) fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    async fn closed(&self) {
        let _ = self.closing.subscribe().wait_for(|closing| *closing).await;
    }

    fn find(&self, to: &Recipient) -> Result<Arc<Admission>, Reason> {
        if to.process != self.process {
            return Err(Reason::WrongProcess(self.replica.clone()));
        }
        let found = lock(&self.terms)
            .get(&to.lease)
            .and_then(|kept| kept.iter().find(|admission| admission.grant.fence() == to.fence).cloned());
        let admission = found.ok_or(Reason::NotReady)?;
        admission.check_version(to.version)?;
        Ok(admission)
    }

    /// Describes a term. Callers wait here for an actor that is starting, while their requests stay with them.
    pub(crate) async fn probe(&self, to: &Recipient, until_open: bool) -> Result<TermInfo, Reason> {
        let found = async {
            loop {
                let opened = self.opened.notified();
                match self.find(to) {
                    Ok(admission) if !until_open || admission.is_open() => return Ok(admission.info()),
                    Ok(_) | Err(Reason::NotReady) if until_open && !self.is_closing() => opened.await,
                    other => return other.and(Err(Reason::NotReady)),
                }
            }
        };
        timeout(PROBE_WAIT, found).await.unwrap_or(Err(Reason::NotReady))
    }

    /// Makes room for a request before it is read.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Reason> {
        if bytes > self.limits.message_bytes {
            return Err(Reason::TooLarge { bytes, limit: self.limits.message_bytes });
        }
        self.budget.reserve(bytes)
    }

    pub(crate) async fn call(
        &self,
        to: &Recipient,
        envelope: &Envelope,
        request: Bytes,
        bytes: OwnedSemaphorePermit,
    ) -> Result<Bytes, CallError> {
        let admission = self.find(to).map_err(CallError::NotDelivered)?;
        let (place, slot) = admission.wait_for_room(envelope.wait).await.map_err(CallError::NotDelivered)?;
        let span = tracing::info_span!(
            target: TARGET, "service.handle",
            lease = %to.lease, replica = %self.replica, fence = to.fence.get(), otel.kind = "server",
        );
        let span = self.instruments.child(span, &envelope.trace);
        let (answer, answered) = oneshot::channel();
        let port = Port {
            answer,
            grant: admission.grant.clone(),
            max_bytes: self.limits.message_bytes,
            _held: (bytes, place, span.clone()),
        };
        // ractor runs the handler in the span in which its message was sent.
        span.in_scope(|| admission.admit(&request, port, slot)).map_err(CallError::NotDelivered)?;
        drop((span, request));
        if envelope.is_cast {
            return Ok(Bytes::new());
        }
        answered.await.unwrap_or(Err(Reason::NoReply)).map_err(CallError::Unknown)
    }

    pub(crate) fn subscribe(&self, to: &Recipient, from: u64) -> Result<BoxStream<'static, Batch>, Reason> {
        let batches = stream::unfold(Some((self.find(to)?, from)), |reader| async {
            let (admission, from) = reader?;
            let (first, events) = admission.events.read(from, BATCH_BYTES).await;
            let reader = (!events.is_empty()).then_some((admission, first + events.len() as u64));
            Some((Batch { first, events }, reader))
        });
        Ok(batches.boxed())
    }
}
