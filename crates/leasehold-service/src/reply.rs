//! [`Reply`], through which an actor answers a call, and the leader's state of that call.
//!
//! A [`Reply`] can be a field of a request. It travels as `null`. Serde passes no context to a field, so the
//! leader offers the call's port in a thread-local variable while it reads the request.
//!
//! The *port* is the untyped channel that carries the answer. A *cast* is a request that expects no answer,
//! and the *line* is the queue in which requests wait for the actor. A *term* is one period of leadership. A
//! *keyed* call is addressed to an entity (a virtual actor).

use crate::{
    CallError::{self, NotDelivered, Unknown},
    Peer, Reason,
    budget::{Budget, Charge, KeyPermit, KeyShares},
    limits::Limits,
    lock,
    wire::{self, Metadata},
};
use bytes::Bytes;
use leasehold_core::Grant;
use leasehold_runtime::extension::json;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, IgnoredAny, Unexpected},
};
use std::{
    cell::Cell,
    fmt, io,
    marker::PhantomData,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::Instant,
};

/// The handle through which an actor answers one call, like ractor's `RpcReplyPort`. If it is dropped unused,
/// the caller is told that the outcome is unknown.
///
/// The call counts against [`max_admitted_calls`](crate::NetworkBuilder::max_admitted_calls) until the
/// `Reply` is used or dropped. An [abandoned](Self::is_abandoned) call stops counting within a second.
///
/// You can pass a `Reply` to a task or another actor. Wherever it is, a graceful stop waits for it, up to the
/// [drain timeout](crate::NetworkBuilder::drain).
///
/// A [long poll](Self::long_poll) has different rules for its outcome, its limits and a graceful stop.
///
/// See the [crate's example](crate#examples) for an actor that replies.
pub struct Reply<T> {
    port: Option<Port>,
    value: PhantomData<fn(T)>,
}

impl<T> Reply<T> {
    const fn new(port: Port) -> Self {
        Self { port: Some(port), value: PhantomData }
    }

    /// Creates a reply that nobody waits for. Use it to [`tell`](crate::Proxy::tell) a request that has a
    /// `Reply` field.
    #[must_use]
    pub const fn none() -> Self {
        Self { port: None, value: PhantomData }
    }

    /// Sends the answer to the caller. If the lease is lost by now, or the value is too large or would not
    /// arrive as it is, like a NaN or `Some(None)`, the caller gets an error instead.
    pub fn send(self, value: T)
    where
        T: Serialize,
    {
        if let Some(port) = self.port {
            port.answer(|limit| wire::encode_reply(&value, limit));
        }
    }

