//! The caller's side of a service: the proxy, which finds the leader and sends requests to it.
//!
//! ```text
//! Proxy ─► Target ─► Leases   who leads: one watch for one lease, or for all shards of a group
//!            │  └──► Client   where that replica is, and a `Pool` of connections to each process
//!            └─────► Route    a term that was found open; calls and events use it until it fails
//! ```
//!
//! # The path of a call
//! Files are named from this crate's `src`.
//!
//! | step | files |
//! |---|---|
//! | the proxy watches the lease, looks up the holder's address, and waits until its term is open | `proxy/leases.rs`, `proxy/client.rs`, `proxy/target.rs` |
//! | the request is sent, and again only if it is known not to be delivered | `proxy.rs`, `proxy/link.rs`, `proxy/payload.rs`, `proxy/pool.rs` |
//! | while the connection is silent, new calls wait, and another is dialled | `wire/liveness.rs`, `proxy/pool.rs`, `proxy/target.rs` |
//! | it joins the stream to that process | `proxy/stream.rs`, `wire/stream.rs`, `server/stream.rs` |
//! | it goes in parts when the link has room, and so does its reply | `wire/outbox.rs`, `wire/window.rs` |
//! | events take the same way, in a line of their own | `server/events.rs`, `proxy/events.rs` |
//! | the leader leaves out the events of keys that the process does not want | `proxy/keys.rs`, `wire/filter.rs`, `server/reader.rs` |
//! | the term admits it, ahead of any `Quiesce` | `server/grpc.rs`, `server.rs`, `server/admission.rs` |
//! | it waits in line until the actor is free, or is refused; a call to an entity waits only for its key | `server/line.rs` |

mod client;
mod events;
mod hints;
mod keys;
mod leases;
mod link;
mod locator;
mod partitioned;
mod payload;
mod pool;
mod relay;
mod sharded;
mod sleepers;
mod stream;
mod subscription;
mod target;

pub(crate) use client::Client;
pub use hints::{Hints, Listening};
pub(crate) use link::{ListenerOwner, probe_listener};
pub use partitioned::Partitioned;
pub use sharded::Sharded;
pub use subscription::{Credit, Event, Subscription};

use crate::{
    CallError::{self, NotDelivered, Unknown},
    Protocol, Reason, Reply, TARGET,
    keyed::{Header, check_name},
    limits::{DEFAULT_TIMEOUT, Limits},
    method::Descriptor,
    wire::{self, Envelope, Metadata},
};
use bytes::Bytes;
use http::Uri;
use leasehold_runtime::LeaseName;
use leases::Leases;
use locator::KeyLocator;
use payload::Payload;
use relay::Hub;
use serde::de::DeserializeOwned;
use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};
use target::{Settings, Target};
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{Instrument, Span, field::Empty};

/// Calls the actor that holds a lease, on whichever replica it runs. Created by
/// [`Network::proxy`](crate::Network::proxy).
///
/// Clones are cheap, and share the watch of the lease and the limit of pending calls. The leader is known
/// from that watch, so calls do not each query the store.
///
/// # Examples
/// With the `Counter` actor from the [crate's example](crate#examples):
///
/// ```
/// # use leasehold::service::prelude::*;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # enum Msg { Add(u64, Reply<u64>) }
/// # protocol!(Msg, name = "counter");
/// # struct Counter;
/// # impl Actor for Counter {
/// #     type Msg = Msg; type State = u64; type Arguments = ();
/// #     async fn pre_start(&self, _: ActorRef<Msg>, (): ()) -> Result<u64, BoxError> { Ok(0) }
/// #     async fn handle(&self, _: ActorRef<Msg>, msg: Msg, sum: &mut u64) -> Result<(), BoxError> {
/// #         let Msg::Add(n, reply) = msg; *sum += n; reply.send(*sum); Ok(())
/// #     }
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let replica = Replica::in_memory().await?;
/// # let election = replica.node.election("counter");
/// # replica.serve_actor(election, |_term, _events| (Counter, ())).await?;
/// let counter = replica.network.proxy::<Msg>("counter")?;
/// assert_eq!(counter.ask(|reply| Msg::Add(5, reply)).await?, 5);
///
/// // `tell` waits only until the request is queued.
/// counter.tell(Msg::Add(1, Reply::none())).await?;
/// assert_eq!(call!(counter, Msg::Add, 1)?, 7);
/// # Ok(())
/// # }
/// ```
pub struct Proxy<P> {
    /// The state that clones share for the lease, including its [`Target`].
    hub: Arc<Hub>,
    timeout: Duration,
    is_idempotent: bool,
    metadata: Option<Arc<Metadata>>,
    /// The key whose events `subscribe` returns, or `None` for all events.
    key: Option<Arc<str>>,
    protocol: PhantomData<fn(P)>,
}

