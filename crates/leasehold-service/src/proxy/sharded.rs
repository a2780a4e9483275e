//! Services that are spread over shards.

use super::{
    Proxy,
    client::Client,
    leases::Leases,
    relay::Hub,
    target::{Settings, Target},
};
use crate::{Protocol, limits::Limits, method::Descriptor};
use leasehold::shards::Layout;
use std::{
    fmt,
    marker::PhantomData,
    sync::{Arc, OnceLock},
};

/// The proxies of a group's shards. They share one watch. Each has its own limit of pending calls. Clones are cheap.
pub struct Sharded<P> {
    group: Arc<Group>,
    protocol: PhantomData<fn(P)>,
}

struct Group {
    layout: Layout,
    leases: Arc<Leases>,
    settings: Settings,
    hubs: Vec<OnceLock<Arc<Hub>>>,
}

impl<P: Protocol> Sharded<P> {
    pub(crate) fn new(client: &Arc<Client>, layout: Layout, limits: Limits) -> Self {
        let settings = Settings { protocol: Descriptor::of::<P>(), limits, budget: client.budget.share() };
        let leases = Leases::group(client, &layout);
        let hubs = vec![OnceLock::new(); layout.count() as usize];
        Self { group: Arc::new(Group { layout, leases, settings, hubs }), protocol: PhantomData }
    }

    /// The proxy of the shard that `key` belongs to. This is cheap. The key is not sent: if the actor needs it, put it into
    /// the request too.
    #[must_use]
    pub fn key(&self, key: impl AsRef<[u8]>) -> Proxy<P> {
        self.shard(self.group.layout.shard_of(key))
    }

    /// The proxies of all shards, from shard 0 on.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = Proxy<P>> {
        (0..self.group.layout.count()).map(|shard| self.shard(shard))
    }

    fn shard(&self, shard: u32) -> Proxy<P> {
        let Group { layout, leases, settings, hubs } = &*self.group;
        let hub =
            hubs[shard as usize].get_or_init(|| Hub::new(Target::new(leases, layout.lease(shard), settings)));
        Proxy::to(hub.clone())
    }
}

impl<P> Clone for Sharded<P> {
    fn clone(&self) -> Self {
        Self { group: self.group.clone(), protocol: PhantomData }
    }
}

impl<P> fmt::Debug for Sharded<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sharded({}, {})", self.group.layout.name(), self.group.layout.count())
    }
}