    /// Returns whether nobody waits for the answer: the request is a [cast](Self::is_cast), its caller has
    /// gone, or it was refused. Unlike [`is_abandoned`](Self::is_abandoned), this ignores the deadline. If
    /// you keep replies, as for long polls, drop the closed ones.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.port.as_ref().is_none_or(Port::is_closed)
    }

    /// Returns whether the request is a cast. Its sender wants the work done, but no answer.
    #[must_use]
    pub fn is_cast(&self) -> bool {
        self.deadline().is_none()
    }

    /// Returns whether the request is a call whose caller has gone, or whose deadline has passed.
    /// Long-running work can check this to stop early.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.deadline().is_some_and(|deadline| self.is_closed() || Instant::now() >= deadline)
    }

    /// Returns roughly when the answer must be sent to arrive before the caller stops waiting, or `None` for
    /// a cast.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.call()?.deadline
    }

    /// Returns the identity of the caller, or `None` without mutual TLS. For a call within one network, the
    /// caller is this replica itself.
    #[must_use]
    pub fn peer(&self) -> Option<&Peer> {
        self.call()?.peer.as_ref()
    }

    /// Returns the value that the caller has set with [`Proxy::metadata`](crate::Proxy::metadata). The value
    /// is not verified.
    #[must_use]
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.call()?.metadata.as_ref()?.get(key)
    }

    /// Marks the call as a long poll: a call that waits for something to happen and has no side effects.
    ///
    /// A graceful stop does not wait for long polls. If the term ends before the answer is sent, the call
    /// counts as not delivered, and its proxy resends it to the next leader. The caller may thus see
    /// `NotDelivered` although the handler has run, so never mark a call that changes state.
    ///
    /// A long poll does not count against `max_admitted_calls`, so long polls cannot block the call that they
    /// are waiting for. It counts against [`max_buffered_bytes`](crate::NetworkBuilder::max_buffered_bytes)
    /// until it is abandoned. If this actor's long polls already use their share of that budget (at most a
    /// third), the call is refused as [`Overloaded`](Reason::Overloaded), and this reply is closed.
    ///
    /// A call to an entity is resent in the same way, but still counts against its usual limits, and a
    /// graceful stop still waits for it.
    #[must_use = "dropping a reply ends the call"]
    pub fn long_poll(mut self) -> Self {
        let Some(port) = &mut self.port else { return self };
        port.has_no_effect = true;
        let mut permits = lock(&port.call.permits);
        // A call to an entity keeps its permits, even if its handler declares it a long poll.
        if permits.key.is_none() {
            permits.release_drain_and_admission();
            let charge_result = port.charge_as_long_poll(&mut permits);
            if let Err(reason) = charge_result
                && let Some(answer_tx) = port.answer_tx.take()
            {
                let _ = answer_tx.send(Err(NotDelivered(reason)));
            }
        }
        drop(permits);
        self
    }

    fn call(&self) -> Option<&Call> {
        self.port.as_ref().map(|port| &*port.call)
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reply({})", self.call().map_or("none", |call| call.term.grant.name().as_str()))
    }
}

/// What the calls of one term share.
pub(crate) struct TermState {
    pub(crate) grant: Grant,
    /// The size limit of a request, a reply or an event.
    pub(crate) max_bytes: usize,
    /// The limits for each entity key.
    pub(crate) key_limits: Arc<KeyShares>,
    /// The share of the term's memory budget that long polls are charged to.
    long_poll_budget: Arc<Budget>,
    /// Whether admission has closed.
    pub(crate) is_closed: AtomicBool,
    /// Whether a stop has given up waiting for the admitted calls.
    pub(crate) is_overdue: AtomicBool,
    /// Whether a caller was left without an answer while `is_overdue` was set.
    pub(crate) has_cut_calls: AtomicBool,
}

impl TermState {
    pub(crate) fn new(grant: Grant, limits: &Limits, request_budget: &Arc<Budget>) -> Self {
        Self {
            grant,
            max_bytes: limits.message_bytes,
            key_limits: KeyShares::new(limits.admitted_calls),
            long_poll_budget: request_budget.share(),
            is_closed: false.into(),
            is_overdue: false.into(),
            has_cut_calls: false.into(),
        }
    }
}

/// One call at the leader. It lives until its message has left the mailbox, and its [`Reply`] is gone.
pub(crate) struct Call {
    pub(crate) term: Arc<TermState>,
    /// When the caller stops waiting. A cast has no deadline.
    pub(crate) deadline: Option<Instant>,
    pub(crate) peer: Option<Peer>,
    pub(crate) metadata: Option<Arc<Metadata>>,
    /// The budget for the unwritten replies of this lease on the caller's connection.
    pub(crate) reply_budget: Option<Arc<Budget>>,
    /// Whether the call was cancelled or refused when its message was already in the mailbox.
    pub(crate) is_withdrawn: AtomicBool,
    /// When the call was answered. The line reads this when the handler has returned. `None` for a call to an
    /// entity, which bypasses the line.
    pub(crate) answered_at: Option<Arc<OnceLock<Instant>>>,
    pub(crate) permits: Mutex<Permits>,
}

impl Call {
    /// Returns whether the caller's budget for unwritten replies has room. A local caller has no such limit.
    pub(crate) fn has_room_for_reply(&self) -> bool {
        self.reply_budget.as_ref().is_none_or(|budget| budget.has_room(1))
    }
}

