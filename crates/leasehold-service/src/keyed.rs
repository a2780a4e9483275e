//! Calls and events that are addressed to one key of a shard. Entities are built on them.
//!
//! An *entity* is a virtual actor, and a *turn* is one run of its handler. A *receipt* is the stored reply to
//! a call, which is returned if the call is repeated. A *watch* is a call whose caller then reads exactly the
//! events that follow the reply. A *mark* is an internal control message among the events.
//!
//! Replicas of different releases exchange the following formats, so changes must be backward compatible:
//!
//! - A keyed call is the JSON of the request, a line feed, and a [`Header`].
//! - A keyed event is the key as a JSON string, and then the JSON of the event. An event without a key is only
//!   its JSON, and is for the subscribers of all keys.
//! - A mark is an event whose key ends with a NUL, which an entity's key cannot contain.
//! - The reply to a watch is followed by a line feed and a [`Position`].

use crate::{
    CallError, Event, Protocol, Reason,
    budget::{Budget, Charge},
    limits::{DEFAULT_TIMEOUT, Limits},
    lock,
    method::Descriptor,
    reply::{self, Answer, Call, Port, TermState},
    wire::{self, prefix::MAX_NAME_BYTES},
};
use bytes::Bytes;
use leasehold_core::{AttemptId, Claim, GrantWriter, Moment};
use leasehold_runtime::{
    Fence, LeaseName, ReplicaId, TokioClock,
    extension::{Handler, Instruments},
};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use std::{borrow::Cow, fmt, sync::Arc};
use tokio::{sync::oneshot, time::Instant};

/// The capacity to reserve for the JSON of a header, in addition to its key and call id.
const HEADER_OVERHEAD: usize = 64;

/// The header that follows the request of a keyed call.
#[derive(Clone, Serialize, Deserialize)]
pub struct Header {
    /// The key of the entity.
    #[serde(deserialize_with = "deserialize_arc_str")]
    pub key: Arc<str>,
    /// The call id, under which the receipt of the call is stored.
    #[serde(deserialize_with = "deserialize_arc_str")]
    pub id: Arc<str>,
    /// Whether an earlier attempt may have run, in which case its reply may already be stored.
    pub attempt: Attempt,
    /// Whether the call is a watch: its turn must have no effect, and its reply gets a position.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub watch: bool,
}

/// Deserializes a string straight into its `Arc`. Serde would copy it into a `String` first.
fn deserialize_arc_str<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
    #[derive(Deserialize)]
    struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

    Text::deserialize(deserializer).map(|text| text.0.into())
}

/// Whether an earlier attempt of a keyed call can have had an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Attempt {
    /// The proxy generated the call id, and no earlier attempt can have had an effect.
    First,
    /// The proxy generated the call id, and the outcome of an earlier attempt is unknown.
    Repeated,
    /// The user chose the call id, so any process may have sent it before.
    Once,
}

impl Header {
    fn check(&self) -> Result<(), Reason> {
        check_name("key", &self.key).and_then(|()| check_name("call id", &self.id)).map_err(Reason::Malformed)
    }

    /// Returns `request` with this header appended. `is_repeated` says whether the outcome of an earlier
    /// attempt is unknown.
    pub(crate) fn append_to(&self, request: &[u8], is_repeated: bool) -> Result<Bytes, Reason> {
        if is_repeated && self.attempt == Attempt::First {
            Self { attempt: Attempt::Repeated, ..self.clone() }.encode_call(request)
        } else {
            self.encode_call(request)
        }
    }

    fn encode_call(&self, request: &[u8]) -> Result<Bytes, Reason> {
        self.check()?;
        let mut call = Vec::with_capacity(request.len() + self.key.len() + self.id.len() + HEADER_OVERHEAD);
        call.extend_from_slice(request);
        call.push(b'\n');
        serde_json::to_writer(&mut call, self).map_err(|error| Reason::Malformed(error.to_string()))?;
        Ok(call.into())
    }
}

/// This leaves out the key, which may be a secret.
impl fmt::Debug for Header {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Header")
    }
}

/// Checks that an entity kind, a key or a call id has 1 to 200 bytes, and no NUL, which PostgreSQL cannot
/// store in a text. `what` names the value in the error.
pub fn check_name(what: &str, name: &str) -> Result<(), String> {
    match name.len() {
        1..=MAX_NAME_BYTES if name.contains('\0') => Err(format!("the {what} contains a NUL")),
        1..=MAX_NAME_BYTES => Ok(()),
        bytes => Err(format!("the {what} has {bytes} bytes, but must have 1 to {MAX_NAME_BYTES}")),
    }
}

/// A [`Handler`] of keyed calls.
pub trait KeyedHandler: Handler {
    /// Handles a call on its caller's task, without a mailbox.
    fn handle(self: Arc<Self>, header: Header, call: KeyedCall);

    /// Called when admission closes. The term then waits for the answers to the admitted calls.
    fn on_close(&self) {}
}