/// How a request is sent: as a call with a reply, as a cast without one, or as a call to an entity's key.
#[derive(Clone, Copy)]
pub(crate) enum RequestKind<'a> {
    Call,
    Cast,
    Keyed(&'a Header),
}

/// The longest timeout of a call. A timeout is added to the present time, which `Duration::MAX` would
/// overflow, and is sent as 32 bits of milliseconds.
const MAX_TIMEOUT: Duration = Duration::from_hours(30 * 24);
/// The maximum number of retries of an idempotent or keyed call after an unknown outcome. Without a limit, a
/// request that crashes the actor would crash every leader.
const MAX_REPEATS: u32 = 3;

impl<P: Protocol> Proxy<P> {
    pub(crate) fn new(client: &Arc<Client>, name: LeaseName, limits: Limits) -> Self {
        let settings = Settings { protocol: Descriptor::of::<P>(), limits, budget: client.budget.clone() };
        Self::from_hub(Hub::new(Target::new(&Leases::one(client, &name), name, &settings), None))
    }

    const fn from_hub(hub: Arc<Hub>) -> Self {
        Self {
            hub,
            timeout: DEFAULT_TIMEOUT,
            is_idempotent: false,
            metadata: None,
            key: None,
            protocol: PhantomData,
        }
    }

