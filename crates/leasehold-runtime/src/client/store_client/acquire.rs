//! Sends one acquire request to the store, and records its span and metrics.
//!
//! The request may carry the release of the lease's previous holder on this node. A grant that is slow to
//! arrive is renewed before the caller gets it.

use super::{PendingRelease, Shared, release::ReleaseTask};
use crate::{
    client::admission::Permit,
    observe::{failure::Failure, measurement::Measurement, spans::Traces},
};
use futures_util::future::{OptionFuture, join};
use leasehold_core::{
    Acquire, AcquireRequest, Fence, Granted, Moment, Renew, Renewal, TraceContext,
    internal::{forget, semaphore},
    store::ShareMode,
};
use std::{num::NonZeroU16, pin::pin, sync::Arc, time::Duration};
use tokio::sync::oneshot;
use tracing::{Instrument, Span};

/// A remote store's grant is renewed at once if the request took longer than `max(SLOW_GRANT, ttl / 3)`.
const SLOW_GRANT: Duration = Duration::from_secs(3);

/// An acquire request, with the settings for sending it.
#[derive(Debug)]
pub(crate) struct AcquireCall {
    pub(crate) request: AcquireRequest,
    pub(crate) mode: AcquireMode,
    /// The timeout of the request: the longest time for which a grant could be trusted.
    pub(crate) within: Duration,
    /// How long the store keeps the lease after its use, if not for ever.
    pub(crate) forget_after: Option<Duration>,
    /// The limit of the semaphore whose place the lease is.
    pub(crate) limit: Option<NonZeroU16>,
}

/// How a lease is asked for.
#[derive(Debug, Default)]
pub(crate) enum AcquireMode {
    /// Acquire the lease exclusively.
    #[default]
    Plain,
    /// Like `Plain`, but for an election. The request's span links to `link`.
    Candidate { link: TraceContext },
    /// Acquire only a lease that was never held. For a caller that has not read the list of waiters.
    IfNew,
    /// Begin or join a shared term.
    Shared(ShareMode),
    /// Acquire in one step with the release of the previous caller. The answer is held back until that caller
    /// has closed the channel, so that its events come before those of the next term.
    After(Box<PendingRelease>, oneshot::Receiver<()>),
}

impl AcquireMode {
    /// Returns the fencing token of the term whose release is sent with the request.
    pub(crate) fn released_term(&self) -> Option<Fence> {
        if let Self::After(release, _) = self { release.fence() } else { None }
    }

    /// Returns the mode for the next request, and leaves the mode for a retry in `self`. A retry keeps its
    /// conditions, but a release is sent only once.
    pub(crate) fn take_for_request(&mut self) -> Self {
        match self {
            Self::Candidate { link } => Self::Candidate { link: link.clone() },
            Self::IfNew => Self::IfNew,
            Self::Shared(mode) => Self::Shared(*mode),
            Self::Plain | Self::After(..) => std::mem::take(self),
        }
    }
}

/// The outcome of an acquire request.
#[derive(Debug)]
pub(crate) struct Acquired {
    /// The moment from which a grant's validity is counted: when the request was sent, or when the renewal of
    /// a slow grant was.
    pub(crate) sent: Moment,
    pub(crate) answer: Acquire,
    /// The trace context of the acquire. Everything later in the term belongs or links to it.
    pub(crate) trace: TraceContext,
}

/// Sends the request, and passes the answer to the store client. The answer is `None` if [`AcquireMode::IfNew`]
/// found a free lease that was held before.
pub(super) fn run(shared: Arc<Shared>, mut call: AcquireCall, permit: Permit) -> impl Future<Output = ()> {
    let AcquireCall { forget_after, limit, .. } = call;
    // An `async fn` would keep two copies of `call`.
    let request = async move {
        let task = AcquireTask::new(&shared, &mut call.request, &call.mode, call.within);
        let acquired = match std::mem::take(&mut call.mode) {
            AcquireMode::Plain | AcquireMode::Candidate { .. } => task.send(Precondition::None, permit).await,
            AcquireMode::IfNew => task.send(Precondition::NeverHeld, permit).await,
            AcquireMode::Shared(mode) => Some(Box::pin(task.share(mode, permit)).await),
            AcquireMode::After(release, reported_rx) => {
                return Box::pin(task.send_after(*release, reported_rx, permit)).await;
            }
        };
        task.report(acquired);
    };
    forget::after(forget_after, semaphore::with_limit(limit, request))
}

/// What must be true of a free lease for an exclusive request to take it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Precondition {
    None,
    NeverHeld,
}

/// An acquire request in progress, with its span.
struct AcquireTask<'a> {
    shared: &'a Shared,
    request: &'a AcquireRequest,
    within: Duration,
    span: Span,
    /// Whether the request is that of a hold whose name stays in the store for ever.
    is_lasting_hold: bool,
}