/// The position of a reply in the event sequence of its lease.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Position {
    pub(crate) fence: Fence,
    pub(crate) next_event: u64,
}

impl Position {
    /// Returns whether `event` was published after the reply.
    ///
    /// This relies on fencing tokens that only grow. If a restored store issues old tokens again, subscribers
    /// are warned by a [`Gap`](crate::Gap).
    #[must_use]
    pub fn precedes<T>(self, event: &Event<T>) -> bool {
        (event.fence, event.sequence) >= (self.fence, self.next_event)
    }

    /// Encodes the answer to a watch: `reply`, followed by this position.
    pub(crate) fn append_to(self, reply: &[u8]) -> Bytes {
        [reply, b"\n", &serde_json::to_vec(&self).unwrap_or_default()].concat().into()
    }

    /// Decodes the answer to a watch into its reply and its position.
    pub(crate) fn split<T: DeserializeOwned>(answer: &[u8]) -> Result<(T, Self), Reason> {
        let lacks_position = || Reason::Malformed("the answer to a watch has no position".into());
        let separator = answer.iter().rposition(|byte| *byte == b'\n').ok_or_else(lacks_position)?;
        let position = wire::decode(&answer[separator..]).map_err(|_| lacks_position())?;
        Ok((wire::decode(&answer[..separator])?, position))
    }
}

/// A keyed call at the leader. If its term ends before [`begin`](Self::begin), it goes to the next leader.
pub struct KeyedCall {
    request: Vec<u8>,
    port: Port,
    deadline: Instant,
    /// Measures the wait until the call is admitted or refused.
    wait: Option<KeyedWait>,
    /// The charge of a reply that waits for its commit.
    reply_charge: Option<Charge>,
}

impl KeyedCall {
    /// Splits `body` into header and request, and counts the call against the limits of its key.
    pub(crate) fn new(body: &[u8], mut port: Port) -> Result<(Header, Self), Reason> {
        let why = "the leader serves entities; call them through `Entities`";
        let not_keyed = || Reason::Malformed(why.into());
        let separator = body.iter().rposition(|byte| *byte == b'\n').ok_or_else(not_keyed)?;
        let deadline = port.call.deadline.ok_or_else(not_keyed)?;
        let header: Header = wire::decode(&body[separator + 1..])?;
        header.check()?;

        let mut permits = lock(&port.call.permits);
        permits.key = match &permits.request_charge {
            Some(charge) => Some(port.call.term.key_limits.enter(&header.key, charge)?),
            None => None,
        };
        drop(permits);

        // Until `begin`, it is safe for the caller to send the call to the next leader.
        port.has_no_effect = true;
        Ok((
            header,
            Self { request: body[..separator].to_vec(), port, deadline, wait: None, reply_charge: None },
        ))
    }

    pub(crate) fn with_wait(self, wait: KeyedWait) -> Self {
        Self { wait: Some(wait), ..self }
    }

    /// Creates a standalone call for testing a handler. The call needs no caller, header or real lease. It
    /// has the default limits.
    pub fn detached(request: &impl Serialize) -> Result<Self, Reason> {
        let request = wire::encode(request, Limits::DEFAULT.message_bytes)?.into();
        let name = LeaseName::new("test").expect("a valid name");
        let replica = ReplicaId::new("test").expect("a valid id");
        let claim = Claim { name, replica, attempt: AttemptId::random(), fence: Fence::FIRST };
        let grant = GrantWriter::new(claim, Moment::from_nanos(u64::MAX), Arc::new(TokioClock::new()));
        let deadline = Instant::now() + DEFAULT_TIMEOUT;
        let call = Call {
            term: Arc::new(TermState::new(grant.grant().clone(), &Limits::DEFAULT, &Budget::new(0))),
            deadline: Some(deadline),
            peer: None,
            metadata: None,
            reply_budget: None,
            is_withdrawn: false.into(),
            answered_at: None,
            permits: std::sync::Mutex::default(),
        };
        let (port, _) = Port::new(Arc::new(call));
        Ok(Self { request, port, deadline, wait: None, reply_charge: None })
    }

