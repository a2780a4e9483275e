//! Admission of calls to one term. Calls are admitted while the term's actor is running, and the actor may
//! finish them before it stops.
//!
//! ```text
//! starting ── started ──► open ── Quiesce ──► closed: waits for the admitted calls, then passes `Quiesce` on
//!                          ▲                    │
//!                          └─ Resume, confirmed ┘
//! ```
//!
//! After a `Quiesce`, the term stays open for a limited time while it has [`Hold`](super::Hold) guards.
//!
//! A *term* is one period of leadership. `Quiesce` asks its actor to finish, as before a handoff, and
//! `Resume` cancels that request. Requests wait for the actor in the [`Line`]. A *cast* is a request without
//! a reply. An *entity* is a virtual actor, which is addressed by its key.

use super::{
    Caller, ServiceSettings,
    actor::ActorMessage,
    line::{CallSpan, Line},
};
use crate::{
    CallError::{self, NotDelivered},
    Reason, TARGET,
    budget::{Budget, Charge},
    keyed::{KeyedCall, KeyedHandler},
    reply::{Answer, Call, Permits, Port, TermState},
    ring::Ring,
    wire::{Envelope, Features, Recipient, TermInfo},
};
use bytes::Bytes;
use leasehold_core::{EndReason, Grant, TraceContext};
use leasehold_runtime::{
    Fence, Notice, ReplicaId, Term,
    extension::{self, Intercepted, StopRequest, StopTree},
    ractor::ActorCell,
    shards::Layout,
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, mpsc::UnboundedReceiver, oneshot, watch},
    time::{Instant, timeout, timeout_at},
};
use tracing::{Span, field::Empty};

/// The server's state of one term: its queue of calls, and its buffer of events.
pub(crate) struct Admission {
    pub(super) events: Ring<Bytes>,
    /// How long the latest `publish_within` may wait for subscribers, in milliseconds. Zero if there was
    /// none.
    pub(super) event_wait_ms: AtomicU64,
    /// Whether a `Publisher` has published to a key. Entities never set this.
    pub(super) has_published_to_key: AtomicBool,
    /// How many turns (runs of an entity's handler) have events that wait for their commit.
    pub(super) unsettled_turns: AtomicUsize,
    /// The redirect that callers and subscribers receive once the term's entities have moved to another
    /// group.
    pub(super) retirement: OnceLock<Reason>,
    /// Whether the term is between a `Quiesce` and a `Resume`. Each `Hold` guard owns a receiver.
    pub(super) is_draining: watch::Sender<bool>,
    pub(super) stop: StopRequest,
    pub(super) line: Arc<Line>,
    /// The handler of a shard of entities. Their calls go straight to it, since each key has a queue of its
    /// own.
    pub(super) handler: OnceLock<Weak<dyn KeyedHandler>>,
    /// The budget for the requests of this term.
    requests: Arc<Budget>,
    /// The leader and the fencing token of the previous term, if they are known.
    predecessor: Option<(ReplicaId, Fence)>,
    follows_handoff: bool,
    follows_failure: bool,
    /// When callers and subscribers could first find the term.
    opened_at: OnceLock<Instant>,
    trace: TraceContext,
}

impl Admission {
    /// Creates the state for `term`, and spawns the task that opens and closes admission. That task notifies
    /// `opened` each time admission opens.
    pub(super) fn begin(term: &Term, settings: &Arc<ServiceSettings>, opened: Arc<Notify>) -> Arc<Self> {
        let requests = settings.requests.share();
        let state = TermState::new(term.grant().clone(), &settings.limits, &requests);
        let line = Arc::new(Line::new(settings.clone(), Arc::new(state)));
        let notices_rx = extension::intercept(term, line.clone());
        let admission = Arc::new(Self {
            events: Ring::new(settings.limits.event_bytes),
            event_wait_ms: AtomicU64::new(0),
            has_published_to_key: AtomicBool::new(false),
            unsettled_turns: AtomicUsize::new(0),
            retirement: OnceLock::new(),
            is_draining: watch::Sender::default(),
            stop: StopRequest::of(term),
            line,
            handler: OnceLock::new(),
            requests,
            predecessor: term.predecessor().ended().map(|ended| (ended.replica.clone(), ended.fence)),
            follows_handoff: term.predecessor().end_reason() == EndReason::HandedOff,
            follows_failure: !term.predecessor().work().is_finished(),
            opened_at: if settings.adapter.has_actor { OnceLock::new() } else { Instant::now().into() },
            trace: term.trace().clone(),
        });
        term.spawn(
            AdmissionTask { term: term.clone(), admission: admission.clone(), opened }.run(notices_rx),
        );
        admission
    }