/// The permits and the memory that a call holds.
#[derive(Default)]
pub(crate) struct Permits {
    /// The permit that makes a graceful stop wait for this call.
    pub(crate) drain: Option<OwnedSemaphorePermit>,
    /// The permit that counts against `max_admitted_calls`.
    pub(crate) admission: Option<OwnedSemaphorePermit>,
    /// The permit of a keyed call, which does not use `admission`.
    pub(crate) key: Option<KeyPermit>,
    /// The memory that is reserved for the request.
    pub(crate) request_charge: Option<Charge>,
}

impl Permits {
    /// Releases the permits that make the call count as admitted.
    pub(crate) fn release_drain_and_admission(&mut self) {
        self.drain = None;
        self.admission = None;
    }

    /// Releases the memory and the admission permit, which other calls may need.
    pub(crate) fn release_memory_and_admission(&mut self) {
        self.request_charge = None;
        self.admission = None;
    }
}

/// An encoded reply, with its charge on the budget for unwritten replies.
#[derive(Default)]
pub(crate) struct Answer {
    pub(crate) json: Bytes,
    pub(crate) charge: Option<Charge>,
}

/// The untyped sending half of a call's answer. Dropping it sends the caller an error.
pub(crate) struct Port {
    /// `None` for a cast, and once the answer is sent.
    answer_tx: Option<oneshot::Sender<Result<Answer, CallError>>>,
    pub(crate) call: Arc<Call>,
    /// Whether the call is known to have had no effect so far.
    pub(crate) has_no_effect: bool,
}

impl Port {
    pub(crate) fn new(call: Arc<Call>) -> (Self, oneshot::Receiver<Result<Answer, CallError>>) {
        let (answer_tx, answer_rx) = oneshot::channel();
        // Nobody waits for the answer to a cast.
        let answer_tx = if call.deadline.is_some() { Some(answer_tx) } else { None };
        (Self { answer_tx, call, has_no_effect: false }, answer_rx)
    }

    pub(crate) fn is_cast(&self) -> bool {
        self.call.deadline.is_none()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.answer_tx.as_ref().is_none_or(oneshot::Sender::is_closed)
    }

    /// Moves the memory charge of the call to the term's budget for long polls, and fails if that is full. If
    /// the caller has gone, the charge is only released.
    fn charge_as_long_poll(&self, permits: &mut Permits) -> Result<(), Reason> {
        let Some(charge) = permits.request_charge.take() else { return Ok(()) };
        if self.is_closed() {
            return Ok(());
        }
        let bytes = charge.bytes;
        // Release the old charge first, so that the request does not count twice.
        drop(charge);
        permits.request_charge = Some(self.call.term.long_poll_budget.reserve(bytes)?);
        Ok(())
    }

    /// Sends the answer, or an error if the lease is lost. `encode` is given the size limit of a message.
    ///
    /// Also records the time of the answer, and charges its size to the budget for unwritten replies.
    pub(crate) fn answer(mut self, encode: impl FnOnce(usize) -> Result<Bytes, Reason>) {
        if let Some(answered_at) = &self.call.answered_at {
            answered_at.get_or_init(Instant::now);
        }
        let Some(answer_tx) = self.answer_tx.take() else { return };
        if answer_tx.is_closed() {
            return;
        }
        let Call { term, reply_budget, .. } = &*self.call;
        let json = if term.grant.check().is_ok() { encode(term.max_bytes) } else { Err(Reason::LeaderLost) };
        let _ = answer_tx.send(match json {
            Ok(json) => {
                let charge = reply_budget.as_ref().map(|budget| budget.charge(json.len()));
                Ok(Answer { json, charge })
            }
            Err(reason) => Err(Unknown(reason)),
        });
    }

