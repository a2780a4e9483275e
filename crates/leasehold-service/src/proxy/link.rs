//! Sends requests to one term, in this process or over gRPC, and decides whether a failed request may have
//! been delivered. A *term* is one period of leadership, and a *cast* is a request without a reply.
//!
//! Once a request has left, only the leader's own refusal proves that it was not delivered. The signals of
//! HTTP/2 for an unprocessed stream prove nothing: HAProxy also sends them if its connection to the leader
//! breaks before the answer.
//!
//! tonic's own channel is not used: it queues requests and reconnects by itself, and so hides whether one was
//! sent.

use super::{
    events::Receiver,
    keys::Keys,
    payload::Payload,
    pool::{CurrentStream, Pool, StreamKind, StreamPermit},
    stream::{Stream, StreamCall},
};
use crate::{
    CallError::{self, NotDelivered},
    Reason, Transport, lock,
    server::{Caller, Server},
    unary,
    wire::{
        self, Batch, Envelope, Hint, ProbeMode, Recipient, TermInfo,
        stream::{self, Head},
    },
};
use bytes::Bytes;
use futures_util::{StreamExt, future::ready, stream::BoxStream};
use http::{
    HeaderValue, Method, Uri,
    header::{CONTENT_TYPE, TE},
    uri::PathAndQuery,
};
use hyper::body::Incoming;
use leasehold_core::{AttemptId, internal::error::chain};
use leasehold_runtime::LeaseName;
use std::{future::pending, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use tonic::{
    Extensions, Request, Status,
    body::Body,
    metadata::{BinaryMetadataValue, MetadataMap},
};

/// The number of headers for which a request allocates space up front.
const HEADER_CAPACITY: usize = 8;
/// How long a stream takes new calls. Intermediate HTTP proxies close old or idle streams, which would abort
/// the calls in flight.
const MAX_STREAM_AGE: Duration = Duration::from_secs(5);

/// A connection to a server: direct method calls within this process, or HTTP/2.
#[derive(Clone)]
pub(super) enum Connection {
    Local(Arc<Server>, Arc<Caller>),
    Remote(Arc<Pool>),
}

impl Connection {
    pub(super) fn local(server: Arc<Server>, transport: &Transport) -> Self {
        Self::Local(server, Arc::new(Caller::local(transport)))
    }

    pub(super) async fn dial(transport: &Transport, url: &str) -> Result<Self, Reason> {
        Ok(Self::Remote(Arc::new(Pool::dial(transport, url).await?)))
    }

    pub(super) fn is_open(&self) -> bool {
        match self {
            Self::Local(server, _) => !server.is_closing(),
            Self::Remote(pool) => pool.latest().is_open(),
        }
    }

    /// Moves on to the connection that has replaced this one, if there is any.
    pub(super) fn follow_successors(&mut self) {
        if let Self::Remote(pool) = self {
            *pool = pool.latest().clone();
        }
    }
}

/// Whose listener is checked. A process's check of itself is no proof that others can reach it, so the
/// listener must be able to tell the two apart.
#[derive(Clone, Copy)]
pub(crate) enum ListenerOwner {
    ThisProcess,
    Peer,
}

/// Checks on a new connection that `process` answers at `url`.
pub(crate) async fn probe_listener(
    transport: &Transport,
    url: &str,
    process: AttemptId,
    owner: ListenerOwner,
) -> Result<(), Reason> {
    let name = match owner {
        ListenerOwner::ThisProcess => wire::OWN_REACHABILITY_CHECK,
        ListenerOwner::Peer => wire::REACHABILITY_CHECK,
    };
    let lease = LeaseName::new(name).expect("a valid name");
    let connection = Connection::dial(transport, url).await?;
    let link = Link::new(connection, Recipient::without_term(process, lease))?;
    match link.probe(ProbeMode::Immediate).await {
        // The probe names no real lease, so `NotReady` is the normal answer of the right process.
        Ok(_) | Err(Reason::NotReady) => Ok(()),
        Err(reason) => Err(reason),
    }
}

/// A connection, together with the term that its requests are addressed to.
pub(super) struct Link {
    connection: Connection,
    pub(super) to: Recipient,
    /// `to` as JSON, encoded once for all requests.
    encoded_to: Bytes,
}

impl Link {
    pub(super) fn new(connection: Connection, to: Recipient) -> Result<Self, Reason> {
        let encoded_to = wire::encode(&to, usize::MAX)?;
        Ok(Self { connection, to, encoded_to })
    }

    /// Returns the address of the leader, unless it is in this process.
    pub(super) fn address(&self) -> Option<&Uri> {
        match &self.connection {
            Connection::Local(..) => None,
            Connection::Remote(pool) => Some(&pool.origin),
        }
    }

    /// Returns why the link takes no new calls, if its connection is silent.
    pub(super) fn silence(&self) -> Option<Reason> {
        match &self.connection {
            Connection::Local(..) => None,
            Connection::Remote(pool) => pool.silence(),
        }
    }

    /// Waits while the connection is silent. Fails if another has replaced it.
    pub(super) async fn ready(&self) -> Result<(), Reason> {
        match &self.connection {
            Connection::Local(..) => Ok(()),
            Connection::Remote(pool) => pool.ready().await,
        }
    }

    /// Resolves when another connection has replaced this link's.
    pub(super) async fn replaced(&self) -> Reason {
        match &self.connection {
            Connection::Local(..) => pending().await,
            Connection::Remote(pool) => pool.replaced().await,
        }
    }

    /// Awaits `work`, but fails if the connection falls silent and another replaces it.
    pub(super) async fn unless_replaced<T>(&self, work: impl Future<Output = T>) -> Result<T, Reason> {
        match &self.connection {
            Connection::Local(..) => Ok(work.await),
            Connection::Remote(pool) => pool.unless_replaced(work).await,
        }
    }

    /// Asks the leader for the state of the term, and for the features that its process supports.
    /// The time that this takes is the congestion window's first guess of the round trip.
    pub(super) async fn probe(&self, mode: ProbeMode) -> Result<TermInfo, Reason> {
        match &self.connection {
            Connection::Local(server, _) => server.probe(&self.to, mode).await,
            Connection::Remote(pool) => {
                let until_open = mode == ProbeMode::UntilOpen;
                let request = self.request(unary::request(until_open.to_string().as_bytes()));
                let permit = pool.permit(StreamKind::Request).await?;
                let started_at = Instant::now();
                let answer = Box::pin(send_unary(&pool.origin, &permit, wire::PROBE, request));
                let answer = pool.unless_replaced(answer).await?;
                let info: TermInfo =
                    wire::decode(&answer.map_err(|status| reason_from_status(&pool.origin, &status))?)?;
                let round_trip = started_at.elapsed().saturating_sub(Duration::from_millis(info.waited_ms));
                pool.outbox.guess_round_trip(round_trip);
                Ok(info)
            }
        }
    }

    /// Tells the process which of its entity keys have work.
    pub(super) async fn hint(&self, hint: &Hint) -> Result<(), Reason> {
        match &self.connection {
            Connection::Local(server, _) => server.hint(&self.to, hint),
            Connection::Remote(pool) => {
                let json = wire::encode(hint, usize::MAX)?;
                // One permit for each byte bounds the total size of the hints in flight.
                let _hint_permit =
                    pool.hint_permits.acquire_many(json.len().min(wire::HINT_BYTES) as u32).await;
                let request = self.request(unary::request(&json));
                let permit = pool.permit(StreamKind::Request).await?;
                let answer = Box::pin(send_unary(&pool.origin, &permit, wire::HINT, request));
                let answer = pool.unless_replaced(answer).await?;
                answer.map(drop).map_err(|status| reason_from_status(&pool.origin, &status))
            }
        }
    }

    /// Sends a call or a cast once, and waits for the answer. A remote call shares a stream with others.
    pub(super) async fn call(&self, envelope: &Envelope, payload: &Payload) -> Result<Bytes, CallError> {
        // The metadata is encoded within this process too, so that its limit does not depend on where the
        // leader is.
        let user_metadata = envelope
            .metadata
            .as_ref()
            .map(|user_metadata| user_metadata.encode())
            .transpose()
            .map_err(NotDelivered)?;

        let pool = match &self.connection {
            Connection::Local(server, caller) => {
                let admission = server.find(&self.to).map_err(NotDelivered)?;
                let charge = admission.reserve(payload.size, envelope)?;
                let request = payload.take().unwrap_or_default();
                return Ok(admission.call(caller, envelope, request, charge).await?.json);
            }
            Connection::Remote(pool) => pool,
        };

        let head = Head {
            to: self.encoded_to.clone(),
            is_cast: envelope.is_cast,
            wait: envelope.wait,
            trace: envelope.trace.clone(),
            metadata: user_metadata.unwrap_or_default(),
        };
        let result = try_join_stream(lock(&pool.calls).as_ref(), head, payload);
        let call = match result {
            Ok(call) => call,
            Err(head) => Box::pin(self.open_stream(pool, head, payload)).await.map_err(NotDelivered)?,
        };
        call.answer().await
    }

    /// Opens a stream for this call, or joins one that another call has opened meanwhile.
    async fn open_stream(&self, pool: &Pool, head: Head, payload: &Payload) -> Result<StreamCall, Reason> {
        let permit = Arc::new(pool.permit(StreamKind::Request).await?);
        let mut current = lock(&pool.calls);
        let head = match try_join_stream(current.as_ref(), head, payload) {
            Ok(call) => {
                // No new stream is needed.
                drop(permit);
                return Ok(call);
            }
            Err(head) => head,
        };

        let calls = Arc::new(Stream::new(pool.outbox.lane()));
        let call = calls.call(head, payload).map_err(|_| Reason::NotReady)?;
        *current = Some(CurrentStream { stream: calls.clone(), permit: Arc::downgrade(&permit) });
        let writer = calls.clone();
        let mut request = self.request(stream::body(move |cx| writer.poll_write(cx)));
        request.metadata_mut().insert_bin(wire::OUTBOX, BinaryMetadataValue::from_bytes(&pool.outbox_id));
        pool.runtime.spawn(Reader { calls, origin: pool.origin.clone() }.run(permit, request));
        Ok(call)
    }

    /// Streams the term's events from the sequence number `from`. The stream ends early if the connection
    /// fails. With `keys`, the leader leaves out most events of other keys.
    pub(super) async fn subscribe(
        &self,
        from: u64,
        keys: Option<&Keys>,
    ) -> Result<BoxStream<'static, Batch>, Reason> {
        match &self.connection {
            Connection::Local(server, _) => Ok(server
                .subscribe(&self.to, from, keys.map(Keys::local_filter))?
                .filter_map(|batch| {
                    let decoded = Batch::decode(batch.bytes);
                    ready(decoded.map(|decoded| Batch { filter_version: batch.filter_version, ..decoded }))
                })
                .boxed()),
            Connection::Remote(pool) => {
                let permit = pool.permit(StreamKind::Subscription).await?;
                let receiver = Receiver::new(pool.outbox.lane());
                let updates = keys.map(Keys::begin_stream);
                let filter =
                    updates.as_ref().map(|updates| BinaryMetadataValue::from_bytes(&updates.first.bits));
                let mut request = self.request(receiver.feedback(updates));
                if let Some(filter) = filter {
                    request.metadata_mut().insert_bin(wire::FILTER, filter);
                }
                request.metadata_mut().insert(wire::FROM, from.into());
                request
                    .metadata_mut()
                    .insert_bin(wire::OUTBOX, BinaryMetadataValue::from_bytes(&pool.outbox_id));
                let response = send(&pool.origin, &permit, wire::SUBSCRIBE, request).await;
                let body = response.map_err(|status| reason_from_status(&pool.origin, &status))?;
                Ok(receiver.read(body, permit, &pool.runtime))
            }
        }
    }

    /// Creates a request that is addressed to this link's term.
    fn request<T>(&self, body: T) -> Request<T> {
        let mut request =
            Request::from_parts(MetadataMap::with_capacity(HEADER_CAPACITY), Extensions::new(), body);
        request.metadata_mut().insert_bin(wire::RECIPIENT, BinaryMetadataValue::from_bytes(&self.encoded_to));
        request
    }
}

