//! All spans, and all log messages except those of [events](crate::Event). `docs/telemetry.md` lists their names.
//!
//! No span lives as long as a term, because a killed holder could not end it. Each span covers one request, or one loss.

use super::{incidents::Incidents, subscriber::catch_subscriber_panic};
use crate::log_or_count;
use leasehold_core::{
    Claim, Fence, LeaseName, Message, Release, Renew, ReplicaId, ResourceName, Retry, Scope, Stale,
    StoreError, Timing, TraceContext,
    handoff::{HandoffId, Step},
    schedule::{Definition, Slot, SlotId, SlotOutcome, Timetable},
};
use std::{fmt, future::poll_fn, ops::Deref, pin::Pin, sync::Arc, time::Duration};
use tracing::{Id, Instrument, Span};

/// Users filter logs by it, so it does not follow the path of this module.
const TARGET: &str = "leasehold::telemetry";

// Like the macros of `tracing`, but a panic in a subscriber ends only the log message, not the actor.
macro_rules! debug { ($($said:tt)*) => { catch_subscriber_panic(|| tracing::debug!(target: TARGET, $($said)*)).unwrap_or_default() } }
macro_rules! info { ($($said:tt)*) => { catch_subscriber_panic(|| tracing::info!(target: TARGET, $($said)*)).unwrap_or_default() } }
macro_rules! warn { ($($said:tt)*) => { catch_subscriber_panic(|| tracing::warn!(target: TARGET, $($said)*)).unwrap_or_default() } }
macro_rules! warn_or_count { ($($said:tt)*) => { catch_subscriber_panic(|| log_or_count!(warn, target: TARGET, $($said)*)).unwrap_or_default() } }
macro_rules! debug_span { ($($said:tt)*) => { catch_subscriber_panic(|| tracing::debug_span!(target: TARGET, $($said)*)).unwrap_or_else(Span::none) } }
macro_rules! info_span { ($($said:tt)*) => { catch_subscriber_panic(|| tracing::info_span!(target: TARGET, $($said)*)).unwrap_or_else(Span::none) } }

/// Converts between `tracing` spans and the W3C `traceparent` strings in messages and records.
///
/// This library depends on no telemetry crate. A program that sets up an exporter gives the node a propagator. Without one,
/// every [`TraceContext`] is empty.
pub trait Propagator: Send + Sync + fmt::Debug + 'static {
    /// The trace context of a span, to send with a message.
    fn inject(&self, span: &Span) -> TraceContext;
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

