//! Requests to one term, in this process or over gRPC, and what a failure says about delivery.
//!
//! tonic's own channel is not used: it queues requests and reconnects by itself, and so hides whether one was sent.

use super::pool::{Pool, Slot};
use crate::{
    CallError::{self, NotDelivered, Unknown},
    Reason, Transport,
    error::causes,
    lock,
    server::{Caller, Server},
    unary,
    wire::{self, Batch, Envelope, Hint, Raw, Recipient, TermInfo},
};
use bytes::Bytes;
use futures_util::{StreamExt, future::ready, stream::BoxStream};
use http::{
    HeaderValue, Method, StatusCode, Uri,
    header::{CONTENT_TYPE, TE},
    uri::PathAndQuery,
};
use hyper::body::Incoming;
use leasehold::{LeaseName, store::AttemptId};
use std::sync::{Arc, Mutex};
use tonic::{
    Extensions, Request, Status, Streaming,
    metadata::{BinaryMetadataValue, MetadataMap},
};

#[derive(Clone)]
pub(super) enum Connection {
    Local(Arc<Server>, Arc<Caller>),
    Remote(Remote),
}

#[derive(Clone)]
pub(super) struct Remote(Arc<Pool>);

impl Connection {
    pub(super) fn local(server: Arc<Server>, transport: &Transport) -> Self {
        Self::Local(server, Arc::new(Caller::local(transport)))
    }

    pub(super) async fn dial(transport: &Transport, url: &str) -> Result<Self, Reason> {
        Ok(Self::Remote(Remote(Arc::new(Pool::dial(transport, url).await?))))
    }

    pub(super) fn is_open(&self) -> bool {
        match self {
            Self::Local(server, _) => !server.is_closing(),
            Self::Remote(remote) => remote.0.is_open(),
        }
    }
}

/// Whether `process` answers at `url`, on a new connection.
pub(crate) async fn probe_listener(
    transport: &Transport,
    url: &str,
    process: AttemptId,
    is_own: bool,
) -> Result<(), Reason> {
    let lease = LeaseName::new(if is_own { wire::OWN_KNOCK } else { wire::KNOCK }).expect("a valid name");
    match Link::new(Connection::dial(transport, url).await?, Recipient::without_term(process, lease))?
        .probe(false)
        .await
    {
        Ok(_) | Err(Reason::NotReady) => Ok(()),
        Err(reason) => Err(reason),
    }
}

/// A message that either the connection or the caller takes. If the caller gets it back, it was not sent, and never will be.
#[derive(Clone)]
pub(super) struct Payload {
    size: usize,
    message: Arc<Mutex<Option<Bytes>>>,
}

impl Payload {
    pub(super) fn new(message: Bytes) -> Self {
        Self { size: message.len(), message: Arc::new(Mutex::new(Some(message))) }
    }

    fn take(&self) -> Option<Bytes> {
        lock(&self.message).take()
    }

    pub(super) fn abandon(&self, reason: Reason) -> CallError {
        if self.take().is_some() { NotDelivered(reason) } else { Unknown(reason) }
    }
}

pub(super) struct Link {
    connection: Connection,
    pub(super) to: Recipient,
    encoded_to: BinaryMetadataValue,
}

impl Link {
    pub(super) fn new(connection: Connection, to: Recipient) -> Result<Self, Reason> {
        Ok(Self {
            connection,
            encoded_to: BinaryMetadataValue::from_bytes(&wire::encode(&to, usize::MAX)?),
            to,
        })
    }

    /// `None` within this process.
    pub(super) fn address(&self) -> Option<&Uri> {
        match &self.connection {
            Connection::Local(..) => None,
            Connection::Remote(remote) => Some(&remote.0.origin),
        }
    }

    pub(super) async fn probe(&self, until_open: bool) -> Result<TermInfo, Reason> {
        match &self.connection {
            Connection::Local(server, _) => server.probe(&self.to, until_open).await,
            Connection::Remote(remote) => {
                let request = self.request(Payload::new(until_open.to_string().into()));
                let info = remote.unary(remote.0.slot(false).await?, wire::PROBE, request).await;
                wire::decode(&info.map_err(|status| remote.reason(&status))?)
            }
        }
    }

    pub(super) async fn hint(&self, hint: &Hint) -> Result<(), Reason> {
        match &self.connection {
            Connection::Local(server, _) => server.hint(&self.to, hint),
            Connection::Remote(remote) => {
                let request = self.request(Payload::new(wire::encode(hint, usize::MAX)?));
                let answer = remote.unary(remote.0.slot(false).await?, wire::HINT, request).await;
                answer.map(drop).map_err(|status| remote.reason(&status))
            }
        }
    }