    pub(super) fn grant(&self) -> &Grant {
        &self.line.term.grant
    }

    /// Returns whether callers may use the term. A term without an actor is open as long as its lease is
    /// trusted.
    pub(super) fn is_open(&self) -> bool {
        if self.line.settings.adapter.has_actor { self.line.is_open() } else { self.grant().check().is_ok() }
    }

    /// Returns how long the previous term's subscribers have had to find this term. `None` unless this term
    /// began with a handoff.
    pub(super) fn time_since_handoff(&self) -> Option<Duration> {
        if !self.follows_handoff {
            return None;
        }
        Some(self.opened_at.get().map_or(Duration::ZERO, Instant::elapsed))
    }

    /// Describes the term to a caller that is looking it up. `waited` is how long that lookup has waited
    /// here. Fails if the term's entities have moved.
    pub(super) fn info(&self, waited: Duration) -> Result<TermInfo, Reason> {
        if let Some(reason) = self.retirement.get() {
            return Err(reason.clone());
        }
        Ok(TermInfo {
            predecessor: self.predecessor.clone(),
            // A term of entities knows whether it leaves events unpublished, and reports that gap itself.
            follows_failure: self.follows_failure && self.handler.get().is_none(),
            next_event: self.events.end(),
            shards: self.line.settings.layout.as_ref().map(Layout::count),
            trace: self.trace.traceparent().map(|parent| parent.to_string()),
            event_wait_ms: Some(self.event_wait_ms.load(Relaxed)).filter(|wait| *wait > 0),
            features: Features::ALL,
            waited_ms: waited.as_millis() as u64,
        })
    }

    /// Publishes an empty event, which the subscribers of all keys read as a gap.
    pub(super) fn publish_gap(&self) {
        self.events.push([(Bytes::new(), 0)]);
    }

    /// Fails, and counts a refusal, if the caller's protocol has another name or an unsupported version.
    pub(super) fn check_protocol(&self, to: &Recipient) -> Result<(), Reason> {
        let protocol = &self.line.settings.protocol;
        let reason = match (&to.protocol, protocol.name) {
            (Some(caller), Some(leader)) if caller != leader => {
                Reason::Protocol { caller: caller.clone(), leader: leader.into() }
            }
            _ if !(protocol.accepts)(to.version) => {
                Reason::Version { caller: to.version, leader: protocol.version }
            }
            _ => return Ok(()),
        };
        self.record_refusal(reason.clone());
        Err(reason)
    }

    /// Reserves memory for a request before it is read. Fails if the request is too large or the budget is
    /// full, and records that refusal in the metrics and in a span.
    pub(crate) fn reserve(&self, bytes: usize, envelope: &Envelope) -> Result<Charge, CallError> {
        let limit = self.line.term.max_bytes;
        let result =
            if bytes > limit { Err(Reason::TooLarge { bytes, limit }) } else { self.requests.reserve(bytes) };
        result.map_err(|reason| {
            let error = self.record_refusal(reason);
            crate::record_error(&self.span(envelope, b""), &error);
            error
        })
    }

    /// Handles a request within its span, and returns the answer. `charge` comes from [`Self::reserve`].
    pub(crate) async fn call(
        &self,
        caller: &Caller,
        envelope: &Envelope,
        request: Bytes,
        charge: Charge,
    ) -> Result<Answer, CallError> {
        let span = CallSpan::new(self.span(envelope, &request), &self.line.settings.instruments);
        let mut guard = SpanGuard { span, has_ended: false };
        let answer = self.deliver(caller, envelope, request, charge, &guard.span).await;
        guard.has_ended = true;
        answer.inspect_err(|error| crate::record_error(&guard.span, error))
    }

