//! What a [`Replica`] serves, and the handles that it keeps.

use super::Replica;
use crate::{NetworkError, Partitioned, Protocol, Proxy, Publisher, ServiceMessage, Sharded, lock};
use leasehold_runtime::{
    Election, ElectionBuilder, LeaseName, Term, Tree,
    ractor::Actor,
    shards::{Shards, ShardsBuilder},
};
use std::{any::Any, sync::Arc};

type ProtocolOf<A> = <<A as Actor>::Msg as ServiceMessage>::Protocol;
type Handle = Box<dyn Any + Send>;

impl Replica {
    /// Serves an actor whenever this replica wins `election`, and returns a proxy that calls the current
    /// leader.
    ///
    /// `make` creates the actor and its arguments for each term. Unlike with [`Network::serve_actor`](crate::Network::serve_actor), the
    /// replica keeps the election's [handle](Self::election_handle). See [`Replica`](Replica#examples) for an example.
    ///
    /// # Errors
    /// Like [`Network::serve_actor`](crate::Network::serve_actor).
    pub async fn serve_actor<A, F>(
        &self,
        election: ElectionBuilder,
        make: F,
    ) -> Result<Proxy<ProtocolOf<A>>, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(Term, Publisher<ProtocolOf<A>>) -> (A, A::Arguments) + Send + Sync + 'static,
    {
        self.keep_election(self.network.serve_actor(election, make).await?)
    }

    /// Serves an actor for each shard that this replica leads, and returns the proxies of all shards.
    ///
    /// `make` receives the shard number, and creates the actor and its arguments for each term. Unlike with
    /// [`Network::serve_actor_shards`](crate::Network::serve_actor_shards), the replica keeps the group's [handle](Self::shards_handle). See
    /// [`Sharded`](Sharded#examples) for an example.
    ///
    /// # Errors
    /// Like [`Network::serve_actor_shards`](crate::Network::serve_actor_shards).
    pub async fn serve_actor_shards<A, F>(
        &self,
        shards: ShardsBuilder,
        make: F,
    ) -> Result<Sharded<ProtocolOf<A>>, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(u32, Term, Publisher<ProtocolOf<A>>) -> (A, A::Arguments) + Send + Sync + 'static,
    {
        let proxies = self.network.sharded(shards.group(), shards.count().unwrap_or_default())?;
        self.keep(self.network.serve_actor_shards(shards, make).await?);
        Ok(proxies)
    }

    /// Like [`serve_actor_shards`](Self::serve_actor_shards), for [named partitions](leasehold_runtime::Node::partitions).
    /// `make` receives the partition's name. See [`Partitioned`](Partitioned#examples) for an example.
    ///
    /// # Errors
    /// Like [`serve_actor_shards`](Self::serve_actor_shards).
    pub async fn serve_actor_partitions<A, F>(
        &self,
        partitions: ShardsBuilder<String>,
        make: F,
    ) -> Result<Partitioned<ProtocolOf<A>>, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(String, Term, Publisher<ProtocolOf<A>>) -> (A, A::Arguments) + Send + Sync + 'static,
    {
        let proxies = self.network.partitioned(partitions.group())?;
        self.keep(self.network.serve_actor_shards(partitions, make).await?);
        Ok(proxies)
    }

    /// Like [`serve_actor`](Self::serve_actor), for the root of a [`Tree`].
    /// [`Network::serve_tree`](crate::Network::serve_tree) describes how it stops.
    ///
    /// # Errors
    /// Like [`serve_actor`](Self::serve_actor).
    pub async fn serve_tree<A, F>(
        &self,
        election: ElectionBuilder,
        make: F,
    ) -> Result<Proxy<ProtocolOf<A>>, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(Term, Publisher<ProtocolOf<A>>) -> Tree<A> + Send + Sync + 'static,
    {
        self.keep_election(self.network.serve_tree(election, make).await?)
    }

    /// Like [`serve_actor_shards`](Self::serve_actor_shards), with a [tree](Self::serve_tree) for each shard.
    ///
    /// # Errors
    /// Like [`serve_actor_shards`](Self::serve_actor_shards).
    pub async fn serve_tree_shards<A, F>(
        &self,
        shards: ShardsBuilder,
        make: F,
    ) -> Result<Sharded<ProtocolOf<A>>, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(u32, Term, Publisher<ProtocolOf<A>>) -> Tree<A> + Send + Sync + 'static,
    {
        let proxies = self.network.sharded(shards.group(), shards.count().unwrap_or_default())?;
        self.keep(self.network.serve_tree_shards(shards, make).await?);
        Ok(proxies)
    }

    /// Like [`serve_actor_partitions`](Self::serve_actor_partitions), with a [tree](Self::serve_tree) for each
    /// partition.
    ///
    /// # Errors
    /// Like [`serve_actor_shards`](Self::serve_actor_shards).
    pub async fn serve_tree_partitions<A, F>(
        &self,
        partitions: ShardsBuilder<String>,
        make: F,
    ) -> Result<Partitioned<ProtocolOf<A>>, NetworkError>
    where
        A: Actor<Msg: ServiceMessage>,
        F: Fn(String, Term, Publisher<ProtocolOf<A>>) -> Tree<A> + Send + Sync + 'static,
    {
        let proxies = self.network.partitioned(partitions.group())?;
        self.keep(self.network.serve_tree_shards(partitions, make).await?);
        Ok(proxies)
    }

    /// Keeps `handle`, typically that of an election or a shard group, alive until the last clone of this
    /// replica is dropped.
    pub fn keep(&self, handle: impl Any + Send) {
        let handle = share::<Election>(Box::new(handle));
        let handle = share::<Shards>(handle);
        let handle = share::<Shards<String>>(handle);
        lock(&self.owned).served.push(handle);
    }

    /// Returns the handle of the election `name`, if this replica serves or [keeps](Self::keep) it.
    ///
    /// The election runs while the replica or this handle exists, until the node shuts down. To stop it
    /// earlier, serve it through the [`network`](Self::network), which gives you the only handle.
    #[must_use]
    pub fn election_handle(&self, name: &str) -> Option<Arc<Election>> {
        self.find(name, Election::name)
    }

    /// Like [`election_handle`](Self::election_handle), for a group of numbered shards. The handle tells which
    /// shards this replica [leads](Shards::leading), and can [drain](Shards::set_weight) it.
    #[must_use]
    pub fn shards_handle(&self, name: &str) -> Option<Arc<Shards>> {
        self.find(name, Shards::name)
    }

    /// Like [`shards_handle`](Self::shards_handle), for a group of named partitions.
    #[must_use]
    pub fn partitions_handle(&self, name: &str) -> Option<Arc<Shards<String>>> {
        self.find(name, Shards::name)
    }

    fn keep_election<P: Protocol>(&self, election: Election) -> Result<Proxy<P>, NetworkError> {
        let proxy = self.network.proxy(election.name().as_str())?;
        self.keep(election);
        Ok(proxy)
    }

    fn find<T: 'static>(&self, name: &str, name_of: fn(&T) -> &LeaseName) -> Option<Arc<T>> {
        let owned = lock(&self.owned);
        let handles = owned.served.iter().filter_map(|handle| handle.downcast_ref::<Arc<T>>());
        handles.rev().find(|handle| name_of(handle).as_str() == name).cloned()
    }
}

/// Puts `handle` into an `Arc` if it is a `T`, so that it can be given out.
fn share<T: Send + Sync + 'static>(handle: Handle) -> Handle {
    match handle.downcast::<T>() {
        Ok(handle) => Box::new(Arc::<T>::from(handle)),
        Err(other) => other,
    }
}
