//! The caller's side.
//!
//! ```text
//! Proxy ─► Target ─► Leases   who leads: one watch for one lease, or for all shards of a group
//!            │  └──► Client   where that replica is, and one connection to each process
//!            └─────► Route    a term that was found open; calls and events use it until it fails
//! ```

mod client;
mod leases;
mod link;
mod relay;
mod sharded;
mod subscription;
mod target;

pub(crate) use client::{Client, address_roster};
pub use sharded::Sharded;
pub use subscription::{Credit, Event, Subscription};

use crate::{
    CallError::{self, NotDelivered, Unknown},
    Protocol, Reason, TARGET,
    wire::{self, Envelope},
};
use bytes::Bytes;
use leasehold::{LeaseName, observe::Measurement, store::TraceContext};
use leases::Leases;
use link::Payload;
use relay::Hub;
use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};
use target::Target;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{Instrument, Span, field::Empty};

/// Calls the actor that holds a lease, on whichever replica it runs. Created by [`Network::proxy`](crate::Network::proxy).
///
/// Clones are cheap, and share the watch of the lease and the limit of pending calls. A call costs no request to the store.
pub struct Proxy<P> {
    hub: Arc<Hub>,
    timeout: Duration,
    is_idempotent: bool,
    protocol: PhantomData<fn(P)>,
}

/// Outlasts a takeover at the default ttl.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const LONGEST_TIMEOUT: Duration = Duration::from_hours(30 * 24);
/// How often an idempotent call is repeated. Without a limit, a request that crashes the actor would crash every leader.
const REPEATS: u32 = 3;

impl<P: Protocol> Proxy<P> {
    pub(crate) fn new(client: &Arc<Client>, name: LeaseName) -> Self {
        Self::to(Hub::new(Target::new(&Leases::one(client, &name), name, P::VERSION)))
    }

    const fn to(hub: Arc<Hub>) -> Self {
        Self { hub, timeout: DEFAULT_TIMEOUT, is_idempotent: false, protocol: PhantomData }
    }

    /// A clone with another time limit for each call, which includes the wait for a leader. Default: 30 s. More than 30
    /// days count as 30 days.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(LONGEST_TIMEOUT), ..self.clone() }
    }

    /// A clone for requests that may run more than once. It repeats a call whose outcome is unknown, up to three times
    /// within the timeout.
    #[must_use]
    pub fn idempotent(&self) -> Self {
        Self { is_idempotent: true, ..self.clone() }
    }

    /// Sends a request, and waits for the actor's answer. The request is delivered at most once. While there is no leader,
    /// the call waits for one.
    ///
    /// Successful calls and casts that are awaited in turn are delivered in that order. If you drop the future, the outcome
    /// is unknown.
    ///
    /// # Errors
    /// [`CallError`] says whether the request may have been handled.
    pub async fn call(&self, request: P::Request) -> Result<P::Reply, CallError> {
        self.send(request, false, wire::decode).await
    }

    /// Like [`call`](Self::call), but returns as soon as the request is in the actor's mailbox. It is lost if the actor
    /// crashes or is killed before its turn.
    ///
    /// # Errors
    /// [`CallError`] says whether the request may have been handled.
    pub async fn cast(&self, request: P::Request) -> Result<(), CallError> {
        self.send(request, true, |_| Ok(())).await
    }

    /// Subscribes to the events of this and all later leaders. Every event that is published after this has returned is
    /// received, or covered by a [`Gap`](crate::Gap). So subscribe first, and then call for the present state.
    ///
    /// # Errors
    /// If no leader is reached within the timeout, or the leader refuses this caller.
    pub async fn subscribe(&self) -> Result<Subscription<P::Event>, Reason> {
        let relay = tokio::time::timeout(self.timeout, Box::pin(self.hub.join())).await;
        relay.unwrap_or_else(|_| Err(self.hub.target.obstacle())).map(Subscription::new)
    }

    async fn send<T>(
        &self,
        request: P::Request,
        is_cast: bool,
        read: fn(&[u8]) -> Result<T, Reason>,
    ) -> Result<T, CallError> {
        let leases = &*self.hub.target.leases;
        let span = tracing::info_span!(
            target: TARGET, "service.call",
            lease = %self.hub.target.name, outcome = Empty, otel.kind = "client", otel.status_code = Empty,
        );
        let mut report = Report { leases, span: &span, began: Instant::now(), outcome: "unknown" };
        let (deadline, trace) = (report.began + self.timeout, leases.client.instruments.context_of(&span));
        let sent = async move {
            let _place = leases.pending.try_acquire().map_err(|_| NotDelivered(Reason::Overloaded))?;
            let request =
                wire::encode(&{ request }, leases.client.limits.message_bytes).map_err(NotDelivered)?;
            let _bytes = leases.client.budget.reserve(request.len()).map_err(NotDelivered)?;
            read(&self.deliver(request, is_cast, trace, deadline).await?).map_err(Unknown)
        };
        // Boxed, so that the handlers of callers stay small.
        let result = Box::pin(sent.instrument(span.clone())).await;
        report.outcome = match &result {
            Ok(_) => "ok",
            Err(NotDelivered(_)) => "not-delivered",
            Err(Unknown(_)) => "unknown",
        };
        result
    }

    async fn deliver(
        &self,
        request: Bytes,
        is_cast: bool,
        trace: TraceContext,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let mut envelope = Envelope { is_cast, wait: Duration::ZERO, trace };
        let mut unknown = 0;
        let reason = loop {
            let route = match timeout_at(deadline, self.hub.target.route_for_call()).await {
                Ok(Ok(route)) if Instant::now() < deadline => route,
                Ok(Err(reason)) => break reason,
                _ => break self.hub.target.obstacle(),
            };
            // The rest is for the answer, or for the refusal to arrive.
            envelope.wait = (deadline - Instant::now()) * 3 / 4;
            let payload = Payload::new(request.clone());
            let error = tokio::select! {
                biased;
                answer = route.link.call(&envelope, &payload) => match answer {
                    Ok(reply) => return Ok(reply),
                    Err(error) => error,
                },
                () = self.hub.target.superseded(route.fence()) => payload.abandon(Reason::LeaderLost),
                () = sleep_until(deadline) => payload.abandon(Reason::Timeout),
            };
            unknown += u32::from(matches!(error, Unknown(_)));
            let reason = error.reason();
            if reason.is_transient() && !matches!(reason, Reason::Timeout | Reason::NoReply) {
                self.hub.target.failed(&route, reason.clone());
            }
            if !reason.is_transient() || unknown > REPEATS * u32::from(self.is_idempotent) {
                break reason.clone();
            }
        };
        Err(if unknown > 0 { Unknown(reason) } else { NotDelivered(reason) })
    }
}

/// Reports the outcome of a call, also of one that is dropped.
struct Report<'a> {
    leases: &'a Leases,
    span: &'a Span,
    began: Instant,
    outcome: &'static str,
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        let Self { leases, span, began, outcome } = *self;
        span.record("outcome", outcome);
        if outcome != "ok" {
            span.record("otel.status_code", "ERROR");
        }
        leases.client.instruments.record(&Measurement::Call {
            lease: &leases.label,
            outcome,
            took: began.elapsed(),
        });
    }
}

impl<P> Clone for Proxy<P> {
    fn clone(&self) -> Self {
        Self { hub: self.hub.clone(), ..*self }
    }
}

impl<P> fmt::Debug for Proxy<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({})", self.hub.target.name)
    }
}
