//! Turns gRPC requests into calls of the [`Server`].
//!
//! [`wire`] lists the methods. A *cast* is a call without a reply, a *probe* looks up a leader's state, and a
//! *hint* wakes entities (virtual actors) that have stored work. A subscription is *paced* if its subscriber
//! reports its progress in the request body.

use super::{Caller, Server, events, stream};
use crate::{
    CallError::{self, NotDelivered},
    Reason,
    unary::{self, ReadBody},
    wire::{self, Envelope, KEEP_ALIVE, Metadata, ProbeMode, Recipient, filter::KeyFilter},
};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream::repeat};
use http::{HeaderValue, Request, Response, header::CONTENT_TYPE};
use hyper::body::Incoming;
use leasehold::store::TraceContext;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};
use tonic::{Status, body::Body, metadata::MetadataMap};

/// The size limit of a control request (a probe, a subscription or a hint), excluding a hint's keys.
const MAX_CONTROL_BYTES: usize = 1024;
/// The idle timeout for reading a request body, which frees the memory of a stalled request. A total timeout
/// would reject uploads on a slow link.
const READ_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Handles one HTTP/2 request. Errors are returned as a gRPC status.
pub(super) async fn answer(
    server: Arc<Server>,
    caller: Arc<Caller>,
    request: Request<Incoming>,
) -> Response<Body> {
    if request.uri().path() == wire::HEARTBEAT {
        return response(heartbeat(server));
    }
    if !matches!(
        request.uri().path(),
        wire::CALL | wire::CAST | wire::CALLS | wire::PROBE | wire::SUBSCRIBE | wire::HINT
    ) {
        return Status::unimplemented("no such method").into_http();
    }
    dispatch(&server, &caller, request).await.unwrap_or_else(|error| wire::to_status(&error).into_http())
}

/// Returns whether the request only asks if this process answers.
pub(super) fn is_reachability_check(request: &Request<Incoming>) -> bool {
    let headers = MetadataMap::from_headers(request.headers().clone());
    let is_check =
        |to: Recipient| matches!(to.lease.as_str(), wire::REACHABILITY_CHECK | wire::OWN_REACHABILITY_CHECK);
    request.uri().path() == wire::PROBE && parse_recipient(&headers).is_some_and(is_check)
}

fn parse_recipient(headers: &MetadataMap) -> Option<Recipient> {
    wire::decode(&headers.get_bin(wire::RECIPIENT)?.to_bytes().ok()?).ok()
}

/// Reads the timeout, the trace context and the user's metadata of a unary call or cast.
fn parse_envelope(method: &str, headers: &MetadataMap) -> Result<Envelope, CallError> {
    let wait = Duration::from_millis(number_header(headers, wire::WAIT)?.into());
    let trace = match text_header(headers, wire::TRACE) {
        Some(parent) => {
            let state = text_header(headers, wire::TRACE_STATE).unwrap_or_default();
            TraceContext::parse(parent).with_tracestate(state)
        }
        None => TraceContext::NONE,
    };
    let metadata = match binary_header(headers, wire::METADATA) {
        Some(json) => Some(Arc::new(Metadata::decode(&json).map_err(NotDelivered)?)),
        None => None,
    };
    Ok(Envelope { is_cast: method == wire::CAST, wait, trace, metadata })
}

fn text_header<'a>(headers: &'a MetadataMap, key: &'static str) -> Option<&'a str> {
    headers.get(key)?.to_str().ok()
}

fn number_header(headers: &MetadataMap, key: &'static str) -> Result<u32, CallError> {
    text_header(headers, key).and_then(|text| text.parse().ok()).ok_or_else(|| invalid_header(key))
}

/// Returns the bytes of a binary header, which are empty if it is not valid base64.
fn binary_header(headers: &MetadataMap, key: &'static str) -> Option<Bytes> {
    headers.get_bin(key).map(|value| value.to_bytes().unwrap_or_default())
}

fn invalid_header(key: &str) -> CallError {
    NotDelivered(Reason::Malformed(format!("the request has no valid `{key}`")))
}

/// Reports a request from another process to the health checks, as proof that this replica can be reached.
/// Each connection counts only once, because it may stay open while a fault keeps new ones out.
fn record_reachability(server: &Server, caller: &Caller, to: &Recipient) {
    let is_self_check = to.lease.as_str() == wire::OWN_REACHABILITY_CHECK;
    if to.process == server.process && !caller.has_proved_reachability.load(Relaxed) && !is_self_check {
        caller.has_proved_reachability.store(true, Relaxed);
        server.witnesses.on_connection();
    }
}

