//! The spans of leases. `docs/contributing/telemetry.md` lists their names.
//!
//! No span lives as long as a term, because a killed holder could not end it. Each span covers one request, or one step of a change of leader.
//! A span that can begin a replica's part of such a change has `leader_change` from its start, for samplers.

use super::{
    failure::{Failure, WorkerEnd, truncate},
    subscriber::catch_subscriber_panic,
    telemetry::TARGET,
};
use leasehold_core::{
    AcquireRequest, Claim, Fence, Granted, LeaseName, Predecessor, Renew, ReplicaId, ResourceName, Stale,
    StoreError, TraceContext,
    handoff::{Ask, HandoffId, Step},
    schedule::{SlotId, SlotOutcome},
};
use std::{fmt, future::poll_fn, ops::Deref, pin::Pin, sync::Arc, time::Duration};
use tracing::{Id, Instrument, Span, field::Empty};

// Like the macros of `tracing`, but a panic in a subscriber ends only the span, not the actor.
macro_rules! debug_span { ($($said:tt)*) => { catch_subscriber_panic(|| tracing::debug_span!(target: TARGET, $($said)*)).unwrap_or_else(Span::none) } }
macro_rules! info_span { ($($said:tt)*) => { catch_subscriber_panic(|| tracing::info_span!(target: TARGET, $($said)*)).unwrap_or_else(Span::none) } }
// A span with the fields of a `Failure`. Its own fields must end with a comma.
macro_rules! fallible_span { ($($said:tt)*) => { info_span!($($said)* otel.status_code = Empty, otel.status_description = Empty, "error.type" = Empty) } }

/// Converts between `tracing` spans and the W3C `traceparent` strings in messages and records.
///
/// This library depends on no telemetry crate. A program that sets up an exporter gives the node a propagator. Without one,
/// every [`TraceContext`] is empty.
pub trait Propagator: Send + Sync + fmt::Debug + 'static {
    /// The trace context of a span, to send with a message.
    fn inject(&self, span: &Span) -> TraceContext;
    /// The trace context of the code that runs now, whose innermost span is `span`. A filter may hide that span
    /// from the exporter. By default, this is the context of `span`.
    #[doc(hidden)]
    fn inject_current(&self, span: &Span) -> TraceContext {
        self.inject(span)
    }
    /// Makes `parent`, which came with a message, the parent of `span`.
    fn adopt(&self, span: &Span, parent: &TraceContext);
    /// Links `span` to another trace, such as that of the previous term.
    fn link(&self, span: &Span, other: &TraceContext);
    /// Calls `run` exactly once. Spans that begin in it, outside of any other, become children of `parent`. Unlike entering a
    /// span, this does not keep the parent open. By default, they get no parent.
    fn in_context(&self, parent: &TraceContext, run: &mut dyn FnMut()) {
        let _ = parent;
        run();
    }
    /// Calls `run` exactly once. Spans that begin in it, and have no parent, are linked to `other`. By default, they are not.
    fn linked_to(&self, other: &TraceContext, run: &mut dyn FnMut()) {
        let _ = other;
        run();
    }
    /// Ends `span` now, although clones of it may live on: ractor puts the current span into each message. By default, it ends
    /// with its last clone.
    fn end(&self, span: &Span) {
        let _ = span;
    }
    /// The span of a request for a lease has no context, so no exporter gets it.
    #[doc(hidden)]
    fn on_span_missing(&self) {}
}

/// A span that ends when this is dropped. Without it, a loop of messages that began in the span would keep it open.
#[derive(Debug)]
pub struct OwnedSpan(Span, Traces);

impl Deref for OwnedSpan {
    type Target = Span;

    fn deref(&self) -> &Span {
        &self.0
    }
}

impl Drop for OwnedSpan {
    fn drop(&mut self) {
        if let Some(propagator) = &self.1.0 {
            catch_subscriber_panic(|| propagator.end(&self.0));
        }
    }
}

/// A span that is owed an outcome. If it is dropped without one, it ends as `cancelled`, so that it cannot pass for a success.
#[derive(Debug)]
pub(crate) struct PendingSpan {
    span: OwnedSpan,
    /// The message of a drop, until the span has its outcome.
    if_dropped: Option<&'static str>,
}

impl PendingSpan {
    pub(crate) fn end(mut self, outcome: &str, failure: Option<&Failure>) {
        self.set_outcome(outcome, failure);
    }

