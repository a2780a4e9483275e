//! The gRPC service `leasehold.v1.Service`. Replicas of different releases speak it to each other, so only add to it.
//!
//! | method | request | response |
//! |---|---|---|
//! | `Probe` | whether to wait for open admission | [`TermInfo`] |
//! | `Call` | the user's request | the user's reply |
//! | `Cast` | the user's request | empty |
//! | `Subscribe` | the first sequence number | a stream of [`Batch`]es |
//! | `Hint` | a [`Hint`]; the recipient's lease is the group | empty |
//!
//! Messages are JSON, except for the framing of a batch.

use crate::{CallError, Reason};
use bytes::{Buf, BufMut, Bytes};
use leasehold::{
    Fence, LeaseName, ReplicaId,
    store::{AttemptId, TraceContext},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tonic::{Code, Status, codec};

pub(crate) const PROBE: &str = "/leasehold.v1.Service/Probe";
pub(crate) const CALL: &str = "/leasehold.v1.Service/Call";
pub(crate) const CAST: &str = "/leasehold.v1.Service/Cast";
pub(crate) const SUBSCRIBE: &str = "/leasehold.v1.Service/Subscribe";
/// Release 0.1.4 answers "unimplemented".
pub(crate) const HINT: &str = "/leasehold.v1.Service/Hint";

/// The lease of a probe that only asks whether a process answers.
pub(crate) const KNOCK: &str = "leasehold/knock";
/// The same from that process itself.
pub(crate) const OWN_KNOCK: &str = "leasehold/own-knock";

/// Metadata: the [`Recipient`].
pub(crate) const RECIPIENT: &str = "leasehold-recipient-bin";
/// Metadata: the size of the message, so that it can be refused unread.
pub(crate) const SIZE: &str = "leasehold-size";
/// Metadata: see [`Envelope::wait`].
pub(crate) const WAIT: &str = "leasehold-wait-ms";
pub(crate) const TRACE: &str = "traceparent";
pub(crate) const TRACE_STATE: &str = "tracestate";
/// Metadata: the caller's own [`Metadata`].
pub(crate) const METADATA: &str = "leasehold-metadata-bin";

/// The largest [`Metadata`], as JSON. With the other headers, it fits the 8 KiB that gRPC proxies commonly allow.
pub(crate) const METADATA_BYTES: usize = 4 << 10;
/// The highest value of `max_message_bytes`.
pub(crate) const LARGEST_MESSAGE: usize = 32 << 20;
/// A batch ends with the event that reaches this size.
pub(crate) const BATCH_BYTES: usize = 64 << 10;
/// The keys of a hint, as JSON.
pub(crate) const HINT_BYTES: usize = 16 << 10;
/// The streams of one connection.
pub(crate) const STREAMS: u32 = 8192;
/// A silent peer is pinged after this time, and has as long again to answer.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// The process and the term that a request is for. Any other refuses it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Recipient {
    pub(crate) process: AttemptId,
    pub(crate) lease: LeaseName,
    pub(crate) fence: Fence,
    pub(crate) version: u32,
    /// Release 0.1.3 neither sends nor reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<String>,
}

impl Recipient {
    pub(crate) const fn without_term(process: AttemptId, lease: LeaseName) -> Self {
        Self { process, lease, fence: Fence::FIRST, version: 0, protocol: None }
    }
}

/// What accompanies a request to the actor.
pub(crate) struct Envelope {
    pub(crate) is_cast: bool,
    /// Three quarters of the caller's time, which is how long a leader of release 0.1.4 lets it wait.
    pub(crate) wait: Duration,
    pub(crate) trace: TraceContext,
    pub(crate) metadata: Option<Arc<Metadata>>,
}

impl Envelope {
    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        self.wait = timeout * 3 / 4;
    }

    /// How long the caller waits.
    pub(crate) fn timeout(&self) -> Duration {
        self.wait * 4 / 3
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

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TermInfo {
    pub(crate) predecessor: Option<(ReplicaId, Fence)>,
    pub(crate) next_event: u64,
    /// The count of the group, if the lease is a shard.
    pub(crate) shards: Option<u32>,
    /// The `traceparent` of the acquisition, for callers that have waited for the term.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trace: Option<String>,
    /// The limit of the term's latest `publish_within`, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) event_wait_ms: Option<u64>,
}

/// Keys that have work. They may be secrets, so there is no `Debug`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Hint {
    pub(crate) keys: BTreeSet<Arc<str>>,
    /// Whether further keys were left out.
    pub(crate) more: bool,
}

