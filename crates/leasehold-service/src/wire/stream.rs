//! The wire format of the gRPC method `Calls`: one stream that carries many calls and their answers.
//!
//! Each gRPC message is a sequence of *items*: a tag of one byte, the call's number in 8 bytes, the body's
//! length in 4 bytes, and the body. Numbers are big-endian. A message contains whichever items are ready when
//! the connection polls for it, so no item is held back to fill a batch.
//!
//! # Events
//! A subscription is a stream of the same items, in which each batch of events is sent in parts like
//! a reply. The subscriber reads the parts as soon as they arrive, because other traffic on the link waits
//! until they are acknowledged. HTTP/2's flow control therefore cannot slow the leader down for a slow
//! subscriber, which reports its progress with [`tag::TAKEN`] instead. The leader leaves the stream open
//! after the last batch, for the subscriber to end.

use super::{Envelope, Metadata, Raw};
use crate::{
    Reason,
    unary::{self, PREFIX},
};
use bytes::{Buf, BufMut, Bytes};
use hyper::body::{Body, Frame, Incoming};
use leasehold_core::TraceContext;
use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tonic::Streaming;

/// The maximum size of one part of a request or reply.
pub(crate) const PART_BYTES: usize = 16 << 10;
/// The capacity that a message allocates when its first item is added.
const INITIAL_CAPACITY: usize = 512;
/// The size at which a message is full. The last item is not split, so a message can exceed this size.
pub(crate) const MESSAGE_BYTES: usize = 64 << 10;
/// The leader pauses a reply after this many bytes, until the caller sends [`tag::MORE`].
pub(crate) const REPLY_PAUSE_BYTES: usize = 256 << 10;
/// The leader starts no new batch of events while this many bytes await a [`tag::TAKEN`] from the subscriber.
pub(crate) const UNTAKEN_BYTES: u64 = 256 << 10;

/// The types of items. Unknown tags are skipped.
pub(crate) mod tag {
    /// From the caller: a [`Request`](super::Request).
    pub(crate) const CALL: u8 = 1;
    /// From the caller: like `CALL`, for a request that expects no reply.
    pub(crate) const CAST: u8 = 2;
    /// From the caller: it has stopped waiting.
    pub(crate) const CANCEL: u8 = 3;
    /// From the caller: it wants the rest of a large reply.
    pub(crate) const MORE: u8 = 4;
    /// From the leader: a reply, or its last part.
    pub(crate) const REPLY: u8 = 5;
    /// From the leader: a part of a reply that is not its last. From the caller: a further part of a request.
    pub(crate) const PART: u8 = 6;
    /// From the leader: why the call has failed, as in the details of a status.
    pub(crate) const FAILURE: u8 = 7;
    /// From the leader: it is shutting down. Any call that is still unanswered was never delivered.
    pub(crate) const END: u8 = 8;
    /// From the caller: the total size, in 4 bytes, of the multi-part request that the next item begins. This
    /// lets the leader reject the request without reading it.
    pub(crate) const SIZE: u8 = 9;
    /// From either side: a *mark*, which asks the peer for a [`RECEIPT`]. The item's number identifies the
    /// mark instead of a call.
    pub(crate) const MARK: u8 = 10;
    /// From either side: acknowledges everything up to the mark with this number. The 8-byte body is the
    /// mark's arrival time, in microseconds since an arbitrary fixed instant.
    pub(crate) const RECEIPT: u8 = 11;
    /// From a subscriber: the item's number is the total size in bytes of the batches consumed so far.
    pub(crate) const TAKEN: u8 = 12;
    /// From a subscriber: the bits of its new [filter](crate::wire::filter), with the version as the item's
    /// number. From the leader, without a body: it has applied that version to all batches after this item, and
    /// to none before it.
    pub(crate) const FILTER: u8 = 13;
}

/// One gRPC message that is being written.
#[derive(Default)]
pub(crate) struct Message {
    bytes: Vec<u8>,
}