/// For `parent:` of a span that gets the parent `sent`. A span keeps its local parent open, so it has one only in place of that.
#[must_use]
pub fn local_parent(sent: &TraceContext) -> Option<Id> {
    sent.is_none().then(Span::current)?.id()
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
        let (mut run, mut output) = (Some(run), None);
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
        self.of(&Span::current())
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

    pub(crate) fn linked_to(&self, trace: TraceContext) -> Origin {
        Origin { traces: self.clone(), trace, is_parent: false }
    }

    pub(crate) fn acquire(&self, name: &LeaseName, replica: &ReplicaId, parent: &TraceContext) -> Span {
        let span = info_span!(
            "lease.acquire", lease = %name, %replica, shared = tracing::field::Empty,
            outcome = tracing::field::Empty, fence = tracing::field::Empty, predecessor = tracing::field::Empty,
            otel.status_code = tracing::field::Empty, "error.type" = tracing::field::Empty,
        );
        self.child(span, parent)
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
        let span = info_span!(
            "lease.renew", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()),
            outcome = answer.as_str(), took_ms = integer(took.as_millis()),
            otel.status_code = tracing::field::Empty, "error.type" = tracing::field::Empty,
        );
        match answer {
            Renew::Renewed { .. } => {}
            Renew::NotHolder(_) => mark_failed(&span, "not-holder"),
            Renew::Refused(error) | Renew::Unknown(error) => mark_failed(&span, error.kind().as_str()),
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
        let span = info_span!(
            "lease.release", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()),
            outcome = tracing::field::Empty, otel.status_code = tracing::field::Empty,
            "error.type" = tracing::field::Empty,
        );
        self.child(span, parent)
    }

    /// A whole handoff, at the leader. Its duration is limited, unlike that of a term.
    pub(crate) fn handoff(
        &self,
        claim: &Claim,
        id: HandoffId,
        reason: &str,
        parent: &TraceContext,
    ) -> OwnedSpan {
        let span = info_span!(
            parent: local_parent(parent), "handoff", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()), handoff = %id, reason,
            outcome = tracing::field::Empty, to = tracing::field::Empty, gap_us = tracing::field::Empty,
        );
        self.own(self.child(span, parent))
    }

    /// The worker finishes.
    pub(crate) fn quiesce(handoff: &OwnedSpan) -> OwnedSpan {
        handoff.1.own(info_span!(parent: &handoff.0, "handoff.quiesce"))
    }

    /// The span that begins with any other step of the leader, if there is one. It ends with the next step.
    pub(crate) fn handoff_step(handoff: &Span, step: &Step) -> Option<Span> {
        match step {
            Step::Proposed(to) => {
                Some(info_span!(parent: handoff, "handoff.propose", %to, outcome = tracing::field::Empty))
            }
            Step::Joined => Some(
                info_span!(parent: handoff, "handoff.commit", successor = tracing::field::Empty, heir = tracing::field::Empty),
            ),
            // Lasts until the leader learns that the successor leads.
            Step::Released(Some(successor)) => Some(
                info_span!(parent: handoff, "handoff.confirm", %successor, heir = %successor, outcome = tracing::field::Empty),
            ),
            _ => None,
        }
    }

    pub(crate) fn warm_up(&self, lease: &LeaseName, id: HandoffId, parent: &TraceContext) -> OwnedSpan {
        let span = info_span!(
            parent: local_parent(parent), "handoff.warm_up", %lease, handoff = %id, outcome = tracing::field::Empty,
        );
        self.own(self.child(span, parent))
    }

    /// The successor takes over, from the first hint until its worker has started.
    pub(crate) fn assume(&self, lease: &LeaseName, parent: &TraceContext) -> Span {
        let span = info_span!(
            "handoff.assume", %lease, fence = tracing::field::Empty, otel.status_code = tracing::field::Empty,
            "error.type" = tracing::field::Empty,
        );
        self.child(span, parent)
    }

    /// One attempt to run a slot. It has no parent, because the schedule starts it, and is linked to the acquire of its
    /// lease.
    pub(crate) async fn slot_run(
        &self,
        SlotTry { id, attempt, late, replica, fence, acquired_in }: SlotTry<'_>,
        job: impl Future<Output = SlotOutcome> + Send,
    ) -> SlotOutcome {
        let span = info_span!(
            parent: None, "slot.run", lease = %id.schedule, %replica, fence = integer(fence.get()), slot = %id.slot,
            attempt = integer(attempt),
            late_ms = integer(late.as_millis()), outcome = tracing::field::Empty, otel.status_code = tracing::field::Empty,
            "error.type" = tracing::field::Empty,
        );
        let span = self.own(span);
        self.link(&span, acquired_in);
        let outcome = job.instrument(span.clone()).await;
        span.record("outcome", outcome.as_str());
        if outcome != SlotOutcome::Done {
            mark_failed(&span, outcome.as_str());
        }
        outcome
    }

    /// A lease that was lost: a short span, linked to the acquire of the term.
    pub(crate) fn record_loss(&self, claim: &Claim, cause: &str, acquired_in: &TraceContext) {
        let span = info_span!(
            "lease.lost", lease = %claim.name, replica = %claim.replica, fence = integer(claim.fence.get()), cause,
            otel.status_code = "ERROR", "error.type" = cause,
        );
        self.link(&span, acquired_in);
        let _entered = span.enter();
    }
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

