//! The gRPC service `leasehold.v1.Service`. Replicas of the last release speak it with those of this one, so
//! changes must be backward compatible.
//!
//! | method | request | response |
//! |---|---|---|
//! | `Probe` | whether to wait for open admission | [`TermInfo`] |
//! | `Calls` | a [stream] of calls and casts | a stream of their answers |
//! | `Subscribe` | a [stream](stream#events) of receipts | a stream of the parts of [`Batch`]es |
//! | `Hint` | a [`Hint`]; the recipient's lease is the group | empty |
//!
//! Messages are JSON, except for the framing of a batch and of a stream of calls.
//!
//! A *term* is one period of leadership, under one fencing token. Its *admission* is open while it takes
//! calls. A *cast* is a request without a reply. A *receipt* acknowledges data, for congestion control.

pub(crate) mod filter;
pub(crate) mod liveness;
pub(crate) mod outbox;
pub(crate) mod prefix;
pub(crate) mod stream;
mod window;

use crate::{CallError, Reason};
use bytes::{Buf, BufMut, Bytes};
use leasehold_core::{AttemptId, TraceContext};
use leasehold_runtime::{Fence, LeaseName, ReplicaId, extension::json};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Code, Status, codec};

pub(crate) const PROBE: &str = "/leasehold.v1.Service/Probe";
pub(crate) const CALLS: &str = "/leasehold.v1.Service/Calls";
pub(crate) const SUBSCRIBE: &str = "/leasehold.v1.Service/Subscribe";
pub(crate) const HINT: &str = "/leasehold.v1.Service/Hint";

/// The lease name in a reachability check: a probe that only asks whether a process answers.
pub(crate) const REACHABILITY_CHECK: &str = "leasehold/knock";
/// The lease name in a reachability check that a process sends to itself.
pub(crate) const OWN_REACHABILITY_CHECK: &str = "leasehold/own-knock";

/// Header: the [`Recipient`].
pub(crate) const RECIPIENT: &str = "leasehold-recipient-bin";
/// Header of a stream: a random id of its caller's [outbox](outbox::Outbox). The connection cannot identify the
/// caller, because an HTTP/2 proxy may mix the streams of several callers.
pub(crate) const OUTBOX: &str = "leasehold-outbox-bin";
/// Header of a subscription: the first sequence number.
pub(crate) const FROM: &str = "leasehold-from";
/// Header of a subscription to some keys: the bits of its first [filter](filter::KeyFilter).
pub(crate) const FILTER: &str = "leasehold-filter-bin";

/// The largest [`Metadata`], as JSON.
pub(crate) const METADATA_BYTES: usize = 4 << 10;
/// The highest value of `max_message_bytes`.
pub(crate) const LARGEST_MESSAGE: usize = 32 << 20;
/// The target size of a batch of events. The last event may take the batch beyond it.
pub(crate) const BATCH_BYTES: usize = 64 << 10;
/// The size limit for reading a batch. It leaves room for a full batch that ends with the largest event.
pub(crate) const LARGEST_BATCH: usize = LARGEST_MESSAGE + 2 * BATCH_BYTES;
/// The most bytes that the keys of a hint may have, as JSON.
pub(crate) const HINT_BYTES: usize = 16 << 10;
/// How many streams one connection may have.
pub(crate) const MAX_STREAMS: u32 = 8192;
/// The bytes of one stream that may be in flight, in each direction.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
/// A leader pings after this much silence. Either end closes a connection if the silence lasts twice as long.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// The process and the term that a request is for. Any other process or term refuses the request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Recipient {
    pub(crate) process: AttemptId,
    pub(crate) lease: LeaseName,
    pub(crate) fence: Fence,
    /// The caller's version of the user's protocol.
    pub(crate) version: u32,
    /// The name of the protocol, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<String>,
}

