//! What `leasehold-entity` needs of calls and events. Not for other users.
//!
//! A *keyed* call is the JSON of the request, a line feed, and a header. A keyed event is the key as a JSON string, and then the
//! JSON of the event. Replicas of different releases exchange both, so only add to them.

pub use crate::{server::Outlet, wire::decode};

use crate::{
    CallError, Network, NetworkError, Protocol, Proxy, Reason, Subscription,
    proxy::Form,
    reply::{self, Answer, Port},
    server::Adapter,
};
use bytes::Bytes;
use leasehold::{
    Node, Term,
    extension::{Handler, HandlerActor, Unfit},
    shards::{Shards, ShardsBuilder},
};
use serde::de::DeserializeOwned;
use std::{fmt, sync::Arc};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

/// Makes the header of an attempt. It is told whether the outcome of an earlier attempt is unknown.
pub type Header<'a> = dyn Fn(bool) -> Result<Vec<u8>, Reason> + Send + Sync + 'a;

/// Makes a keyed call, and repeats it while its outcome is unknown.
pub async fn call<P: Protocol, T: DeserializeOwned>(
    proxy: &Proxy<P>,
    request: P::Request,
    header: &Header<'_>,
) -> Result<T, CallError> {
    let read = |json: &[u8]| {
        decode(json).map_err(|reason| match reason {
            Reason::Malformed(why) => Reason::Malformed(format!(
                "the reply is committed, but is {why}; its call id may have been used for another request"
            )),
            other => other,
        })
    };
    proxy.send(request, Form::Keyed(header), read).await
}

/// Subscribes to the events of one key.
pub async fn subscribe<P: Protocol>(proxy: &Proxy<P>, key: &str) -> Result<Subscription<P::Event>, Reason> {
    let mut subscription = proxy.subscribe().await?;
    subscription.key = Some(key_prefix(key));
    Ok(subscription)
}

pub(crate) fn key_prefix(key: &str) -> Vec<u8> {
    serde_json::to_vec(key).unwrap_or_default()
}

/// Fails if `network` could not serve on `node`.
pub fn check(network: &Network, node: &Node) -> Result<(), NetworkError> {
    network.server(node)?;
    network.limits.checked().map(drop)
}

/// Serves keyed calls. The requests of each handler are [`KeyedCall`]s.
pub async fn serve<P: Protocol>(
    network: &Network,
    shards: ShardsBuilder,
    unfit: watch::Receiver<Option<Unfit>>,
    make: impl Fn(u32, Term, Outlet) -> Arc<dyn Handler> + Send + Sync + 'static,
) -> Result<Shards, NetworkError> {
    let make = move |shard, term, events| (HandlerActor(make(shard, term, Outlet::new::<P>(events))), ());
    network.lead_shards(shards, Adapter::of_handler(), Some(unfit), make).await
}

/// A keyed call at the leader. If its term ends before [`begin`](Self::begin), it goes to the next leader.
pub struct KeyedCall {
    body: Vec<u8>,
    /// The position of the line feed.
    divide: usize,
    port: Port,
    deadline: Instant,
}

impl KeyedCall {
    pub(crate) fn new(body: &[u8], mut port: Port) -> Result<Self, Reason> {
        let why = "the leader serves entities; call them through `Entities`";
        let found = body.iter().rposition(|byte| *byte == b'\n').zip(port.call.deadline);
        let (divide, deadline) = found.ok_or_else(|| Reason::Malformed(why.into()))?;
        port.is_pristine = true;
        Ok(Self { body: body.to_vec(), divide, port, deadline })
    }

    #[must_use]
    pub fn header(&self) -> &[u8] {
        &self.body[self.divide + 1..]
    }

    /// When the caller stops waiting.
    #[must_use]
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.port.is_closed()
    }

    /// Reads the request. What is sent to the [`Reply`](crate::Reply) in it, if there is one, does not go to the caller.
    pub fn request<T: DeserializeOwned>(&self) -> Result<(T, Option<HeldReply>), Reason> {
        let (port, answered) = Port::new(self.port.call.clone());
        let (request, unused) = reply::decode_request(&self.body[..self.divide], Some(port))?;
        Ok((request, unused.is_none().then_some(HeldReply(answered))))
    }

    /// The call may have an effect from now on.
    pub const fn begin(&mut self) {
        self.port.is_pristine = false;
    }

    pub fn answer(self, json: Bytes) {
        self.port.answer(|_| Ok(json));
    }

    /// Tells the caller that the call has had no effect.
    pub fn refuse(self, reason: Reason) {
        self.port.refuse(reason);
    }
}

impl fmt::Debug for KeyedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyedCall({})", self.port.call.term.grant.name())
    }
}

/// Receives what a handler sends to its [`Reply`](crate::Reply).
pub struct HeldReply(oneshot::Receiver<Result<Answer, CallError>>);

impl HeldReply {
    /// The JSON that was sent by now.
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