/// Marks a span as failed. A lease that another replica holds is not a failure.
pub(crate) fn mark_failed(span: &Span, kind: &str) {
    span.record("otel.status_code", "ERROR");
    span.record("error.type", kind);
}

pub(crate) fn observer_panicked(lease: &LeaseName, event: &str) {
    warn!(%lease, event, "an observer panicked; the event was logged, and is passed to the next observer");
}

pub(crate) fn meter_panicked(measurement: &dyn fmt::Debug) {
    warn!(?measurement, "a meter panicked; the measurement is passed to the next meter");
}

/// Whether successful renewals are logged.
pub(crate) fn logs_renewals() -> bool {
    catch_subscriber_panic(|| tracing::enabled!(target: TARGET, tracing::Level::DEBUG)).unwrap_or_default()
}

pub(crate) fn renewer_hangs(claim: &Claim) {
    warn!(lease = %claim.name, fence = claim.fence.get(), "the actor that supervises the worker does not answer, \
                                                           perhaps because a notice to the worker blocks; the lease \
                                                           will expire");
}

/// Warns that a runtime stalls so much that healthy leases will be lost.
pub(crate) fn stalls(runtime: &str, timing: &Timing, every: Duration, longest: Duration, advised: Duration) {
    let (ttl, lost_after) = (timing.ttl(), timing.longest_stall());
    let every = Duration::from_secs(every.as_secs());
    warn!(
        runtime,
        ?every,
        "this runtime was blocked for {longest:?}, and a lease with a ttl of {ttl:?} is lost after {lost_after:?}: use \
         a ttl of {advised:?}, or run renewals on a separate runtime"
    );
}

pub(crate) fn release_failed(incidents: &Incidents, claim: &Claim, error: &StoreError) {
    let (lease, fence) = (&claim.name, claim.fence.get());
    if error.retry() == Retry::Never {
        warn_or_count!(incidents, lease, cause: error, "the store did not confirm the release, and a retry cannot succeed; the lease will expire", fence, %error);
    } else {
        warn_or_count!(incidents, lease, cause: error, "the store did not confirm the release; retrying in the background until the lease expires", fence, %error);
    }
}

pub(crate) fn release_open(claim: &Claim, error: &StoreError) {
    debug!(lease = %claim.name, fence = claim.fence.get(), %error, "the release was retried, and is still not confirmed");
}

pub(crate) fn released_late(claim: &Claim, answer: &Release, repeats: u32) {
    let (lease, fence) = (&claim.name, claim.fence.get());
    if *answer == Release::Released {
        info!(%lease, fence, repeats, "the store confirmed the release after retries");
    } else {
        info!(%lease, fence, repeats, "the lease ended before its release was confirmed");
    }
}

pub(crate) fn release_expired(incidents: &Incidents, claim: &Claim, repeats: u32) {
    warn_or_count!(incidents, claim.name, cause: "", "the store never confirmed the release; the lease has expired", fence = claim.fence.get(), repeats);
}

pub(crate) fn note_dropped(claim: &Claim, error: &dyn fmt::Display) {
    warn!(lease = %claim.name, fence = claim.fence.get(), %error, "the worker's note was dropped");
}

pub(crate) fn notice_panicked(claim: &Claim) {
    warn!(lease = %claim.name, fence = claim.fence.get(), "`Worker::notice` panicked; the worker missed a notice");
}

pub(crate) fn start_is_slow(claim: &Claim, step: &str, waited: std::time::Duration) {
    warn!(
        lease = %claim.name, fence = claim.fence.get(), step, ?waited,
        "the actor is still starting, and keeps the lease meanwhile; `max_silence` limits how long a start may hang"
    );
}

pub(crate) fn actor_not_started(why: &str) {
    warn!(why, "an actor of a term did not start; start it with `spawn_child` to be told");
}