impl Recipient {
    /// Addresses a process, for a hint or a reachability check. The fence and the version are placeholders.
    pub(crate) const fn without_term(process: AttemptId, lease: LeaseName) -> Self {
        Self { process, lease, fence: Fence::FIRST, version: 0, protocol: None }
    }
}

/// The options and the context that are sent with a request to the actor.
#[derive(Clone)]
pub(crate) struct Envelope {
    pub(crate) is_cast: bool,
    /// The caller's timeout in its wire encoding, which is 75% of the real value: 20 s is sent as 15 s.
    /// Release 0.2.0 sends and expects this encoding. [`Self::timeout`] recovers the real value.
    pub(crate) wait: Duration,
    pub(crate) trace: TraceContext,
    pub(crate) metadata: Option<Arc<Metadata>>,
}

impl Envelope {
    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        self.wait = Self::wait_for(timeout);
    }

    /// Converts a caller's timeout to the [`wait`](Self::wait) that is sent.
    pub(crate) fn wait_for(timeout: Duration) -> Duration {
        timeout * 3 / 4
    }

    /// The inverse of [`wait_for`](Self::wait_for).
    pub(crate) fn timeout_for(wait: Duration) -> Duration {
        wait * 4 / 3
    }

    /// Subtracts the time since `started_at` from the caller's timeout.
    pub(crate) fn subtract_elapsed(&mut self, started_at: Instant) {
        self.set_timeout(self.timeout().saturating_sub(started_at.elapsed()));
    }

    /// Returns how long the caller waits.
    pub(crate) fn timeout(&self) -> Duration {
        Self::timeout_for(self.wait)
    }
}

/// A caller's keys and values. They may be secrets, so there is no `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Metadata(pub(crate) BTreeMap<String, String>);

impl Metadata {
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub(crate) fn encode(&self) -> Result<Bytes, Reason> {
        let json = encode(self, usize::MAX)?;
        Self::check_size(json.len()).map(|()| json)
    }

    pub(crate) fn decode(json: &[u8]) -> Result<Self, Reason> {
        Self::check_size(json.len()).and_then(|()| decode(json))
    }

    fn check_size(bytes: usize) -> Result<(), Reason> {
        if bytes > METADATA_BYTES {
            return Err(Reason::Malformed(format!(
                "its metadata has {bytes} bytes, but may have {METADATA_BYTES}"
            )));
        }
        Ok(())
    }
}

/// When the leader answers a probe. On the wire, this is a boolean that is `true` for `UntilOpen`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeMode {
    /// At once, even if the term admits no calls.
    Immediate,
    /// When the term admits calls. The probe fails if that does not happen soon.
    UntilOpen,
}

/// The answer to a probe: the state of a term, and the features that its process supports.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TermInfo {
    /// The holder and the fencing token of the previous term, if they are known.
    pub(crate) predecessor: Option<(ReplicaId, Fence)>,
    /// Whether the previous worker has failed or was killed, and so may have left events unpublished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) follows_failure: bool,
    /// The sequence number that the term's next event will get.
    pub(crate) next_event: u64,
    /// The number of shards in the group, if the lease is a shard.
    pub(crate) shards: Option<u32>,
    /// The `traceparent` of the acquisition, for callers that have waited for the term.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trace: Option<String>,
    /// The limit of the term's latest `publish_within`, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) event_wait_ms: Option<u64>,
    #[serde(flatten)]
    pub(crate) features: Features,
    /// How long the probe has waited for open admission, in milliseconds. The rest of its time was the round
    /// trip.
    #[serde(default)]
    pub(crate) waited_ms: u64,
}

/// What a leader supports. A caller of release 0.2.0 refuses a leader that does not send each flag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Features {
    /// The method `Calls`.
    takes_streams: bool,
    /// Requests in parts, and receipts.
    takes_parts: bool,
    /// Events that go through the outbox, as replies do.
    paces_events: bool,
    /// Filters of events by their keys.
    filters_events: bool,
}

impl Features {
    pub(crate) const ALL: Self =
        Self { takes_streams: true, takes_parts: true, paces_events: true, filters_events: true };
}