    /// The span still ends only when this is dropped.
    pub(crate) fn set_outcome(&mut self, outcome: &str, failure: Option<&Failure>) {
        self.if_dropped = None;
        self.span.record("outcome", outcome);
        if let Some(failure) = failure {
            failure.record(&self.span);
        }
    }
}

impl Deref for PendingSpan {
    type Target = Span;

    fn deref(&self) -> &Span {
        &self.span
    }
}

impl Drop for PendingSpan {
    fn drop(&mut self) {
        if let Some(message) = self.if_dropped {
            record_cancelled(&self.span, message);
        }
    }
}

/// Gives a span the outcome of work that was dropped. It may be called in a destructor.
pub(crate) fn record_cancelled(span: &Span, message: &str) {
    let failure = Failure::new("cancelled", message);
    catch_subscriber_panic(|| failure.record(span.record("outcome", "cancelled")));
}

/// For `parent:` of a span that gets the parent `sent`. A span keeps its local parent open, so it has one only in place of that.
#[must_use]
pub fn local_parent(sent: &TraceContext) -> Option<Id> {
    sent.is_none().then(current_span)?.id()
}

/// The span of the caller's operation. That of an actor is none, because it lasts as long as the actor.
pub(crate) fn current_span() -> Span {
    let span = Span::current();
    if is_of_actor(&span) { Span::none() } else { span }
}

fn is_of_actor(span: &Span) -> bool {
    span.metadata().is_some_and(|metadata| metadata.target().starts_with("ractor::"))
}

/// Connects the spans of the user's code to a trace.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    traces: Traces,
    trace: TraceContext,
    /// Whether they belong to the trace. Otherwise they are linked to it, which suits work without an end.
    is_parent: bool,
}

impl Origin {
    /// The caller's span as the parent, or else this.
    pub(crate) fn or_here(&self) -> Self {
        self.or_parent(self.traces.here())
    }

    /// `parent`, unless that is empty.
    pub(crate) fn or_parent(&self, parent: TraceContext) -> Self {
        if parent.is_none() {
            self.clone()
        } else {
            Self { traces: self.traces.clone(), trace: parent, is_parent: true }
        }
    }

    pub(crate) fn run<T>(&self, run: impl FnOnce() -> T) -> T {
        let Some(propagator) = self.traces.0.as_ref().filter(|_| !self.trace.is_none()) else { return run() };
        let mut run = Some(run);
        let mut output = None;
        let once = &mut || output = output.take().or_else(|| run.take().map(|run| run()));
        if self.is_parent {
            propagator.in_context(&self.trace, once);
        } else {
            propagator.linked_to(&self.trace, once);
        }
        output.or_else(|| run.map(|run| run())).expect("it has run in the propagator, or here")
    }

    /// The same for each poll of a future. That is pinned, so that this needs no room for a copy.
    pub(crate) fn poll<F: Future + Unpin>(&self, mut future: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| self.run(|| Pin::new(&mut future).poll(context)))
    }
}