    /// Returns a clone that uses `timeout` for each call. The timeout includes any time spent waiting for a
    /// leader.
    ///
    /// Defaults to 30 s. Values above 30 days are capped.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(MAX_TIMEOUT), ..self.clone() }
    }

    /// Returns a clone that retries a call whose outcome is unknown, up to three times within the timeout.
    /// Use it only for requests that are safe to run more than once.
    #[must_use]
    pub fn idempotent(&self) -> Self {
        Self { is_idempotent: true, ..self.clone() }
    }

    /// Returns a clone that attaches a key-value pair to each request. The actor reads it with
    /// [`Reply::metadata`]. Setting a key again replaces its value.
    ///
    /// If all pairs together exceed 4 KiB of JSON, calls are refused as [`Malformed`](Reason::Malformed).
    #[must_use]
    pub fn metadata(&self, key: impl Into<String>, value: impl Into<String>) -> Self {
        let mut clone = self.clone();
        Arc::make_mut(clone.metadata.get_or_insert_default()).0.insert(key.into(), value.into());
        clone
    }

    /// Sends a request and waits for the actor's answer.
    ///
    /// The closure `request` receives a [`Reply`] and returns the request that contains it:
    /// `orders.ask(|reply| Orders::Place(order, reply))`, or `orders.ask(Orders::Depth)`.
    /// [`call!`](crate::call) is short for it.
    ///
    /// The request is delivered at most once, unless the proxy is [`idempotent`](Self::idempotent). While
    /// there is no leader, the call waits for one. If each call or cast succeeds before you send the next,
    /// the actor receives them in that order.
    ///
    /// # Cancel safety
    /// If you drop the future, the request may or may not be handled. It is cancelled if it is still waiting
    /// for the actor.
    ///
    /// # Errors
    /// [`CallError`] says whether the request may have been handled.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        request: impl FnOnce(Reply<T>) -> P::Request,
    ) -> Result<T, CallError> {
        self.send(request(Reply::none()), RequestKind::Call, wire::decode).await
    }

    /// Like [`ask`](Self::ask), for a request without a [`Reply`], which is called a *cast*. It returns as
    /// soon as the leader has queued the request for its actor. The request is lost if the actor crashes or
    /// is killed before handling it.
    ///
    /// # Errors
    /// [`CallError`] says whether the request may have been handled.
    pub async fn tell(&self, request: P::Request) -> Result<(), CallError> {
        self.send(request, RequestKind::Cast, |_| Ok(())).await
    }

    /// Subscribes to the events of this and all later leaders. A proxy from [`Sharded::key`] subscribes to its
    /// key, like [`subscribe_to`](Self::subscribe_to). Any other gets all events, with or without a key.
    ///
    /// Once this method has returned, the subscriber receives every new event, or a [`Gap`](crate::Gap) in
    /// place of those that it missed. To track the actor's state, subscribe first and then request the
    /// current state.
    ///
    /// A subscriber that keeps up misses nothing in a handoff. If the new leader shuts down right after the
    /// handoff, it keeps listening so that subscribers can still connect. It waits until 3 s after the
    /// handoff, but for no more than half of its remaining shutdown timeout.
    ///
    /// # Errors
    /// If no leader is reached within the timeout, or the leader refuses this caller.
    pub async fn subscribe(&self) -> Result<Subscription<P::Event>, Reason> {
        self.join(self.key.as_deref()).await
    }

    /// Like [`subscribe`](Self::subscribe), for the events that are [published to](crate::Publisher::publish_to)
    /// `key`, and those that are [published](crate::Publisher::publish) to all.
    ///
    /// The events keep the [sequence numbers](Event::sequence) of their lease, so a jump in those is no sign of
    /// a loss. Only a [`Gap`](crate::Gap) is.
    ///
    /// # Cost
    /// The subscribers of keys share one stream, if their proxies are clones or come from the same [`Sharded`]
    /// or [`Partitioned`]. The leader filters that stream by hashes of their keys, and each subscriber drops the
    /// events of the others without decoding them. With 1,000 subscribed keys of one lease, the process still
    /// receives about 6% of the events of all other keys.
    ///
    /// # Errors
    /// Like [`subscribe`](Self::subscribe), and [`Reason::Malformed`] unless the key has 1 to 200 bytes and no
    /// NUL.
    pub async fn subscribe_to(&self, key: &str) -> Result<Subscription<P::Event>, Reason> {
        check_name("key", key).map_err(Reason::Malformed)?;
        self.join(Some(key)).await
    }

    async fn join(&self, key: Option<&str>) -> Result<Subscription<P::Event>, Reason> {
        let start = KeyLocator::new(&self.hub, key).join(self.timeout).await?;
        Ok(Subscription::new(start, key))
    }

    pub(crate) async fn subscribe_to_entity(&self, key: &str) -> Result<Subscription<P::Event>, Reason> {
        let start = KeyLocator::new(&self.hub, Some(key)).join(self.timeout).await?;
        Ok(Subscription::of_entity(start, self.hub.clone(), key.into()))
    }

    /// Returns a clone that calls only the lease whose events `subscription` reads.
    pub(crate) fn beside(&self, subscription: &Subscription<P::Event>) -> Self {
        Self { hub: Hub::new(subscription.target().clone(), None), ..self.clone() }
    }

    /// Encodes and sends a request within the proxy's limits, and decodes the reply with `decode_reply`.
    pub(crate) async fn send<T>(
        &self,
        request: P::Request,
        request_kind: RequestKind<'_>,
        decode_reply: fn(&[u8]) -> Result<T, Reason>,
    ) -> Result<T, CallError> {
        let target = &*self.hub.target;
        let started_at = Instant::now();
        // The braces move the request, so that it is freed before the call waits.
        let encode_result = wire::encode_message(&{ request }, target.limits.message_bytes);
        let method = target.protocol.method(encode_result.as_deref().unwrap_or_default());

        let span = tracing::info_span!(
            target: TARGET, "service.call",
            lease = %target.name, outcome = Empty,
            otel.kind = "client", otel.name = method.span_name(),
            rpc.system.name = "leasehold", rpc.method = %method,
            server.address = Empty, server.port = Empty,
            otel.status_code = Empty, otel.status_description = Empty, "error.type" = Empty,
        );
        let mut outcome_guard = OutcomeGuard {
            leases: &target.leases,
            span: &span,
            method: method.name,
            started_at,
            result: None,
        };
        let trace = target.leases.client.instruments.context_of(&span);
        let is_cast = matches!(request_kind, RequestKind::Cast);
        // `deliver` sets `wait` for each attempt, from the time that is left.
        let envelope = Envelope { is_cast, wait: Duration::ZERO, trace, metadata: self.metadata.clone() };

        let delivery = async {
            let json = encode_result.map_err(NotDelivered)?;
            let charge = target.budget.reserve(json.len()).map_err(NotDelivered)?;
            // A keyed call counts against the limit of its key, and any other against that of the proxy. The
            // permits are declared here so that they are held until the reply has arrived.
            let _key_permit;
            let _pending_permit;
            match request_kind {
                RequestKind::Keyed(header) => {
                    _key_permit = target.keys.enter(&header.key, &charge).map_err(NotDelivered)?;
                }
                RequestKind::Call | RequestKind::Cast => {
                    _pending_permit =
                        target.pending.try_acquire().map_err(|_| NotDelivered(Reason::Overloaded))?;
                }
            }
            let reply = deliver(
                &self.hub,
                self.is_idempotent,
                json,
                request_kind,
                envelope,
                started_at + self.timeout,
                &span,
            )
            .await?;
            decode_reply(&reply).map_err(Unknown)
        };

        // The future is boxed, to keep the caller's own future small.
        let result = Box::pin(delivery.instrument(span.clone())).await;
        outcome_guard.result = Some(result.as_ref().map(drop).map_err(CallError::clone));
        result
    }
}