/// A wake-up for entities: the keys that have stored work. They may be secrets, so there is no `Debug`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Hint {
    pub(crate) keys: BTreeSet<Arc<str>>,
    /// Whether further keys were left out.
    pub(crate) more: bool,
}

/// Consecutive events of one term. An empty batch says that the term is over, and that all its events were
/// sent. On a stream with a filter, a [skip](Self::skip) stands in for the events that were left out.
#[derive(Clone, Default)]
pub(crate) struct Batch {
    /// The sequence number of the first event.
    pub(crate) first: u64,
    /// The events, each after its length in 4 bytes.
    pub(crate) events: Bytes,
    /// The version of the [filter](filter::KeyFilter) that the leader has applied, if any. It is not encoded with
    /// the batch.
    pub(crate) filter_version: Option<u64>,
}

impl Batch {
    /// The bytes of the length that precedes each event.
    pub(crate) const LENGTH: usize = 4;

    /// The first byte of a skip. No JSON begins with it.
    const SKIP: u8 = 0;

    /// Returns the item that stands in for `count` events: a NUL, and the count in 8 bytes.
    pub(crate) fn skip(count: u64) -> Bytes {
        [&[Self::SKIP][..], &count.to_be_bytes()].concat().into()
    }

    /// Returns the count of `item`, if it is a skip.
    fn skip_count(item: &[u8]) -> Option<u64> {
        item.strip_prefix(&[Self::SKIP])?.try_get_u64().ok()
    }

    /// Writes the first sequence number, and then the events. Numbers are big-endian.
    pub(crate) fn encode<'a>(first: u64, events: impl Iterator<Item = &'a [u8]> + Clone) -> Bytes {
        let size = events.clone().fold(size_of::<u64>(), |size, event| size + Self::LENGTH + event.len());
        let mut bytes = Vec::with_capacity(size);
        bytes.put_u64(first);
        for event in events {
            bytes.put_u32(event.len() as u32);
            bytes.put_slice(event);
        }
        bytes.into()
    }

    /// The inverse of [`encode`](Self::encode). Returns `None` if the first sequence number is cut off.
    pub(crate) fn decode(mut events: Bytes) -> Option<Self> {
        Some(Self { first: events.try_get_u64().ok()?, events, filter_version: None })
    }

    /// Splits off the first of `events`, or returns `None` if no whole event is left. The event is borrowed,
    /// to avoid a copy or a reference count for each event and subscriber.
    pub(crate) fn next_event<'a>(events: &mut &'a [u8]) -> Option<&'a [u8]> {
        let length = events.try_get_u32().ok()?;
        events.split_off(..length as usize)
    }

    /// Returns whether the batch has an empty event, with which the leader reports a gap to all keys.
    pub(crate) fn has_gap(&self) -> bool {
        let mut rest = &self.events[..];
        std::iter::from_fn(|| Self::next_event(&mut rest)).any(<[u8]>::is_empty)
    }

    /// Drops the leading skips, and splits off the events that follow, until they have at least `bytes` or
    /// are no longer consecutive. Returns `None` if no event is left.
    pub(crate) fn split(&mut self, bytes: usize) -> Option<BatchPart> {
        while let Some(item) = Self::next_event(&mut &self.events[..])
            && let Some(count) = Self::skip_count(item)
        {
            self.first = self.first.saturating_add(count);
            self.events.advance(Self::LENGTH + item.len());
        }

        let mut rest = &self.events[..];
        let mut count = 0;
        let mut end = 0;
        while end < bytes && Self::next_event(&mut rest).is_some_and(|item| Self::skip_count(item).is_none())
        {
            count += 1;
            end = self.events.len() - rest.len();
        }
        let batch = Self { events: self.events.split_to(end), ..*self };
        self.first += count as u64;
        if count > 0 { Some(BatchPart { batch, count }) } else { None }
    }
}