/// A number for a span. OpenTelemetry has only signed integers, and exports others as strings.
pub(crate) fn integer(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// The propagator of a node, if it has one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Traces(Option<Arc<dyn Propagator>>);

impl Traces {
    pub(crate) const fn new(propagator: Option<Arc<dyn Propagator>>) -> Self {
        Self(propagator)
    }

    /// The context of the caller's span.
    pub(crate) fn here(&self) -> TraceContext {
        let Some(propagator) = &self.0 else { return TraceContext::NONE };
        let span = Span::current();
        if is_of_actor(&span) { TraceContext::NONE } else { propagator.inject_current(&span) }
    }

    /// The caller's context, for another task. Its span does not suffice, because a filter may hide that from the exporter.
    pub(crate) fn caller(&self) -> Origin {
        Origin { traces: self.clone(), trace: self.here(), is_parent: true }
    }

    pub(crate) fn of(&self, span: &Span) -> TraceContext {
        self.0.as_ref().map_or(TraceContext::NONE, |p| p.inject(span))
    }

    pub(crate) fn child(&self, span: Span, parent: &TraceContext) -> Span {
        if let (Some(p), Some(_)) = (&self.0, parent.traceparent()) {
            p.adopt(&span, parent);
        }
        span
    }

    pub(crate) fn link(&self, span: &Span, other: &TraceContext) {
        if let (Some(p), Some(_)) = (&self.0, other.traceparent()) {
            p.link(span, other);
        }
    }

    pub(crate) fn own(&self, span: Span) -> OwnedSpan {
        OwnedSpan(span, self.clone())
    }

    fn pending(&self, span: Span, parent: &TraceContext, if_dropped: &'static str) -> PendingSpan {
        PendingSpan { span: self.own(self.child(span, parent)), if_dropped: Some(if_dropped) }
    }

    pub(crate) fn linked_to(&self, trace: TraceContext) -> Origin {
        Origin { traces: self.clone(), trace, is_parent: false }
    }

    pub(crate) fn on_span_missing(&self) {
        if let Some(propagator) = &self.0 {
            catch_subscriber_panic(|| propagator.on_span_missing());
        }
    }

    /// The wait of a hold. `None` without a propagator, and in a trace that is not sampled.
    pub(crate) fn wait(
        &self,
        lease: &LeaseName,
        replica: &ReplicaId,
        is_shared: bool,
        parent: &TraceContext,
    ) -> Option<Span> {
        if self.0.is_none() || parent.traceparent().is_some_and(|parent| parent.ends_with("-00")) {
            return None;
        }
        let span = fallible_span!(
            "lease.wait", %lease, %replica, shared = is_shared.then_some(true), outcome = Empty, holder = Empty, holder_fence = Empty,
        );
        Some(self.child(span, parent))
    }

    /// A request of a hold.
    pub(crate) fn acquire(&self, request: &AcquireRequest) -> Span {
        let span = fallible_span!(
            "lease.acquire", lease = %request.name, replica = %request.replica, shared = Empty,
            outcome = Empty, fence = Empty, predecessor = Empty, holder = Empty, holder_fence = Empty,
        );
        self.child(span, &request.trace)
    }

    /// A request of an election. It has no other parent than that of the request.
    pub(crate) fn acquire_for_election(&self, request: &AcquireRequest, link: &TraceContext) -> Span {
        let span = fallible_span!(
            parent: None, "lease.acquire", lease = %request.name, replica = %request.replica, leader_change = true,
            outcome = Empty, fence = Empty, predecessor = Empty, holder = Empty, holder_fence = Empty,
        );
        let span = self.child(span, &request.trace);
        self.link(&span, link);
        span
    }

    /// One request with renewals. Only failed or slow renewals also have their own spans.
    pub(crate) fn renew_batch(&self, batch: usize) -> Span {
        debug_span!("lease.renew.batch", batch = integer(batch))
    }

    /// A renewal that failed or was slow. For all others, metrics suffice.
    pub(crate) fn record_renewal(
        &self,
        claim: &Claim,
        answer: &Renew,
        took: Duration,
        acquired_in: &TraceContext,
    ) {
        let span = fallible_span!(
            "lease.renew", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()),
            outcome = answer.as_str(), took_ms = integer(took.as_millis()),
        );
        match answer {
            Renew::Renewed { .. } => {}
            Renew::NotHolder(_) => Failure::new("not-holder", "the lease is no longer held").record(&span),
            Renew::Refused(error) | Renew::Unknown(error) => Failure::of_store(error).record(&span),
        }
        self.link(&span, acquired_in);
        let _entered = span.enter();
    }

    /// A refused write, as a child of the caller's span, linked to the term of its stale fence.
    pub(crate) fn record_refused_write(
        &self,
        lease: &LeaseName,
        resource: &ResourceName,
        stale: &Stale,
        origin: &TraceContext,
    ) {
        let span = info_span!(
            "fence.check", %lease, %resource, outcome = "stale", presented = integer(stale.presented.get()),
            highest = integer(stale.highest.get()),
        );
        self.link(&span, origin);
        let _entered = span.enter();
    }

    pub(crate) fn release(&self, claim: &Claim, parent: &TraceContext) -> Span {
        let span = fallible_span!(
            "lease.release", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()),
            outcome = Empty,
        );
        self.child(span, parent)
    }

    /// A whole handoff, at the leader. Its duration is limited, unlike that of a term.
    pub(crate) fn handoff(&self, claim: &Claim, id: HandoffId, ask: &Ask) -> PendingSpan {
        let span = fallible_span!(
            parent: local_parent(&ask.trace), "handoff", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()),
            handoff = %id, by = &*truncate(&ask.by), reason = &*truncate(&ask.reason), within_ms = integer(ask.within.as_millis()),
            leader_change = true, outcome = Empty, to = Empty, gap_us = Empty, warm = Empty, worker = Empty,
        );
        self.pending(span, &ask.trace, "the election was killed before the handoff had ended")
    }

    /// The worker finishes.
    pub(crate) fn quiesce(handoff: &PendingSpan) -> OwnedSpan {
        let OwnedSpan(handoff, traces) = &handoff.span;
        traces.own(fallible_span!(parent: handoff, "handoff.quiesce", outcome = Empty, worker = Empty,))
    }

    /// The span that begins with any other step of the leader, if there is one. It ends with the next step.
    pub(crate) fn handoff_step(handoff: &Span, step: &Step) -> Option<Span> {
        Some(match step {
            Step::Proposed(to) => {
                fallible_span!(parent: handoff, "handoff.propose", %to, outcome = Empty, reason = Empty,)
            }
            Step::Joined => {
                fallible_span!(parent: handoff, "handoff.commit", successor = Empty, heir = Empty, outcome = Empty,)
            }
            // Lasts until the leader learns that the successor leads.
            Step::Released(Some(successor)) => {
                fallible_span!(parent: handoff, "handoff.confirm", %successor, heir = %successor, outcome = Empty,)
            }
            _ => return None,
        })
    }

    pub(crate) fn warm_up(
        &self,
        lease: &LeaseName,
        replica: &ReplicaId,
        id: HandoffId,
        parent: &TraceContext,
    ) -> PendingSpan {
        let span = fallible_span!(
            parent: local_parent(parent), "handoff.warm_up", %lease, %replica, handoff = %id, leader_change = true, outcome = Empty,
        );
        self.pending(span, parent, "the handoff did not wait for the end of the warm-up")
    }

    /// A candidate warms up although no leader has asked it.
    pub(crate) fn standby_warm_up(&self, lease: &LeaseName, replica: &ReplicaId) -> PendingSpan {
        let span = fallible_span!(parent: None, "standby.warm_up", %lease, %replica, outcome = Empty,);
        self.pending(span, &TraceContext::NONE, "the election was killed during the warm-up")
    }

    /// The successor takes over, from the first hint until its worker has started.
    pub(crate) fn assume(
        &self,
        lease: &LeaseName,
        replica: &ReplicaId,
        parent: &TraceContext,
    ) -> PendingSpan {
        let span = fallible_span!(
            parent: None, "handoff.assume", %lease, %replica, leader_change = true, fence = Empty, warm = Empty, warming = Empty, outcome = Empty,
        );
        self.pending(span, parent, "the successor gave the takeover up")
    }

    /// The worker of any other elected term starts. After a release, that belongs to its trace, which then shows the whole gap.
    pub(crate) fn term_start(
        &self,
        claim: &Claim,
        predecessor: &Predecessor,
        acquired_in: &TraceContext,
    ) -> PendingSpan {
        let span = fallible_span!(
            parent: None, "term.start", lease = %claim.name, replica = %claim.replica, leader_change = true,
            fence = Empty, warm = Empty, warming = Empty, outcome = Empty,
        );
        let parent = match predecessor {
            Predecessor::Released(ended) | Predecessor::HandedOff(ended) if !ended.trace.is_none() => {
                self.link(&span, acquired_in);
                &ended.trace
            }
            _ => acquired_in,
        };
        self.pending(span, parent, "the election was killed before its worker had started")
    }

    /// The worker of an elected term has ended outside of a handoff. Returns the parent of the release.
    pub(crate) fn record_term_end(
        &self,
        claim: &Claim,
        by: Option<&str>,
        reason: &str,
        worker: &WorkerEnd,
        parent: &TraceContext,
        acquired_in: &TraceContext,
    ) -> TraceContext {
        let span = fallible_span!(
            parent: None, "term.end", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()),
            by, reason = &*truncate(reason), leader_change = true, worker = Empty,
        );
        let span = self.child(span, parent);
        self.link(&span, acquired_in);
        worker.record(&span);
        self.of(&span)
    }

    /// A new leader reports a term that was not released, because its holder may never do that.
    pub(crate) fn record_takeover(&self, takeover: &Takeover<'_>) {
        let Granted { claim, predecessor, .. } = takeover.granted;
        let had_trouble = takeover.store_error.is_some() || takeover.lost_in.is_some();
        let (from, cause) = match (predecessor.ended(), takeover.last_holder) {
            (Some(ended), _) if !predecessor.has_stopped() => {
                (&ended.replica, predecessor.end_reason().as_str())
            }
            (None, Some(holder)) if had_trouble => (holder, "vanished"),
            _ => return,
        };
        let span = fallible_span!(
            parent: None, "lease.takeover", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()),
            %from, cause, leader_change = true, by = Empty, reason = Empty, ttl_ms = Empty,
            unseen_ms = takeover.unseen_for.map(|time| integer(time.as_millis())),
            store_error = takeover.store_error.map(|error| error.kind().as_str()),
        );
        let span = self.child(span, takeover.acquired_in);
        for other in predecessor.ended().map(|ended| &ended.trace).into_iter().chain(takeover.lost_in) {
            self.link(&span, other);
        }
        let _entered = span.enter();
        let message = match predecessor {
            Predecessor::Forced { by, reason, .. } => {
                span.record("by", by.as_str()).record("reason", &*truncate(reason));
                return;
            }
            Predecessor::Crashed(_) => format!("the process of {from} ended while it held the lease"),
            Predecessor::None => format!("the store has no record of the term of {from}"),
            _ => {
                span.record("ttl_ms", integer(takeover.ttl.as_millis()));
                let guess = if had_trouble { "" } else { ": it has died, stalled, or lost the store" };
                format!("{from} did not renew the lease for a whole ttl{guess}")
            }
        };
        let with_outage =
            takeover.store_error.map(|error| format!("{message}; meanwhile, the store has failed: {error}"));
        Failure::new(cause, with_outage.unwrap_or(message)).record(&span);
    }

    /// One attempt to run a slot. It has no parent, because the schedule starts it, and is linked to the acquire of its
    /// lease.
    pub(crate) async fn slot_run(
        &self,
        SlotTry { id, attempt, late, replica, fence, acquired_in }: SlotTry<'_>,
        job: impl Future<Output = SlotOutcome> + Send,
    ) -> SlotOutcome {
        let span = fallible_span!(
            parent: None, "slot.run", lease = %id.schedule, %replica, fence = integer(fence.get()), slot = %id.slot,
            attempt = integer(attempt),
            late_ms = integer(late.as_millis()), outcome = Empty,
        );
        let span = self.own(span);
        self.link(&span, acquired_in);
        let outcome = job.instrument(span.clone()).await;
        span.record("outcome", outcome.as_str());
        let message = match &outcome {
            SlotOutcome::Done => return outcome,
            SlotOutcome::Failed(why) if !why.is_empty() => why,
            _ => "the job did not finish",
        };
        Failure::new(outcome.as_str(), message).record(&span);
        outcome
    }

    /// A lease that was lost: a short span, linked to the acquire of the term. Returns its context.
    pub(crate) fn record_loss(
        &self,
        claim: &Claim,
        is_elected: bool,
        cause: &'static str,
        message: &str,
        parent: &TraceContext,
        acquired_in: &TraceContext,
    ) -> TraceContext {
        let Claim { name: lease, replica, .. } = claim;
        let fence = integer(claim.fence.get());
        let span = if is_elected {
            fallible_span!(parent: None, "lease.lost", %lease, %replica, fence, cause, leader_change = true,)
        } else {
            fallible_span!("lease.lost", %lease, %replica, fence, cause,)
        };
        let span = self.child(span, parent);
        self.link(&span, acquired_in);
        Failure::new(cause, message).record(&span);
        span.in_scope(|| self.of(&span))
    }
}

/// What a new leader knows of the time before its grant.
pub(crate) struct Takeover<'a> {
    pub(crate) granted: &'a Granted,
    pub(crate) ttl: Duration,
    pub(crate) acquired_in: &'a TraceContext,
    pub(crate) last_holder: Option<&'a ReplicaId>,
    /// The time since it last saw a leader.
    pub(crate) unseen_for: Option<Duration>,
    /// Its last error in that time.
    pub(crate) store_error: Option<&'a StoreError>,
    /// Set if it has itself lost the previous term.
    pub(crate) lost_in: Option<&'a TraceContext>,
}

/// The fields of a slot's span.
pub(crate) struct SlotTry<'a> {
    pub(crate) id: &'a SlotId,
    pub(crate) attempt: u32,
    pub(crate) late: Duration,
    pub(crate) replica: &'a ReplicaId,
    pub(crate) fence: Fence,
    pub(crate) acquired_in: &'a TraceContext,
}