impl Message {
    /// Appends one item.
    pub(crate) fn push(&mut self, tag: u8, number: u64, body: &[u8]) {
        self.begin(tag, number, body.len());
        self.bytes.put_slice(body);
    }

    /// Appends a call or a cast, in the format that [`Request`] describes.
    pub(crate) fn push_request(&mut self, call: u64, head: &Head, request: &[u8]) {
        let parent = head.trace.traceparent();
        let state = head.trace.tracestate();
        let fields: [&[u8]; 4] = [
            &head.to,
            parent.unwrap_or_default().as_bytes(),
            state.unwrap_or_default().as_bytes(),
            &head.metadata,
        ];
        let wait_bytes = size_of::<u32>();
        let field_bytes: usize = fields.iter().map(|field| size_of::<u32>() + field.len()).sum();
        let length = wait_bytes + field_bytes + request.len();
        self.begin(if head.is_cast { tag::CAST } else { tag::CALL }, call, length);
        self.bytes.put_u32(head.wait.as_millis() as u32);
        for field in fields {
            self.bytes.put_u32(field.len() as u32);
            self.bytes.put_slice(field);
        }
        self.bytes.put_slice(request);
    }

    /// Writes the header of an item. The first item also leaves space for the gRPC prefix, which
    /// [`finish`](Self::finish) fills in.
    fn begin(&mut self, tag: u8, number: u64, length: usize) {
        if self.bytes.is_empty() {
            self.bytes.reserve(INITIAL_CAPACITY);
            self.bytes.put_bytes(0, PREFIX);
        }
        self.bytes.put_u8(tag);
        self.bytes.put_u64(number);
        self.bytes.put_u32(length as u32);
    }

    pub(crate) const fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.bytes.len() >= MESSAGE_BYTES
    }

    /// Returns the bytes of the message, or `None` if it has no item.
    pub(crate) fn finish(mut self) -> Option<Vec<u8>> {
        let length = self.bytes.len().checked_sub(PREFIX)? as u32;
        // The first byte is gRPC's compression flag, which stays zero.
        self.bytes[1..PREFIX].copy_from_slice(&length.to_be_bytes());
        Some(self.bytes)
    }
}

/// What a caller sends with a request.
pub(crate) struct Head {
    /// The [`Recipient`](super::Recipient), as JSON.
    pub(crate) to: Bytes,
    /// Whether the request expects no reply.
    pub(crate) is_cast: bool,
    /// The caller's timeout, encoded as in [`Envelope::wait`].
    pub(crate) wait: Duration,
    pub(crate) trace: TraceContext,
    /// The caller's [`Metadata`] as JSON, or empty.
    pub(crate) metadata: Bytes,
}

/// A call as decoded by the leader. On the wire, it consists of:
///
/// - the [wait](Envelope::wait) in milliseconds, in 4 bytes;
/// - the recipient, `traceparent`, `tracestate` and metadata, each prefixed with a 4-byte length;
/// - the request's JSON, which fills the rest of the item.
pub(crate) struct Request {
    /// The [`Recipient`](super::Recipient), as JSON.
    pub(crate) to: Bytes,
    pub(crate) envelope: Envelope,
    pub(crate) json: Bytes,
}

impl Request {
    /// Decodes the body of a [`tag::CALL`] or [`tag::CAST`] item. Fails if a field is truncated or the
    /// metadata is invalid. An invalid trace context is not an error.
    pub(crate) fn decode(is_cast: bool, mut body: Bytes) -> Result<Self, Reason> {
        let truncation_error = || Reason::Malformed("the call is cut off".into());
        let wait = Duration::from_millis(body.try_get_u32().map_err(|_| truncation_error())?.into());
        let mut next_field = || split_field(&mut body).ok_or_else(truncation_error);
        let to = next_field()?;
        let parent = next_field()?;
        let state = next_field()?;
        let metadata = next_field()?;

        let text = |bytes| str::from_utf8(bytes).unwrap_or_default();
        let trace = match text(&parent) {
            "" => TraceContext::NONE,
            parent => TraceContext::parse(parent).with_tracestate(text(&state)),
        };
        let metadata = if metadata.is_empty() { None } else { Some(Arc::new(Metadata::decode(&metadata)?)) };
        Ok(Self { to, envelope: Envelope { is_cast, wait, trace, metadata }, json: body })
    }
}

