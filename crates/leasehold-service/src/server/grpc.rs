//! Turns gRPC requests into calls of the [`Server`].

use super::Server;
use crate::{
    CallError::{self, NotDelivered},
    Reason,
    wire::{self, Envelope, Raw, Recipient},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::{HeaderValue, Request, Response, header::CONTENT_TYPE};
use hyper::body::Incoming;
use leasehold::store::TraceContext;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::{Status, Streaming, body::Body, codec::EncodeBody, metadata::MetadataMap};

/// The largest request that is not for the actor.
const CONTROL_BYTES: usize = 1024;
/// How long a request that has not arrived in full keeps its room.
const READ_WITHIN: Duration = Duration::from_secs(30);

pub(super) async fn answer(server: Arc<Server>, request: Request<Incoming>) -> Response<Body> {
    dispatch(&server, request).await.unwrap_or_else(|error| wire::to_status(&error).into_http())
}

async fn dispatch(server: &Server, request: Request<Incoming>) -> Result<Response<Body>, CallError> {
    let (head, body) = request.into_parts();
    let metadata = MetadataMap::from_headers(head.headers);
    let lacks = |key| NotDelivered(Reason::Malformed(format!("the request has no valid `{key}`")));
    let text = |key: &'static str| metadata.get(key).and_then(|value| value.to_str().ok());
    let number = |key| text(key).and_then(|text| text.parse::<u32>().ok()).ok_or_else(|| lacks(key));
    let to = metadata.get_bin(wire::RECIPIENT).and_then(|value| wire::decode(&value.to_bytes().ok()?).ok());
    let to: Recipient = to.ok_or_else(|| lacks(wire::RECIPIENT))?;
    match head.uri.path() {
        method @ (wire::CALL | wire::CAST) => {
            let envelope = Envelope {
                is_cast: method == wire::CAST,
                wait: Duration::from_millis(number(wire::WAIT)?.into()),
                trace: text(wire::TRACE).map_or(TraceContext::NONE, TraceContext::parse),
            };
            let size = number(wire::SIZE)? as usize;
            let bytes = server.reserve(size).map_err(NotDelivered)?;
            let request = read(body, size).await.map_err(NotDelivered)?;
            Ok(respond(stream::iter([server.call(&to, &envelope, request, bytes).await?])))
        }
        method => Box::pin(control(server, &to, method, body)).await.map_err(NotDelivered),
    }
}

async fn control(
    server: &Server,
    to: &Recipient,
    method: &str,
    body: Incoming,
) -> Result<Response<Body>, Reason> {
    let request = read(body, CONTROL_BYTES).await?;
    Ok(match method {
        wire::PROBE => {
            let info = server.probe(to, wire::decode(&request)?).await?;
            respond(stream::iter([wire::encode(&info, usize::MAX)?]))
        }
        wire::SUBSCRIBE => {
            respond(server.subscribe(to, wire::decode(&request)?)?.map(|batch| batch.encode()))
        }
        _ => Status::unimplemented("no such method").into_http(),
    })
}

async fn read(body: Incoming, limit: usize) -> Result<Bytes, Reason> {
    let mut messages = Streaming::new_request(Raw, body, None, Some(limit));
    // Read to the end, or the stream would be reset.
    let both = async { Ok::<_, Status>((messages.message().await?, messages.message().await?)) };
    match timeout(READ_WITHIN, both).await {
        Ok(Ok((Some(message), None))) => Ok(message),
        Ok(Ok(_)) => Err(Reason::Malformed("a request must have one message".into())),
        Ok(Err(status)) => Err(Reason::Malformed(status.message().into())),
        Err(_) => Err(Reason::Timeout),
    }
}

fn respond(messages: impl Stream<Item = Bytes> + Send + 'static) -> Response<Body> {
    let body = EncodeBody::new_server(Raw, messages.map(Ok), None, Default::default(), None);
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