/// Events that were split off a [`Batch`].
pub(crate) struct BatchPart {
    pub(crate) batch: Batch,
    /// The number of events, which is at least one.
    pub(crate) count: usize,
}

impl BatchPart {
    /// Returns the size of the events without their length prefixes.
    pub(crate) fn json_bytes(&self) -> usize {
        self.batch.events.len() - self.count * Batch::LENGTH
    }
}

/// The details of a status. A code alone proves nothing about delivery, because anything on the way can
/// produce it.
#[derive(Serialize, Deserialize)]
struct Failure<R> {
    /// Whether the call is known to have had no effect.
    refused: bool,
    reason: R,
}

pub(crate) fn encode_failure(error: &CallError) -> Vec<u8> {
    serde_json::to_vec(&Failure { refused: !error.is_unknown(), reason: error.reason() }).unwrap_or_default()
}

pub(crate) fn to_status(error: &CallError) -> Status {
    // The code is never `Unavailable`, which a service mesh may retry.
    let code = if error.is_unknown() { Code::Unknown } else { Code::FailedPrecondition };
    Status::with_details(code, error.to_string(), encode_failure(error).into())
}

/// Returns the leader's error, or `None` if the status came from elsewhere, such as a proxy on the way.
pub(crate) fn from_status(status: &Status) -> Option<CallError> {
    decode_failure(status.details(), status.message())
}

/// Decodes the details of a status. A newer release may send a reason that this one does not know. That
/// becomes `Unreachable(text)`, which callers treat as transient.
pub(crate) fn decode_failure(json: &[u8], text: &str) -> Option<CallError> {
    let Failure { refused, reason } = serde_json::from_slice(json).ok()?;
    let reason = serde_json::from_value(reason).unwrap_or_else(|_| Reason::Unreachable(text.into()));
    Some(if refused { CallError::without_effect(reason) } else { CallError::Unknown(reason) })
}

/// Encodes `value` as JSON. Fails if it cannot be serialized, or exceeds `limit` bytes.
pub(crate) fn encode<T: Serialize>(value: &T, limit: usize) -> Result<Bytes, Reason> {
    within_limit(serde_json::to_vec(value), limit)
}

/// Like [`encode`], but also fails if the user's request or event would arrive changed.
pub(crate) fn encode_message<T: Serialize + DeserializeOwned>(
    value: &T,
    limit: usize,
) -> Result<Bytes, Reason> {
    within_limit(json::to_sent_as_same_type(value), limit)
}

/// Like [`encode_message`], for a reply, whose type the leader need not be able to read.
pub(crate) fn encode_reply<T: Serialize>(value: &T, limit: usize) -> Result<Bytes, Reason> {
    within_limit(json::to_sent(value), limit)
}

fn within_limit(json: serde_json::Result<Vec<u8>>, limit: usize) -> Result<Bytes, Reason> {
    let json = json.map_err(|error| Reason::Malformed(error.to_string()))?;
    if json.len() > limit {
        return Err(Reason::TooLarge { bytes: json.len(), limit });
    }
    Ok(json.into_boxed_slice().into())
}

/// Decodes JSON. The error omits the offending value, which may be a secret.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, Reason> {
    json::parse(json).map_err(|error| Reason::Malformed(json::mismatch::<T>(json, &error)))
}

/// Passes the messages of a stream on as they are.
pub(crate) struct Raw;

impl codec::Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut codec::DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }

    /// Starts with a small buffer, because most batches are small and each subscription has its own.
    fn buffer_settings(&self) -> codec::BufferSettings {
        const INITIAL_BYTES: usize = 512;
        codec::BufferSettings::new(INITIAL_BYTES, BATCH_BYTES)
    }
}

#[test]
fn floats_arrive_unchanged() {
    let sent: Vec<_> = (1..100).map(|n| f64::from(n).sqrt() / 7.0).collect();
    assert_eq!(decode::<Vec<f64>>(&encode(&sent, usize::MAX).unwrap()), Ok(sent));
}
