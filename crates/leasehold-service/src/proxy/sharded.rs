//! Services that are spread over shards.

use super::{Proxy, leases::Leases, target::Target};
use crate::{Network, NetworkError, Protocol, Publisher, Service};
use leasehold::{
    Term,
    shards::{Layout, Shards, ShardsBuilder},
};
use std::{
    fmt,
    marker::PhantomData,
    sync::{Arc, OnceLock},
};

impl Network {
    /// Like [`serve`](Self::serve), with one actor for each shard or partition that this replica leads.
    ///
    /// # Errors
    /// [`NetworkError`] if the network does not listen, or the group cannot be joined.
    pub async fn serve_shards<K, S, F>(
        &self,
        shards: ShardsBuilder<K>,
        make: F,
    ) -> Result<Shards<K>, NetworkError>
    where
        K: Clone + Send + Sync + 'static,
        S: Service,
        F: Fn(K, Term, Publisher<S::Protocol>) -> (S, S::Arguments) + Send + Sync + 'static,
    {
        let server = self.server()?;
        Ok(shards.lead_actor(move |shard, term| make(shard, term.clone(), server.begin::<S>(&term))).await?)
    }

    /// Proxies for the group `name`, which has `count` shards. Make it once, and clone it. If the group has another count,
    /// all calls are refused with [`Reason::Layout`](crate::Reason::Layout).
    ///
    /// # Errors
    /// [`NetworkError`] for an invalid name or count.
    pub fn sharded<P: Protocol>(
        &self,
        name: impl AsRef<str>,
        count: u32,
    ) -> Result<Sharded<P>, NetworkError> {
        let layout = Layout::new(name, count)?;
        let (leases, targets) = (Leases::group(&self.client, &layout), vec![OnceLock::new(); count as usize]);
        Ok(Sharded { group: Arc::new(Group { layout, leases, targets }), protocol: PhantomData })
    }
}

/// The proxies of a group's shards. They share one watch, and one limit of pending calls. Clones are cheap.
pub struct Sharded<P> {
    group: Arc<Group>,
    protocol: PhantomData<fn(P)>,
}

struct Group {
    layout: Layout,
    leases: Arc<Leases>,
    targets: Vec<OnceLock<Arc<Target>>>,
}

impl<P: Protocol> Sharded<P> {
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
        let Group { layout, leases, targets } = &*self.group;
        Proxy::to(
            targets[shard as usize]
                .get_or_init(|| Target::new(leases, layout.lease(shard), P::VERSION))
                .clone(),
        )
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
