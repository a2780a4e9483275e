//! Internal API for `leasehold::entity` and `leasehold-test-cluster`. It may change in any release.
//!
//! An *entity* is a virtual actor with a key, and a *kind* is all entities of one type. The keys are spread
//! over a *group* of shards, each of which has a lease. A *keyed call* is addressed to one entity.

pub use crate::{
    budget::fair_room,
    keyed::{Attempt, Header, HeldReply, KeyedCall, KeyedHandler, Position, check_name},
    proxy::{Hints, Listening},
    readiness::{Readiness, Unready},
    server::{Estimate, Hold, Outlet},
    transport::{Io, Sockets},
    wire::decode,
};
#[cfg(feature = "telemetry")]
pub use leasehold_otel::Telemetry;

use crate::{
    CallError, Event, Gap, Network, NetworkError, Protocol, Proxy, Reason, Sharded, Subscription, Transport,
    method::Descriptor, proxy::RequestKind, server::Adapter,
};
use leasehold_runtime::{
    Node, Term,
    extension::{HandlerActor, Unfit},
    shards::{Layout, Shards, ShardsBuilder},
};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::sync::watch;

/// Announces and looks up the group that has replaced another group of entities.
pub mod successor {
    pub use crate::successor::{
        Fitness, announce, announce_rival, fitness, has_members, health, members, named_by, read, refusal,
        ring, rivals,
    };
}

impl Readiness {
    /// Returns the readiness of a network.
    #[must_use]
    pub fn of(network: &Network) -> Self {
        network.client.readiness.clone()
    }
}

impl Hints {
    /// Returns the handle through which `network` sends and receives hints, which name the entities that have
    /// stored work.
    #[must_use]
    pub fn of(network: &Network) -> Self {
        Self::new(network.client.clone())
    }
}

/// Returns a transport like [`Transport::insecure_plaintext`], but over the given simulated sockets.
pub fn transport(sockets: Arc<dyn Sockets>) -> Transport {
    Transport::simulated(sockets)
}

/// Like [`Network::sharded`], but keyed calls and subscriptions are redirected if the entities move to
/// another group.
pub fn entities<P: Protocol>(network: &Network, name: &str, count: u32) -> Result<Sharded<P>, NetworkError> {
    Ok(Sharded::of_entities(&network.client, Layout::new(name, count)?, network.limits.validate()?))
}

/// Returns a clone of `proxy` that is pinned to the shard whose events `subscription` currently reads. Its
/// calls are not redirected if the entities move to another group.
#[must_use]
pub fn beside<P: Protocol>(proxy: &Proxy<P>, subscription: &Subscription<P::Event>) -> Proxy<P> {
    proxy.beside(subscription)
}

/// Makes a keyed call, and repeats it while its outcome is unknown, within the proxy's timeout.
pub async fn call<P: Protocol, T: DeserializeOwned>(
    proxy: &Proxy<P>,
    request: P::Request,
    header: &Header,
) -> Result<T, CallError> {
    let decode_reply = |json: &[u8]| {
        decode(json).map_err(|reason| match reason {
            Reason::Malformed(why) => Reason::Malformed(format!(
                "the reply is committed, but cannot be decoded ({why}); its call id may have been used for \
                 another request"
            )),
            other => other,
        })
    };
    proxy.send(request, RequestKind::Keyed(header), decode_reply).await
}

/// Makes a keyed call whose header asks for the [position](Outlet::with_position) of the reply.
pub async fn call_with_position<P: Protocol, T: DeserializeOwned>(
    proxy: &Proxy<P>,
    request: P::Request,
    header: &Header,
) -> Result<(T, Position), CallError> {
    proxy.send(request, RequestKind::Keyed(header), Position::split).await
}

/// Like [`Subscription::recv`], but also yields the key's [marks](Outlet::mark), which are internal control
/// messages among its events.
///
/// The value of the [`Event`] is `Ok(event)` for an ordinary event, and `Err(text)` for a mark.
pub async fn recv_with_marks<T: DeserializeOwned + Send + 'static>(
    subscription: &mut Subscription<T>,
) -> Result<Event<Result<T, String>>, Gap> {
    std::future::poll_fn(|cx| subscription.poll_with_marks(cx)).await
}

/// Returns the name of the variant encoded in `json`, if the request type is an enum.
#[must_use]
pub fn variant<P: Protocol>(json: &[u8]) -> Option<&'static str> {
    Descriptor::of::<P>().method(json).name
}

/// Subscribes to the events of one key.
pub async fn subscribe<P: Protocol>(proxy: &Proxy<P>, key: &str) -> Result<Subscription<P::Event>, Reason> {
    proxy.subscribe_to_entity(key).await
}

/// Fails if `network` cannot serve on `node`: it does not listen, belongs to another replica, or has a limit
/// that is out of range.
pub fn check(network: &Network, node: &Node) -> Result<(), NetworkError> {
    network.serving_parts(node)?;
    network.limits.validate().map(drop)
}

/// Joins a group of shards, and serves keyed calls with the handler that `make_handler` creates for each
/// term. While `unfit` has a value, this replica leads a shard only if no other replica can.
pub async fn serve<P: Protocol>(
    network: &Network,
    shards: ShardsBuilder,
    unfit: watch::Receiver<Option<Unfit>>,
    make_handler: impl Fn(u32, Term, Outlet) -> Arc<dyn KeyedHandler> + Send + Sync + 'static,
) -> Result<Shards, NetworkError> {
    let make_worker = move |shard, term, events| {
        let outlet = Outlet::new::<P>(events);
        let handler = make_handler(shard, term, outlet.clone());
        outlet.deliver_to(&handler);
        (HandlerActor(handler), ())
    };
    network.lead_shards(shards, Adapter::of_handler(), Some(unfit), make_worker).await
}