    fn span(&self, envelope: &Envelope, request: &[u8]) -> Span {
        let settings = &self.line.settings;
        let grant = self.grant();
        let method = || settings.protocol.method(request);
        let span = tracing::info_span!(
            target: TARGET, parent: extension::local_parent(&envelope.trace), "service.handle",
            lease = %grant.name(), replica = %grant.replica(), fence = grant.fence().get().cast_signed(),
            otel.kind = "server", otel.name = method().span_name(),
            rpc.system.name = "leasehold", rpc.method = %method(),
            otel.status_code = Empty, otel.status_description = Empty, "error.type" = Empty,
        );
        settings.instruments.child(span, &envelope.trace)
    }

    /// Passes a request to the handler of entities if the term has one, and otherwise queues it for the
    /// actor.
    async fn deliver(
        &self,
        caller: &Caller,
        envelope: &Envelope,
        request: Bytes,
        charge: Charge,
        span: &CallSpan,
    ) -> Result<Answer, CallError> {
        let term = &self.line.term;
        let arrived_at = Instant::now();
        let deadline = arrived_at + envelope.timeout();
        let handler = self.handler.get();
        let call = Arc::new(Call {
            term: term.clone(),
            deadline: if envelope.is_cast { None } else { Some(deadline) },
            peer: caller.peer.clone(),
            metadata: envelope.metadata.clone(),
            reply_budget: if envelope.is_cast { None } else { caller.replies(term.grant.name()) },
            is_withdrawn: false.into(),
            answered_at: if handler.is_some() { None } else { Some(Arc::default()) },
            permits: Mutex::new(Permits { request_charge: Some(charge), ..Permits::default() }),
        });
        let (port, answer_rx) = Port::new(call.clone());

        if let Some(handler) = handler {
            // The braces move the request, so that its bytes are freed before the call waits.
            let (header, keyed_call) =
                KeyedCall::new(&{ request }, port).map_err(|reason| self.record_refusal(reason))?;
            let wait = self
                .line
                .admit_keyed(call, arrived_at)
                .await
                .map_err(|reason| self.record_refusal(reason))?;
            let handler = handler.upgrade().ok_or(NotDelivered(Reason::NotReady))?;
            span.in_scope(|| handler.handle(header, keyed_call.with_wait(wait)));
            return answer_rx.await.unwrap_or(Err(CallError::Unknown(Reason::NoReply)));
        }
        // The wait is boxed, because an allocator is much slower for a future above 1 KiB.
        Box::pin(self.wait_in_line(call, port, answer_rx, envelope, request, span)).await
    }

    /// Decodes a request and queues it for the actor. Waits for the answer, or for the admission of a cast.
    async fn wait_in_line(
        &self,
        call: Arc<Call>,
        port: Port,
        mut answer_rx: oneshot::Receiver<Result<Answer, CallError>>,
        envelope: &Envelope,
        request: Bytes,
        span: &CallSpan,
    ) -> Result<Answer, CallError> {
        let settings = &self.line.settings;
        let deadline = call.deadline.unwrap_or_else(Instant::now);
        let message = self.decode(&request, port);
        // The braces move the request, so that its bytes are freed before the call waits.
        let method = settings.protocol.method(&{ request }).index;

        // The guard is declared before `queued_call`, and so dropped after it. A cancelled call has thus left
        // the line by the time that it is abandoned.
        let mut abandon_guard = AbandonOnDrop { line: &self.line, call: None };
        if !envelope.is_cast {
            abandon_guard.call = Some(Arc::downgrade(&call));
        }
        let result = message.and_then(|message| self.line.join(call, message, envelope, method, span));
        let mut queued_call = result.map_err(|reason| self.record_refusal(reason))?;

        // The verdict says whether the request was delivered: a cast when it is admitted, and a call when the
        // actor begins it. A request without a verdict at `latest_start` is refused, if that is possible.
        let latest_start = queued_call.latest_start;
        if envelope.is_cast {
            let verdict = match timeout_at(latest_start, queued_call.verdict()).await {
                Ok(verdict) => verdict,
                Err(_) => queued_call.expire().await,
            };
            return verdict.map(|()| Answer::default()).map_err(NotDelivered);
        }

        // Wait for the answer before the verdict, so that this task wakes once and not twice. A refusal drops
        // the port, and so ends this wait too.
        let early_answer = timeout_at(latest_start, &mut answer_rx).await.ok();
        let verdict = if early_answer.is_some() {
            timeout_at(latest_start, queued_call.verdict()).await.ok()
        } else {
            None
        };
        match verdict {
            Some(verdict) => verdict.map_err(NotDelivered)?,
            None => queued_call.expire().await.map_err(NotDelivered)?,
        }

        let timely_answer = match early_answer {
            Some(answer) => Ok(answer),
            None => timeout_at(deadline, &mut answer_rx).await,
        };
        if timely_answer.is_ok() {
            abandon_guard.call = None;
        }
        // If the deadline has passed, this abandons the call, so that its permits are freed. The leader
        // cannot leave this to the caller, which may be paused or disconnected. A late answer is still passed
        // on.
        drop(abandon_guard);
        let answer = match timely_answer {
            Ok(answer) => answer,
            Err(_) => answer_rx.await,
        };
        answer.unwrap_or(Err(CallError::Unknown(Reason::NoReply)))
    }