/// Adds a call to the current stream. Returns `head` as the error if no stream takes calls.
fn try_join_stream(
    current: Option<&CurrentStream>,
    head: Head,
    payload: &Payload,
) -> Result<StreamCall, Head> {
    let Some(CurrentStream { stream, permit }) = current else { return Err(head) };
    let is_open = permit.upgrade().is_some_and(|permit| permit.is_open());
    if is_open { stream.call(head, payload) } else { Err(head) }
}

/// Drives a stream of calls. Dropping the reader fails the calls that are still unanswered.
struct Reader {
    calls: Arc<Stream>,
    origin: Uri,
}

impl Reader {
    /// Sends `request`, and reads answers until the stream ends. After [`MAX_STREAM_AGE`], the stream is
    /// retired: it takes no new calls, but the remaining answers are still read.
    async fn run(self, permit: Arc<StreamPermit>, request: Request<Body>) {
        let read = async { self.calls.read(send(&self.origin, &permit, wire::CALLS, request).await?).await };
        let retire = async {
            sleep(MAX_STREAM_AGE).await;
            self.calls.retire();
            pending().await
        };
        let result = tokio::select! {
            biased;
            result = read => result,
            never = retire => never,
        };
        if let Err(status) = result {
            self.calls.abort(&reason_from_status(&self.origin, &status));
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.calls.abort(&Reason::Unreachable(format!("{}: the answer broke off", self.origin)));
    }
}

/// Sends a request, and reads the single message of its response.
async fn send_unary(
    origin: &Uri,
    permit: &StreamPermit,
    method: &'static str,
    request: Request<Body>,
) -> Result<Bytes, Status> {
    let body = send(origin, permit, method, request).await?;
    // The response has begun, so the request was accepted, and no later error may look like a refusal.
    let read = unary::read(body, wire::LARGEST_MESSAGE, Duration::MAX).await;
    read.ok().and_then(|read| read.message).ok_or_else(|| Status::unknown("the answer broke off"))
}

/// Sends a request, and returns the body of the response once its headers have arrived.
async fn send(
    origin: &Uri,
    permit: &StreamPermit,
    method: &'static str,
    request: Request<Body>,
) -> Result<Incoming, Status> {
    let (metadata, _, body) = request.into_parts();
    let mut uri = origin.clone().into_parts();
    uri.path_and_query = Some(PathAndQuery::from_static(method));
    let mut request = http::Request::new(body);
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_parts(uri).map_err(|error| Status::unknown(error.to_string()))?;
    *request.headers_mut() = metadata.into_headers();
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));

    let response =
        permit.sender().send_request(request).await.map_err(|error| Status::from_error(error.into()))?;
    match Status::from_header_map(response.headers()) {
        Some(status) => Err(status),
        None if response.status().is_success() => Ok(response.into_body()),
        None => Err(Status::unknown(format!("HTTP status {}", response.status()))),
    }
}

/// Converts a gRPC status to the leader's own reason, or else to `Unreachable` with the root cause.
fn reason_from_status(origin: &Uri, status: &Status) -> Reason {
    if let Some(error) = wire::from_status(status) {
        return error.reason().clone();
    }
    let cause = chain(status).skip(1).last().map_or_else(|| status.message().into(), ToString::to_string);
    Reason::Unreachable(format!("{origin}: {cause}"))
}