/// Sends a request to the current leader, and retries until `deadline` for as long as that is safe.
///
/// An attempt that was not delivered is always safe to repeat. One whose outcome is unknown is repeated only
/// if the call is idempotent, or if it is keyed, since entities deduplicate calls by their id. After such an
/// attempt, any final error is `Unknown`, because that attempt may have had an effect.
async fn deliver(
    hub: &Arc<Hub>,
    is_idempotent: bool,
    request: Bytes,
    request_kind: RequestKind<'_>,
    mut envelope: Envelope,
    deadline: Instant,
    span: &Span,
) -> Result<Bytes, CallError> {
    let mut unknown_outcomes = 0;
    let max_repeats =
        if is_idempotent || matches!(request_kind, RequestKind::Keyed(_)) { MAX_REPEATS } else { 0 };
    let key = if let RequestKind::Keyed(header) = request_kind { Some(&*header.key) } else { None };
    let mut locator = KeyLocator::new(hub, key);
    let reason = loop {
        let payload = Payload::new(match request_kind {
            RequestKind::Keyed(header) => {
                header.append_to(&request, unknown_outcomes > 0).map_err(NotDelivered)?
            }
            RequestKind::Call | RequestKind::Cast => request.clone(),
        });

        let route_result = timeout_at(deadline, locator.hub().target.route_for_call()).await;
        let route = match route_result {
            Ok(Ok(route)) if Instant::now() < deadline => route,
            Ok(Err(reason)) => {
                let is_redirected = locator.follow(&reason, deadline).await;
                if is_redirected {
                    continue;
                }
                break reason;
            }
            // The deadline has passed before the request could be sent.
            _ => {
                let target = &locator.hub().target;
                if key.is_some() {
                    target.on_keyed_timeout();
                }
                break target.wait_reason();
            }
        };

        let target = &locator.hub().target;
        envelope.set_timeout(deadline - Instant::now());
        if let Some(address) = route.link.address() {
            record_server_address(span, address);
        }

        let error = tokio::select! {
            biased;
            answer = route.link.call(&envelope, &payload) => match answer {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            },
            () = target.wait_for_next_term(route.fence()) => payload.abandon(Reason::LeaderLost),
            () = sleep_until(deadline) => payload.abandon(Reason::Timeout),
        };

        // Decide whether the failed attempt may be repeated.
        if error.is_unknown() {
            unknown_outcomes += 1;
        }
        let reason = error.reason();
        if is_route_failure(reason) {
            target.on_route_failed(&route, reason.clone());
        } else if key.is_some() && matches!(reason, Reason::Timeout) {
            target.on_keyed_timeout();
        }
        let is_redirected = locator.follow(reason, deadline).await;
        if is_redirected {
            continue;
        }
        if !reason.is_transient() || unknown_outcomes > max_repeats {
            break reason.clone();
        }
    };
    Err(if unknown_outcomes > 0 { Unknown(reason) } else { CallError::without_effect(reason) })
}

fn record_server_address(span: &Span, address: &Uri) {
    if !span.is_disabled() {
        span.record("server.address", address.host().map(|host| host.trim_matches(['[', ']'])));
        span.record("server.port", address.port_u16().map(i64::from));
    }
}

/// Returns whether a failed attempt calls for a new route to the leader. A timeout or a dropped reply does
/// not, because it may concern only this one call.
const fn is_route_failure(reason: &Reason) -> bool {
    reason.is_transient() && !matches!(reason, Reason::Timeout | Reason::NoReply)
}

/// Records the outcome of a call in its span and in the metrics. This happens on drop, so that cancelled
/// calls count too.
struct OutcomeGuard<'a> {
    leases: &'a Leases,
    span: &'a Span,
    method: Option<&'static str>,
    started_at: Instant,
    /// `None` until the call has ended. If it is still `None` on drop, the call was cancelled.
    result: Option<Result<(), CallError>>,
}

impl Drop for OutcomeGuard<'_> {
    fn drop(&mut self) {
        let Self { leases, span, method, started_at, .. } = *self;
        let (outcome, error) = match &self.result {
            Some(Ok(())) => ("ok", None),
            Some(Err(error)) => {
                crate::record_error(span, error);
                let outcome = match error {
                    NotDelivered(_) => "not-delivered",
                    Unknown(_) => "unknown",
                    CallError::Failed(_) => "failed",
                };
                (outcome, Some(error.reason().kind()))
            }
            None => {
                span.record("error.type", crate::CANCELLED);
                span.record("otel.status_code", "ERROR");
                span.record("otel.status_description", "the caller has dropped the call");
                ("unknown", Some(crate::CANCELLED))
            }
        };
        span.record("outcome", outcome);
        leases.client.instruments.call_ended(&leases.label, method, outcome, error, started_at.elapsed());
    }
}

impl<P> Clone for Proxy<P> {
    fn clone(&self) -> Self {
        Self { hub: self.hub.clone(), metadata: self.metadata.clone(), key: self.key.clone(), ..*self }
    }
}

impl<P> fmt::Debug for Proxy<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({})", self.hub.target.name)
    }
}
