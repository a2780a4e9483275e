//! [`Partitioned`]: the caller's side of a service that has one actor for each named partition of a group.

use super::{
    Proxy,
    client::Client,
    leases::Leases,
    relay::Hub,
    target::{Settings, Target},
};
use crate::{NetworkError, Protocol, limits::Limits, lock, method::Descriptor};
use leasehold_runtime::LeaseName;
use std::{
    collections::HashMap,
    fmt,
    marker::PhantomData,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// A partition that nobody has used for this long may be forgotten, because partitions come and go.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// Gives out the proxies of a group's [named partitions](leasehold_runtime::Node::partitions). Created by
/// [`Network::partitioned`](crate::Network::partitioned). Clones are cheap.
///
/// # Examples
/// With the `Counter` actor from the [crate's example](crate#examples):
///
/// ```
/// # use leasehold::service::prelude::*;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # enum Msg { Add(u64, Reply<u64>) }
/// # protocol!(Msg, name = "counter");
/// # struct Counter;
/// # impl Actor for Counter {
/// #     type Msg = Msg; type State = u64; type Arguments = ();
/// #     async fn pre_start(&self, _: ActorRef<Msg>, (): ()) -> Result<u64, BoxError> { Ok(0) }
/// #     async fn handle(&self, _: ActorRef<Msg>, msg: Msg, sum: &mut u64) -> Result<(), BoxError> {
/// #         let Msg::Add(n, reply) = msg; *sum += n; reply.send(*sum); Ok(())
/// #     }
/// # }
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// let replica = Replica::in_memory().await?;
/// let (_tenants, names) = tokio::sync::watch::channel(["acme".to_owned()].into());
/// let group = replica.node.partitions("counters", names);
/// let counters = replica.serve_actor_partitions(group, |_tenant, _term, _events| (Counter, ())).await?;
/// assert_eq!(call!(counters.partition("acme")?, Msg::Add, 5)?, 5);
/// # Ok(())
/// # }
/// ```
pub struct Partitioned<P> {
    group: Arc<Group>,
    protocol: PhantomData<fn(P)>,
}

/// The caller's state for one group of partitions.
struct Group {
    client: Arc<Client>,
    name: LeaseName,
    settings: Settings,
    partitions: Mutex<HashMap<LeaseName, Partition>>,
}

struct Partition {
    hub: Arc<Hub>,
    used_at: Instant,
}

impl<P: Protocol> Partitioned<P> {
    pub(crate) fn new(client: &Arc<Client>, name: LeaseName, limits: Limits) -> Self {
        let settings = Settings { protocol: Descriptor::of::<P>(), limits, budget: client.budget.share() };
        let group = Group { client: client.clone(), name, settings, partitions: Mutex::default() };
        Self { group: Arc::new(group), protocol: PhantomData }
    }

    /// Returns the proxy of the partition `name`. The first use of a name starts a watch of its lease, which
    /// later uses share.
    ///
    /// The partition need not exist yet. A call waits for it until its timeout, and then fails with
    /// [`NoLeader`](crate::Reason::NoLeader). So check a name that comes from your own clients first.
    ///
    /// # Errors
    /// [`NetworkError::Name`] if `GROUP/partition/NAME` is not a valid [`LeaseName`].
    pub fn partition(&self, name: impl AsRef<str>) -> Result<Proxy<P>, NetworkError> {
        let lease = LeaseName::new(format!("{}/partition/{}", self.group.name, name.as_ref()))?;
        Ok(Proxy::from_hub(self.group.hub(lease)))
    }
}

impl Group {
    fn hub(&self, lease: LeaseName) -> Arc<Hub> {
        let now = Instant::now();
        let mut partitions = lock(&self.partitions);
        if let Some(partition) = partitions.get_mut(&lease) {
            partition.used_at = now;
            return partition.hub.clone();
        }
        // Forget idle partitions only when the map would grow, which amortizes the scan.
        if partitions.len() == partitions.capacity() {
            partitions.retain(|_, other| Arc::strong_count(&other.hub) > 1 || now - other.used_at < MAX_IDLE);
        }
        let leases = Leases::partition(&self.client, &self.name, &lease);
        let hub = Hub::new(Target::new(&leases, lease.clone(), &self.settings), None);
        partitions.insert(lease, Partition { hub: hub.clone(), used_at: now });
        hub
    }
}

impl<P> Clone for Partitioned<P> {
    fn clone(&self) -> Self {
        Self { group: self.group.clone(), protocol: PhantomData }
    }
}

impl<P> fmt::Debug for Partitioned<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partitioned({})", self.group.name)
    }
}