    pub(super) async fn call(&self, envelope: &Envelope, payload: &Payload) -> Result<Bytes, CallError> {
        // Also within this process, so that the limit does not depend on where the leader is.
        let own = envelope.metadata.as_ref().map(|own| own.encode()).transpose().map_err(NotDelivered)?;
        let remote = match &self.connection {
            Connection::Local(server, caller) => {
                let admission = server.find(&self.to).map_err(NotDelivered)?;
                let charge = admission.reserve(payload.size, envelope)?;
                let request = payload.take().unwrap_or_default();
                return Ok(admission.call(caller, envelope, request, charge).await?.json);
            }
            Connection::Remote(remote) => remote,
        };
        let slot = remote.0.slot(false).await.map_err(NotDelivered)?;
        let mut request = self.request(payload.clone());
        let metadata = request.metadata_mut();
        metadata.insert(wire::SIZE, payload.size.into());
        metadata.insert(wire::WAIT, (envelope.wait.as_millis() as u64).into());
        if let Some(trace) = envelope.trace.traceparent().and_then(|trace| trace.parse().ok()) {
            metadata.insert(wire::TRACE, trace);
        }
        if let Some(state) = envelope.trace.tracestate().and_then(|state| state.parse().ok()) {
            metadata.insert(wire::TRACE_STATE, state);
        }
        if let Some(own) = own {
            let mut own = BinaryMetadataValue::from_bytes(&own);
            own.set_sensitive(true);
            metadata.insert_bin(wire::METADATA, own);
        }
        let answer =
            remote.unary(slot, if envelope.is_cast { wire::CAST } else { wire::CALL }, request).await;
        answer.map_err(|status| match wire::from_status(&status) {
            Some(error) => error,
            None if is_unprocessed(&status) => NotDelivered(remote.reason(&status)),
            None => payload.abandon(remote.reason(&status)),
        })
    }

    /// The stream ends early if the connection fails.
    pub(super) async fn subscribe(&self, from: u64) -> Result<BoxStream<'static, Batch>, Reason> {
        match &self.connection {
            Connection::Local(server, _) => server.subscribe(&self.to, from),
            Connection::Remote(remote) => {
                let (slot, request) =
                    (remote.0.slot(true).await?, self.request(Payload::new(from.to_string().into())));
                let body = remote
                    .send(&slot, wire::SUBSCRIBE, request)
                    .await
                    .map_err(|status| remote.reason(&status))?;
                let largest = wire::LARGEST_MESSAGE + 2 * wire::BATCH_BYTES;
                let messages = Streaming::new_response(Raw, body, StatusCode::OK, None, Some(largest));
                Ok(messages.scan(slot, |_, message| ready(message.ok().and_then(Batch::decode))).boxed())
            }
        }
    }

    fn request(&self, payload: Payload) -> Request<Payload> {
        let mut request = Request::from_parts(MetadataMap::with_capacity(8), Extensions::new(), payload);
        request.metadata_mut().insert_bin(wire::RECIPIENT, self.encoded_to.clone());
        request
    }
}

impl Remote {
    /// Returns when the response has begun.
    async fn send(
        &self,
        slot: &Slot,
        method: &'static str,
        request: Request<Payload>,
    ) -> Result<Incoming, Status> {
        let (metadata, _, payload) = request.into_parts();
        let mut uri = self.0.origin.clone().into_parts();
        uri.path_and_query = Some(PathAndQuery::from_static(method));
        let mut request = http::Request::new(unary::request(move || payload.take()));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_parts(uri).map_err(|error| Status::unknown(error.to_string()))?;
        *request.headers_mut() = metadata.into_headers();
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        let response =
            slot.sender().send_request(request).await.map_err(|error| Status::from_error(error.into()))?;
        match Status::from_header_map(response.headers()) {
            Some(status) => Err(status),
            None if response.status().is_success() => Ok(response.into_body()),
            None => Err(Status::unknown(format!("HTTP status {}", response.status()))),
        }
    }

    async fn unary(
        &self,
        slot: Slot,
        method: &'static str,
        request: Request<Payload>,
    ) -> Result<Bytes, Status> {
        let body = self.send(&slot, method, request).await?;
        // The response has begun, so no later error may pass for a refusal.
        unary::read(body, wire::LARGEST_MESSAGE)
            .await
            .message
            .ok_or_else(|| Status::unknown("the answer broke off"))
    }

    fn reason(&self, status: &Status) -> Reason {
        if let Some(error) = wire::from_status(status) {
            return error.reason().clone();
        }
        let cause =
            causes(status).skip(1).last().map_or_else(|| status.message().into(), ToString::to_string);
        Reason::Unreachable(format!("{}: {cause}", self.0.origin))
    }
}

/// HTTP/2 has two ways for a server to say that it has not processed a stream (RFC 9113, section 8.7).
fn is_unprocessed(status: &Status) -> bool {
    causes(status).filter_map(|cause| cause.downcast_ref::<h2::Error>()).any(|error| {
        let refusal = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
        error.is_remote() && error.reason() == Some(refusal)
    })
}