    /// Decodes a request into a message for the actor. This runs the user's `Deserialize`, so it catches
    /// panics.
    fn decode(&self, request: &[u8], port: Port) -> Result<ActorMessage, Reason> {
        let decode = self.line.settings.adapter.decode;
        catch_unwind(AssertUnwindSafe(|| decode(request, port))).unwrap_or_else(|_| {
            Err(Reason::Malformed("the leader panicked while it read the request".into()))
        })
    }

    /// Records in the metrics that a request was refused before it was queued, and returns the caller's
    /// error.
    fn record_refusal(&self, reason: Reason) -> CallError {
        self.line.settings.instruments.call_admission(self.line.label(), Some(reason.kind()), Duration::ZERO);
        NotDelivered(reason)
    }
}

/// Abandons a call when it is dropped.
struct AbandonOnDrop<'a> {
    line: &'a Line,
    /// The call, until it is answered. A cast cannot be abandoned.
    call: Option<Weak<Call>>,
}

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(call) = &self.call {
            self.line.abandon(call);
        }
    }
}

/// On drop, marks the span of an unfinished call as cancelled, and enters the span one last time. Without a
/// propagator, an exporter takes the last exit from a span as its end.
struct SpanGuard {
    span: CallSpan,
    has_ended: bool,
}

impl Drop for SpanGuard {
    fn drop(&mut self) {
        if !self.has_ended {
            self.span.record("error.type", crate::CANCELLED);
        }
        let _entered = self.span.enter();
    }
}

/// Opens and closes admission. It is a task of the term, and so is dropped before the lease is released.
struct AdmissionTask {
    term: Term,
    admission: Arc<Admission>,
    /// Wakes the probes that wait for a term to open.
    opened: Arc<Notify>,
}

impl AdmissionTask {
    async fn run(self, notices_rx: UnboundedReceiver<Intercepted>) {
        tokio::select! {
            biased;
            () = self.follow_notices(notices_rx) => {}
            () = self.admission.line.unblock() => {}
        }
    }

    /// Applies the term's lifecycle notices, from the moment at which its actor has started.
    async fn follow_notices(&self, mut notices_rx: UnboundedReceiver<Intercepted>) {
        let mut actor = None;
        let mut tree = None;
        let mut notice = None;
        let mut is_quiescing = false;
        loop {
            let apply_notice = async {
                if let Some(actor) = &actor {
                    self.apply_notice(actor, tree.as_ref(), notice.take(), &mut is_quiescing).await;
                }
                std::future::pending().await
            };
            // A new notice cancels the handling of the previous one, as when a `Resume` interrupts a drain.
            let next = tokio::select! {
                biased;
                next = notices_rx.recv() => next,
                never = apply_notice => never,
            };
            match next {
                Some(Intercepted::Tree(stop)) => tree = Some(stop),
                Some(Intercepted::Started(started)) => actor = Some(started),
                Some(Intercepted::Notice(latest)) => notice = Some(latest),
                None => return,
            }
        }
    }