pub(crate) fn watch_failed(incidents: &Incidents, scope: &Scope, error: &dyn fmt::Display) {
    match scope {
        Scope::Names(names) => {
            let lease = names.first().map_or("", LeaseName::as_str);
            warn_or_count!(incidents, lease, cause: error, "the watch of the lease failed, and is being restored; until then, a release is noticed late", %error);
        }
        // Renewals continue, and show whether the store works.
        Scope::All | Scope::Live(_) => {
            debug!(%error, "the watch of the held leases failed, and is being restored; until then, only renewals \
                            notice a forced release");
        }
    }
}

/// Replicas have different definitions of a schedule.
pub(crate) fn schedule_differs(name: &LeaseName, ours: &Definition, theirs: &Definition, is_ours: bool) {
    let (ours, theirs) = (format!("{ours:#}"), format!("{theirs:#}"));
    if is_ours {
        warn!(schedule = %name, definition = ours, before = theirs, "the schedule has changed; all replicas use this definition from now on");
    } else {
        warn!(schedule = %name, definition = theirs, ours, "another replica has a newer definition of the schedule, and this replica uses it");
    }
}

/// Shows how a timetable was understood; as a warning if other crons understand it differently.
pub(crate) fn timetable_read(name: &LeaseName, timetable: &Timetable, now: Slot) {
    let next =
        || timetable.after(now).take(3).map(|slot| timetable.local(slot)).collect::<Vec<_>>().join(", ");
    match timetable.ambiguity() {
        Some(ambiguity) => warn!(schedule = %name, %timetable, next = next(), "{ambiguity}"),
        None => tracing::info!(schedule = %name, %timetable, next = next(), "scheduled"),
    }
}

pub(crate) fn ledger_restored(name: &LeaseName) {
    warn!(schedule = %name, "the store has lost the ledger of the schedule, or it was removed; it is created again from what this \
                             replica last saw, so a later pause or run is forgotten");
}

pub(crate) fn ledger_ahead(name: &LeaseName, through: Slot) {
    warn!(schedule = %name, %through, "the ledger is ahead of this host's clock, and no slot runs here until then; if the clock \
                                       is right, reset the ledger with `leasehold schedule remove`");
}

pub(crate) fn slots_skipped(name: &LeaseName, first: Slot, last: Slot, count: u64, outcome: &SlotOutcome) {
    warn!(lease = %name, %first, %last, count, outcome = outcome.as_str(), "slots not run");
}

pub(crate) fn schedule_request_failed(name: &LeaseName, error: &dyn fmt::Display) {
    warn!(schedule = %name, %error, "no slot can be run now; retrying");
}

pub(crate) fn roster_request_failed(name: &LeaseName, error: &dyn fmt::Display) {
    debug!(lease = %name, %error, "the roster could not be read or written; leadership may be distributed less evenly \
                                   among the candidates");
}

pub(crate) fn inbox_failed(error: &dyn fmt::Display) {
    debug!(%error, "the inbox could not be opened; messages from other replicas are not read until it is");
}

pub(crate) fn message_lost(
    incidents: &Incidents,
    message: &Message,
    to: &ReplicaId,
    error: &dyn fmt::Display,
) {
    warn_or_count!(incidents, message.lease, cause: error, "a message was not sent; a handoff may take longer or fail", kind = &*message.kind, %to, %error);
}

pub(crate) fn message_unsent(lease: &LeaseName) {
    debug!(%lease, "a message was not sent, because the node has ended");
}

pub(crate) fn message_unreadable(message: &Message, why: &dyn fmt::Display) {
    warn!(lease = %message.lease, kind = &*message.kind, from = %message.from, %why, "a message was ignored");
}

pub(crate) fn message_ignored(kind: &str, from: &ReplicaId) {
    debug!(kind, %from, "a message of an unknown kind was ignored");
}
