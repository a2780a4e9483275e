//! HTTP bodies with exactly one gRPC message: a zero for no compression, the length, and the JSON.
//!
//! tonic's codec is not used, because it is made for streams, and would cost each call four buffers and a
//! frame. It also copies the reply, and that copy could not be charged to the memory budget for as long as it
//! waits to be written.

use crate::budget::Charge;
use bytes::{BufMut, Bytes};
use http::{HeaderMap, HeaderValue};
use hyper::body::{Body, Frame, Incoming};
use std::{
    convert::Infallible,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{error::Elapsed, timeout};
use tonic::Status;

/// The bytes before each gRPC message: one for the compression, and four for the length.
pub(crate) const PREFIX: usize = 5;
/// The compression flag of a message that is not compressed.
const UNCOMPRESSED: u8 = 0;

/// A body that takes its message only when the connection is ready for it.
struct Unary<F> {
    /// Produces the message. `None` once it has been called.
    message: Option<F>,
    /// Whether the trailers with the gRPC status are still to be sent. Only a response has them.
    needs_trailers: bool,
}

/// Builds the body of a request. `take_json` is called when the connection is ready for the message. If it
/// returns `None`, the request has no message, and the leader refuses it.
pub(crate) fn request(
    take_json: impl FnOnce() -> Option<Bytes> + Send + Unpin + 'static,
) -> tonic::body::Body {
    let message = Some(move || take_json().map(|json| encode_message(&json).into()));
    tonic::body::Body::new(Unary { message, needs_trailers: false })
}

/// Builds the body of a response. `charge`, the reply's memory reservation, is held until the message is
/// written.
pub(crate) fn response(json: &[u8], charge: Option<Charge>) -> tonic::body::Body {
    let bytes = Bytes::from_owner(Charged { bytes: encode_message(json), _charges: charge });
    tonic::body::Body::new(Unary { message: Some(move || Some(bytes)), needs_trailers: true })
}

/// A buffer that keeps its charges on a memory budget until the connection drops it.
pub(crate) struct Charged<C> {
    pub(crate) bytes: Vec<u8>,
    pub(crate) _charges: C,
}

impl<C> AsRef<[u8]> for Charged<C> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Returns the trailers of a response without an error.
pub(crate) fn ok_trailers() -> Frame<Bytes> {
    Frame::trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]))
}

/// Returns a buffer that holds the gRPC prefix for a message of `size` bytes, with capacity for the message.
pub(crate) fn prefix(size: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(PREFIX + size);
    bytes.put_u8(UNCOMPRESSED);
    bytes.put_u32(size as u32);
    bytes
}

fn encode_message(json: &[u8]) -> Vec<u8> {
    let mut bytes = prefix(json.len());
    bytes.put_slice(json);
    bytes
}

impl<F: FnOnce() -> Option<Bytes> + Unpin> Body for Unary<F> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let message = self.message.take().and_then(|produce| produce());
        if let Some(message) = message {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        if self.needs_trailers {
            self.needs_trailers = false;
            return Poll::Ready(Some(Ok(ok_trailers())));
        }
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.message.is_none() && !self.needs_trailers
    }
}

/// The result of reading a body.
pub(crate) struct ReadBody {
    /// The message, if the body was one whole, uncompressed message within the limit.
    pub(crate) message: Option<Bytes>,
    /// Whether the stream was reset, or the connection broke.
    pub(crate) broke_off: bool,
}

/// Reads a body to its end, because dropping it earlier would reset the stream. Stops early, without a
/// message, if the message exceeds `limit` bytes. Fails if nothing arrives for `idle_timeout`.
pub(crate) async fn read(
    mut body: Incoming,
    limit: usize,
    idle_timeout: Duration,
) -> Result<ReadBody, Elapsed> {
    let mut bytes = Vec::new();
    let mut broke_off = false;
    while let Some(frame) = timeout(idle_timeout, poll_fn(|cx| Pin::new(&mut body).poll_frame(cx))).await? {
        let Ok(frame) = frame else {
            broke_off = true;
            break;
        };
        let Ok(data) = frame.into_data() else { continue };
        if bytes.len() + data.len() > PREFIX + limit {
            return Ok(ReadBody { message: None, broke_off });
        }
        bytes.extend_from_slice(&data);
    }
    let is_whole = match bytes.split_first_chunk::<PREFIX>() {
        Some(([UNCOMPRESSED, length @ ..], json)) => u32::from_be_bytes(*length) as usize == json.len(),
        _ => false,
    };
    let message = if is_whole { Some(Bytes::from(bytes).slice(PREFIX..)) } else { None };
    Ok(ReadBody { message, broke_off })
}