    /// Waits for the `Hold` guards, closes admission, and waits for the answers to the admitted calls.
    ///
    /// `within` is the stop timeout. Each of the two waits takes at most half of the remaining time, so a
    /// timeout of 8 s leaves at least 2 s. Returns the time that is left for the actor to stop.
    ///
    /// Also tells the handler of entities that admission has closed, and marks the term as overdue if the
    /// second wait times out.
    async fn close_and_drain(&self, mut within: Duration) -> Duration {
        let Admission { line, is_draining, .. } = &*self.admission;
        let requested_at = Instant::now();
        let drain_timeout = line.settings.limits.drain;
        is_draining.send_replace(true);
        let has_holds = !is_draining.is_closed();
        if has_holds && !line.term.is_closed.load(Relaxed) {
            let _ = timeout(drain_timeout.min(within / 2), is_draining.closed()).await;
            within = within.saturating_sub(requested_at.elapsed());
        }

        line.close();
        if let Some(handler) = self.admission.handler.get().and_then(Weak::upgrade) {
            handler.on_close();
        }

        // Queueing `Quiesce` behind the calls would not be enough, because the actor may have passed their
        // replies to tasks or children.
        let closed_at = Instant::now();
        let is_overdue = timeout(drain_timeout.min(within / 2), line.wait_until_drained()).await.is_err();
        line.term.is_overdue.store(is_overdue, Relaxed);
        within.saturating_sub(closed_at.elapsed())
    }

    /// Applies the latest notice, which is `None` if the actor has only just started.
    ///
    /// A `Quiesce` drains the calls, and asks the actor to stop. Anything else opens admission, except for a
    /// `Resume` that the actor fails to confirm. `is_quiescing` tracks whether the actor was asked to stop.
    /// `tree` is set if the actor is the root of a tree.
    async fn apply_notice(
        &self,
        actor: &ActorCell,
        tree: Option<&StopTree>,
        notice: Option<Notice>,
        is_quiescing: &mut bool,
    ) {
        let Admission { line, is_draining, .. } = &*self.admission;
        let adapter = &line.settings.adapter;
        match notice {
            Some(Notice::Quiesce { within, done }) => {
                let time_left = self.close_and_drain(within).await;
                let quiesce = Notice::Quiesce { within: time_left, done };
                let quiesce_span = || extension::quiesce_span(&self.term);
                // ractor's stop overtakes queued messages, so a stop first waits for the mailbox.
                if let Some(tree) = tree {
                    line.wait_for_empty_mailbox().await;
                    quiesce_span().in_scope(|| tree.call(actor.clone(), quiesce));
                } else if !quiesce_span().in_scope(|| (adapter.notify)(actor, quiesce)) {
                    // The actor has no message for `Quiesce`, so stop it here.
                    line.wait_for_empty_mailbox().await;
                    actor.stop(None);
                }
                *is_quiescing = true;
                // The term counts as serving until casts and overdue calls have finished too.
                line.wait_until_drained().await;
                line.wait_until_handled().await;
                extension::set_serving(&self.term, false);
                return;
            }
            Some(Notice::Resume { done }) => {
                // The actor needs a `Resume` only if the `Quiesce` has reached it.
                if *is_quiescing {
                    let (confirm_tx, confirm_rx) = oneshot::channel();
                    (adapter.notify)(actor, Notice::Resume { done: confirm_tx.into() });
                    if confirm_rx.await.is_err() {
                        return;
                    }
                    *is_quiescing = false;
                }
                let _ = done.send(());
            }
            _ => {}
        }

        is_draining.send_replace(false);
        extension::set_serving(&self.term, true);
        line.open(actor.clone());
        self.admission.opened_at.get_or_init(Instant::now);
        self.opened.notify_waiters();
    }
}

impl Drop for AdmissionTask {
    fn drop(&mut self) {
        let Admission { line, events, unsettled_turns, .. } = &*self.admission;
        line.end();
        if unsettled_turns.load(Relaxed) > 0 {
            // These turns may have been committed, but their events will never be published.
            self.admission.publish_gap();
        }
        events.close();
        if line.term.is_overdue.load(Relaxed) && (!line.is_drained() || line.term.has_cut_calls.load(Relaxed))
        {
            let why = "the actor has stopped with calls unanswered; \
                       raise `drain` and the time to stop, or mark long polls";
            tracing::warn!(target: TARGET, lease = %self.term.name(), "{why}");
            extension::interrupted(&self.term);
        }
    }
}