/// Consecutive events of one term. An empty batch says that the term is over, and that all its events were sent.
pub(crate) struct Batch {
    pub(crate) first: u64,
    pub(crate) events: Vec<Bytes>,
}

impl Batch {
    /// The first sequence number, and then each event after its length. Numbers are big-endian.
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.events.iter().fold(8, |size, event| size + 4 + event.len()));
        bytes.put_u64(self.first);
        for event in &self.events {
            bytes.put_u32(event.len() as u32);
            bytes.put_slice(event);
        }
        bytes.into()
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        let mut batch = Self { first: bytes.try_get_u64().ok()?, events: Vec::new() };
        while !bytes.is_empty() {
            let length = bytes.try_get_u32().ok()? as usize;
            batch.events.push((length <= bytes.len()).then(|| bytes.split_to(length))?);
        }
        Some(batch)
    }
}

/// The details of a status. A code alone proves nothing about delivery, because anything on the way can produce it.
#[derive(Serialize, Deserialize)]
struct Failure<R> {
    refused: bool,
    reason: R,
}

pub(crate) fn to_status(error: &CallError) -> Status {
    let refused = !error.is_unknown();
    let details = serde_json::to_vec(&Failure { refused, reason: error.reason() }).unwrap_or_default();
    // Not `Unavailable`, which a service mesh may retry.
    let code = if refused { Code::FailedPrecondition } else { Code::Unknown };
    Status::with_details(code, error.to_string(), details.into())
}

pub(crate) fn from_status(status: &Status) -> Option<CallError> {
    let Failure { refused, reason } = serde_json::from_slice(status.details()).ok()?;
    // A later release may know more reasons.
    let reason =
        serde_json::from_value(reason).unwrap_or_else(|_| Reason::Unreachable(status.message().into()));
    Some(if refused { CallError::without_effect(reason) } else { CallError::Unknown(reason) })
}

pub(crate) fn encode<T: Serialize>(value: &T, limit: usize) -> Result<Bytes, Reason> {
    let json = serde_json::to_vec(value).map_err(|error| Reason::Malformed(error.to_string()))?;
    if json.len() > limit {
        return Err(Reason::TooLarge { bytes: json.len(), limit });
    }
    Ok(json.into_boxed_slice().into())
}

/// Reads JSON. Its error quotes no value.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, Reason> {
    serde_json::from_slice(json).map_err(|error| {
        // Most messages of serde quote a value, which may be a secret.
        let text = error.to_string();
        let hint = match text.rsplit_once(", expected ") {
            Some((_, expected)) => format!("expected {expected:.300}"),
            None if text.starts_with("missing field") || !error.is_data() => text,
            None => format!("an invalid value at column {}", error.column()),
        };
        Reason::Malformed(format!("not a `{}`: {hint}", std::any::type_name::<T>()))
    })
}

/// Passes the messages of a subscription on as they are.
pub(crate) struct Raw;

impl codec::Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut codec::EncodeBuf<'_>) -> Result<(), Status> {
        to.put(item);
        Ok(())
    }

    fn buffer_settings(&self) -> codec::BufferSettings {
        buffers()
    }
}

impl codec::Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut codec::DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }

    fn buffer_settings(&self) -> codec::BufferSettings {
        buffers()
    }
}

/// Most batches are small, and each subscription has two buffers.
fn buffers() -> codec::BufferSettings {
    codec::BufferSettings::new(512, BATCH_BYTES)
}

#[test]
fn floats_arrive_unchanged() {
    let sent: Vec<_> = (1..100).map(|n| f64::from(n).sqrt() / 7.0).collect();
    assert_eq!(decode::<Vec<f64>>(&encode(&sent, usize::MAX).unwrap()), Ok(sent));
}