    /// Tells the caller that the call has failed without an effect.
    pub(crate) fn refuse(mut self, reason: Reason) {
        if let Some(answer_tx) = self.answer_tx.take() {
            let _ = answer_tx.send(Err(CallError::without_effect(reason)));
        }
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        let Some(answer_tx) = self.answer_tx.take() else { return };
        let term = &self.call.term;
        let is_lost = term.grant.check().is_err();
        let error = if self.has_no_effect && (is_lost || term.is_closed.load(Relaxed)) {
            NotDelivered(Reason::NotReady)
        } else if is_lost {
            Unknown(Reason::LeaderLost)
        } else {
            Unknown(Reason::NoReply)
        };
        let was_caller_waiting = answer_tx.send(Err(error)).is_ok();
        // Remember if a stop has cut this call off, so that the end of the term can warn about it.
        if was_caller_waiting && term.is_overdue.load(Relaxed) && lock(&self.call.permits).drain.is_some() {
            term.has_cut_calls.store(true, Relaxed);
        }
    }
}

/// What a [`Reply`] finds when it is deserialized on this thread.
enum PortOffer {
    /// No request is being decoded, so the reply belongs to no call.
    NotDecoding,
    /// A request is being decoded, and its first reply gets this port.
    Available(Port),
    /// A request is being decoded, but an earlier reply has taken its port.
    Unavailable,
}

thread_local! {
    /// Passes the port from [`decode_request`] to the [`Reply`] in the request.
    static OFFERED_PORT: Cell<PortOffer> = const { Cell::new(PortOffer::NotDecoding) };
    /// Set when this thread serializes the [`Reply`] of a withdrawn call. See [`is_withdrawn`].
    static SAW_WITHDRAWN: Cell<bool> = const { Cell::new(false) };
}

/// Reads a request, and gives `port` to the [`Reply`] in it. Returns the port if the request has no reply.
pub(crate) fn decode_request<T: serde::de::DeserializeOwned>(
    json: &[u8],
    port: Port,
) -> Result<(T, Option<Port>), Reason> {
    /// Clears the offer, even if decoding fails or panics.
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            OFFERED_PORT.set(PortOffer::NotDecoding);
        }
    }
    let reset = Reset;
    OFFERED_PORT.set(PortOffer::Available(port));
    let request = match json::parse(json) {
        Ok(request) => request,
        Err(error) => {
            // The search for the faulty field decodes the request again, and must not meet the offer.
            drop(reset);
            return Err(Reason::Malformed(json::mismatch::<T>(json, &error)));
        }
    };
    let unused_port = match OFFERED_PORT.replace(PortOffer::NotDecoding) {
        PortOffer::Available(port) => Some(port),
        PortOffer::NotDecoding | PortOffer::Unavailable => None,
    };
    Ok((request, unused_port))
}

/// Returns whether the [`Reply`] in a request belongs to a withdrawn call. The request's type is the user's,
/// so the reply is found by serializing it.
pub(crate) fn is_withdrawn(request: &impl Serialize) -> bool {
    SAW_WITHDRAWN.set(false);
    let _ = serde_json::to_writer(io::sink(), request);
    SAW_WITHDRAWN.get()
}

/// Writes `null`.
impl<T> Serialize for Reply<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.call().is_some_and(|call| call.is_withdrawn.load(Relaxed)) {
            SAW_WITHDRAWN.set(true);
        }
        serializer.serialize_none()
    }
}

/// Yields the reply to the call if the leader is decoding its request, and [`Reply::none`] anywhere else.
/// Fails for a second `Reply` in a request.
impl<'de, T> Deserialize<'de> for Reply<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Option::<IgnoredAny>::deserialize(deserializer)?;
        let port = match OFFERED_PORT.replace(PortOffer::NotDecoding) {
            PortOffer::NotDecoding => return Ok(Self::none()),
            PortOffer::Available(port) => Some(port),
            PortOffer::Unavailable => None,
        };
        OFFERED_PORT.set(PortOffer::Unavailable);
        let expected = "at most one `Reply` in a request";
        port.map(Self::new).ok_or_else(|| D::Error::invalid_value(Unexpected::Option, &expected))
    }
}