/// Records the request as evidence of reachability, and passes it to the handler of its gRPC method.
async fn dispatch(
    server: &Arc<Server>,
    caller: &Arc<Caller>,
    request: Request<Incoming>,
) -> Result<Response<Body>, CallError> {
    let (head, body) = request.into_parts();
    let method = head.uri.path();
    let headers = MetadataMap::from_headers(head.headers);
    let to = parse_recipient(&headers).ok_or_else(|| invalid_header(wire::RECIPIENT))?;

    record_reachability(server, caller, &to);

    // Streams send through the outbox, the queue that all streams to one calling process share.
    let open_lane = || {
        let outbox_id = binary_header(&headers, wire::OUTBOX).and_then(|json| wire::decode(&json).ok());
        server.outbox(outbox_id).lane()
    };
    if method == wire::CALLS {
        return Ok(response(stream::serve(server.clone(), caller.clone(), open_lane(), body)));
    }
    // Only a paced subscription has the header `FROM`.
    if method == wire::SUBSCRIBE
        && let Some(from) = text_header(&headers, wire::FROM)
    {
        let from = from.parse().map_err(|_| invalid_header(wire::FROM))?;
        let filter = binary_header(&headers, wire::FILTER)
            .map(|bits| watch::Sender::new(KeyFilter { version: 0, bits }));
        let batches = server
            .subscribe(&to, from, filter.as_ref().map(watch::Sender::subscribe))
            .map_err(NotDelivered)?;
        return Ok(response(events::serve(batches, filter, open_lane(), body)));
    }
    if !matches!(method, wire::CALL | wire::CAST) {
        return Box::pin(handle_control(server, &to, method, body)).await.map_err(NotDelivered);
    }

    // What remains is a unary call or cast.
    let mut envelope = parse_envelope(method, &headers)?;
    let size = number_header(&headers, wire::SIZE)? as usize;
    let admission = server.find(&to).map_err(NotDelivered)?;
    let charge = admission.reserve(size, &envelope)?;
    let request = server.receive(read(body, size), &mut envelope).await.map_err(NotDelivered)?;
    let answer = admission.call(caller, &envelope, request, charge).await?;
    Ok(response(unary::response(&answer.json, answer.charge)))
}

/// Returns a stream of empty messages. A caller of release 0.1.5 that receives them sends no pings, which
/// would wait behind its large requests.
fn heartbeat(server: Arc<Server>) -> Body {
    let beats = repeat(Bytes::from(unary::prefix(0))).then(|beat| sleep(KEEP_ALIVE / 2).map(|()| beat));
    let mut beats = beats.take_until(async move { server.wait_for_close().await }).boxed();
    wire::stream::response(move |cx| beats.poll_next_unpin(cx))
}

/// Handles the requests that are not for an actor: hints, probes and unpaced subscriptions.
async fn handle_control(
    server: &Server,
    to: &Recipient,
    method: &str,
    body: Incoming,
) -> Result<Response<Body>, Reason> {
    if method == wire::HINT {
        let request = read(body, MAX_CONTROL_BYTES + wire::HINT_BYTES).await?;
        server.hint(to, &wire::decode(&request)?)?;
        return Ok(response(unary::response(&[], None)));
    }
    let request = read(body, MAX_CONTROL_BYTES).await?;
    if method == wire::SUBSCRIBE {
        let mut batches = server.subscribe(to, wire::decode(&request)?, None)?.map(|batch| batch.message);
        return Ok(response(wire::stream::response(move |cx| batches.poll_next_unpin(cx))));
    }
    // What remains is a probe.
    let until_open: bool = wire::decode(&request)?;
    let mode = if until_open { ProbeMode::UntilOpen } else { ProbeMode::Immediate };
    let info = server.probe(to, mode).await?;
    Ok(response(unary::response(&wire::encode(&info, usize::MAX)?, None)))
}

/// Reads the single message of a request, which may have up to `limit` bytes.
async fn read(body: Incoming, limit: usize) -> Result<Bytes, Reason> {
    let ReadBody { message, broke_off } =
        unary::read(body, limit, READ_IDLE_TIMEOUT).await.map_err(|_| Reason::Timeout)?;
    match message {
        Some(message) if !broke_off => Ok(message),
        _ => Err(Reason::Malformed(format!(
            "a request must have one uncompressed message of at most {limit} bytes"
        ))),
    }
}

fn response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