impl<'a> AcquireTask<'a> {
    /// Opens the span. It must be called within [`forget::after`].
    fn new(
        shared: &'a Shared,
        request: &'a mut AcquireRequest,
        mode: &AcquireMode,
        within: Duration,
    ) -> Self {
        let span = match mode {
            AcquireMode::Candidate { link } => shared.traces.acquire_for_election(request, link),
            _ => shared.traces.acquire(request),
        };
        let span_context = shared.traces.of(&span);
        if span_context.is_none() {
            shared.traces.on_span_missing();
        } else {
            // The record stores the acquire's own context, so that a successor can link to it.
            request.trace = span_context;
        }
        let is_lasting_hold = forget::time().is_none() && !matches!(mode, AcquireMode::Candidate { .. });
        Self { shared, request, within, span, is_lasting_hold }
    }

    /// Passes the answer to the store client.
    fn report(self, acquired: Option<Acquired>) {
        // The span ends before the term begins.
        drop(self.span);
        self.shared.on_acquire_done(self.request.attempt, acquired);
    }

    /// Sends an exclusive request. Returns `None` if the precondition is not met.
    async fn send(&self, precondition: Precondition, permit: Permit) -> Option<Acquired> {
        let store = &self.shared.store;
        let sent = self.shared.clock.now();
        let answer = {
            let call = pin!(async {
                if precondition == Precondition::NeverHeld {
                    store.acquire_new(self.request, self.within, permit).await
                } else {
                    Some(store.acquire(self.request, self.within, permit).await)
                }
            });
            call.instrument(self.span.clone()).await
        };
        let Some(answer) = answer else {
            self.span.record("outcome", "deferred");
            return None;
        };
        Some(self.finish(sent, answer).await)
    }

    /// Sends a request for shared access.
    async fn share(&self, mode: ShareMode, permit: Permit) -> Acquired {
        self.span.record("shared", true);
        let sent = self.shared.clock.now();
        let answer = self
            .shared
            .store
            .share(self.request, mode, self.within, permit)
            .instrument(self.span.clone())
            .await;
        self.finish(sent, answer).await
    }

    /// Sends the request together with the previous caller's release, or after it if the two cannot be
    /// combined. The answer is reported only after `reported_rx` signals that the previous caller has emitted its
    /// events.
    async fn send_after(self, release: PendingRelease, reported_rx: oneshot::Receiver<()>, permit: Permit) {
        let mut release = ReleaseTask::new(self.shared, release.into_request());
        let sent = self.shared.clock.now();
        let (release_answer, answer) =
            release.send_with(self.request, permit).instrument(self.span.clone()).await;
        let acquire = async {
            let _ = reported_rx.await;
            let acquired = match answer {
                Some(answer) => Some(self.finish(sent, answer).await),
                // The release went alone, so the acquire request is still to be sent.
                None => {
                    let permit = self.shared.store.admission().urgent_permit();
                    self.send(Precondition::None, permit).await
                }
            };
            self.report(acquired);
        };
        join(OptionFuture::from(release.finish(release_answer)), acquire).await;
    }

    /// Renews a grant that was slow to arrive, and records the answer in the span and the metrics.
    #[allow(clippy::manual_async_fn, reason = "an `async fn` would keep two copies of `answer`")]
    fn finish(&self, mut sent: Moment, mut answer: Acquire) -> impl Future<Output = Acquired> {
        async move {
            if self.is_lasting_hold {
                self.shared.lasting_names.count(&answer);
            }
            let Self { shared: Shared { store, clock, meters, traces, .. }, request, span, .. } = self;
            let took = clock.now().since(sent);

            // A grant is valid from when its request was sent, so a slow one may run out before its first
            // regular renewal. Renew it now, unless the store is local, which a time limit of zero indicates.
            let is_slow = took > SLOW_GRANT.max(request.ttl / 3);
            if let Acquire::Granted(granted) = &mut answer
                && is_slow
                && !store.time_limit().is_zero()
            {
                Box::pin(self.renew(&mut sent, granted).instrument(span.clone())).await;
            }

            let outcome = answer.as_str();
            span.in_scope(|| meters.record(&Measurement::Acquire { lease: &request.name, outcome, took }));
            span.record("outcome", outcome);
            record_details(span, traces, &answer);
            Acquired { sent, answer, trace: request.trace.clone() }
        }
    }

    /// Renews a grant. If that fails, the grant keeps its original deadline.
    async fn renew(&self, sent: &mut Moment, granted: &mut Granted) {
        let renewal_sent = self.shared.clock.now();
        let ttl = self.request.ttl;
        let renewal = [Renewal { claim: granted.claim.clone(), ttl }];
        if let [Renew::Renewed { remaining }] = &self.shared.store.renew(&renewal, ttl / 3).await[..] {
            *sent = renewal_sent;
            granted.remaining = *remaining;
        }
    }
}

/// Adds the error, the holder or the grant to the span of the request.
fn record_details(span: &Span, traces: &Traces, answer: &Acquire) {
    match answer {
        Acquire::Refused(error) | Acquire::Unknown(error) => {
            Failure::of_store(error).record(span);
        }
        Acquire::Held(held) => {
            span.record("holder", held.by.as_str()).record("holder_fence", held.fence.get().cast_signed());
        }
        Acquire::Granted(granted) => {
            span.record("fence", granted.claim.fence.get().cast_signed());
            span.record("predecessor", granted.predecessor.end_reason().as_str());
            if let Some(ended) = granted.predecessor.ended() {
                traces.link(span, &ended.trace);
            }
        }
    }
}