    /// Returns the name of the request's variant, if its JSON begins with one.
    #[must_use]
    pub fn variant<P: Protocol>(&self) -> Option<&'static str> {
        Descriptor::of::<P>().method(&self.request).name
    }

    /// Returns when the caller stops waiting.
    #[must_use]
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns whether the caller is gone.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.port.is_closed()
    }

    /// Decodes the request. If it contains a [`Reply`](crate::Reply), the answer goes to the returned
    /// [`HeldReply`], and not to the caller.
    pub fn request<T: DeserializeOwned>(&self) -> Result<(T, Option<HeldReply>), Reason> {
        let (port, answer_rx) = Port::new(self.port.call.clone());
        let (request, unused_port) = reply::decode_request(&self.request, port)?;
        let has_reply = unused_port.is_none();
        let held_reply = if has_reply {
            Some(HeldReply(answer_rx))
        } else {
            // The receiver is dropped before the unused port, which would otherwise count as a call that was
            // cut off.
            drop(answer_rx);
            None
        };
        Ok((request, held_reply))
    }

    /// Records in the metrics that the call is queued behind others for its key.
    pub fn queue(&mut self) {
        if let Some(wait) = &mut self.wait {
            wait.queue();
        }
    }

    /// Records in the metrics that the call was admitted.
    pub fn admit(&mut self) {
        self.end_wait(None);
    }

    /// Records the end of the wait in the metrics, by dropping the [`KeyedWait`]. Later uses do nothing.
    fn end_wait(&mut self, refusal: Option<&'static str>) {
        if let Some(mut wait) = self.wait.take() {
            wait.refusal = refusal;
        }
    }

    /// Returns whether the caller's budget for unread replies has room for another.
    #[must_use]
    pub fn has_room_for_reply(&self) -> bool {
        self.port.call.has_room_for_reply()
    }

    /// Charges `bytes` to the caller's budget for unread replies, while the reply waits for its commit.
    pub fn hold_reply(&mut self, bytes: usize) {
        self.reply_charge = self.port.call.reply_budget.as_ref().map(|budget| budget.charge(bytes));
    }

    /// Records that the call may have an effect from now on.
    pub const fn begin(&mut self) {
        self.port.has_no_effect = false;
    }

    /// Sends the reply to the caller.
    pub fn answer(self, json: Bytes) {
        self.port.answer(|_| Ok(json));
    }

    /// Tells the caller that the call has had no effect. Unless the call was already admitted, also records
    /// the refusal in the metrics.
    pub fn refuse(mut self, reason: Reason) {
        self.end_wait(Some(if self.is_cancelled() { crate::CANCELLED } else { reason.kind() }));
        self.port.refuse(reason);
    }
}

impl fmt::Debug for KeyedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyedCall({})", self.port.call.term.grant.name())
    }
}

/// The instruments and the label with which the calls of a term are counted.
pub(crate) struct Metrics {
    pub(crate) instruments: Instruments,
    /// The name of the lease, or of its group.
    pub(crate) label: LeaseName,
}

/// Measures how long a keyed call waits for its turn. On drop, records the call as admitted or refused.
pub(crate) struct KeyedWait {
    metrics: Arc<Metrics>,
    arrived_at: Instant,
    is_queued: bool,
    /// The `error.type` to record, or `None` if the call was admitted. It starts as that of `NotReady`, so
    /// that a call which is dropped while it waits counts as refused.
    refusal: Option<&'static str>,
}

impl KeyedWait {
    pub(crate) const fn new(metrics: Arc<Metrics>, arrived_at: Instant) -> Self {
        Self { metrics, arrived_at, is_queued: false, refusal: Some(Reason::NotReady.kind()) }
    }

    fn queue(&mut self) {
        if !self.is_queued {
            self.is_queued = true;
            self.metrics.instruments.calls_waiting(&self.metrics.label, 1);
        }
    }
}

impl Drop for KeyedWait {
    fn drop(&mut self) {
        let Metrics { instruments, label } = &*self.metrics;
        if self.is_queued {
            instruments.calls_waiting(label, -1);
        }
        instruments.call_admission(label, self.refusal, self.arrived_at.elapsed());
    }
}

/// Receives what a handler sends to its [`Reply`](crate::Reply).
pub struct HeldReply(oneshot::Receiver<Result<Answer, CallError>>);

impl HeldReply {
    /// Returns the JSON that the handler has sent. Fails if it has not replied yet.
    pub fn take(mut self) -> Result<Bytes, Reason> {
        match self.0.try_recv() {
            Ok(answer) => answer.map(|answer| answer.json).map_err(|error| error.reason().clone()),
            Err(_) => Err(Reason::NoReply),
        }
    }
}

impl fmt::Debug for HeldReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HeldReply")
    }
}

#[test]
fn header_format_is_stable() {
    use Attempt::{First, Once};
    for (attempt, is_repeated, name) in
        [(First, false, "first"), (First, true, "repeated"), (Once, true, "once")]
    {
        for (watch, flag) in [(false, ""), (true, r#","watch":true"#)] {
            let call =
                Header { key: "a\n".into(), id: "7".into(), attempt, watch }.append_to(b"1", is_repeated);
            let header = format!(r#"{{"key":"a\n","id":"7","attempt":"{name}"{flag}}}"#);
            assert_eq!(call.unwrap(), format!("1\n{header}"));
        }
    }
}

#[test]
fn position_format_is_stable_and_required() {
    let answer = Position { fence: Fence::FIRST, next_event: 7 }.append_to(b"[\n]");
    assert_eq!(answer, "[\n]\n{\"fence\":1,\"next_event\":7}");
    assert_eq!(Position::split::<Vec<u8>>(&answer).map(|(_, position)| position.next_event), Ok(7));
    for reply in ["[]", "[\n]"] {
        assert!(
            Position::split::<Vec<u8>>(reply.as_bytes()).unwrap_err().to_string().contains("no position")
        );
    }
}