/// One item of a message.
pub(crate) struct Item {
    /// One of the constants in [`tag`], or an unknown value.
    pub(crate) tag: u8,
    /// The number of the call, unless the documentation of the tag says otherwise.
    pub(crate) number: u64,
    pub(crate) body: Bytes,
}

/// Splits off the next item. Returns `None` at the end of the message, or if the item is truncated.
pub(crate) fn next_item(message: &mut Bytes) -> Option<Item> {
    let tag = message.try_get_u8().ok()?;
    let number = message.try_get_u64().ok()?;
    let body = split_field(message)?;
    Some(Item { tag, number, body })
}

/// Splits off a length-prefixed field.
fn split_field(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    if length <= bytes.len() { Some(bytes.split_to(length)) } else { None }
}

/// Decodes a request or response body into a stream of gRPC messages.
pub(crate) fn messages(body: Incoming) -> Streaming<Bytes> {
    // The limit allows for the last item of a message, which may extend beyond `MESSAGE_BYTES`.
    Streaming::new_request(Raw, body, None, Some(2 * MESSAGE_BYTES))
}

/// Returns a response [`body`] that yields each message from `next`, followed by trailers with status OK.
pub(crate) fn response(
    mut next: impl FnMut(&mut Context<'_>) -> Poll<Option<Bytes>> + Send + Unpin + 'static,
) -> tonic::body::Body {
    let mut has_ended = false;
    body(move |cx| {
        if has_ended {
            return Poll::Ready(None);
        }
        let message = ready!(next(cx));
        has_ended = message.is_none();
        Poll::Ready(Some(message.map_or_else(unary::ok_trailers, Frame::data)))
    })
}

/// Returns a body that makes each frame only when the connection is ready for it.
pub(crate) fn body(
    next: impl FnMut(&mut Context<'_>) -> Poll<Option<Frame<Bytes>>> + Send + Unpin + 'static,
) -> tonic::body::Body {
    struct Polled<F>(F);

    impl<F: FnMut(&mut Context<'_>) -> Poll<Option<Frame<Bytes>>> + Unpin> Body for Polled<F> {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            (self.0)(cx).map(|frame| frame.map(Ok))
        }
    }

    tonic::body::Body::new(Polled(next))
}

#[test]
fn encoding_is_stable_and_truncated_requests_are_rejected() {
    let (to, metadata) = (Bytes::from("{}"), Bytes::from(r#"{"k":"v"}"#));
    let head =
        Head { to, is_cast: false, wait: Duration::from_millis(258), trace: TraceContext::NONE, metadata };
    let mut message = Message::default();
    message.push_request(7, &head, b"12");
    message.push(tag::CANCEL, 6, &[]);
    let call = b"\0\0\x01\x02\0\0\0\x02{}\0\0\0\0\0\0\0\0\0\0\0\x09{\"k\":\"v\"}12";
    let items = [b"\x01\0\0\0\0\0\0\0\x07\0\0\0\x21", &call[..], b"\x03\0\0\0\0\0\0\0\x06\0\0\0\0"].concat();
    assert_eq!(message.finish().unwrap(), [b"\0\0\0\0\x3b", &items[..]].concat());

    let Item { body, .. } = next_item(&mut items.into()).unwrap();
    let Request { to, envelope, json } = Request::decode(false, body.clone()).unwrap();
    assert_eq!(
        (to, envelope.wait, envelope.metadata.unwrap().get("k"), json),
        (head.to, head.wait, Some("v"), "12".into())
    );
    assert!((0..call.len() - 2).all(|cut| Request::decode(false, body.slice(..cut)).is_err()));
}
