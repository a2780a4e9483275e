//! [`Sharded`]: the caller's side of a service that has one actor for each shard of a group.
//!
//! Entities (virtual actors) can move to another group, for example to change the number of shards. The old
//! group then refuses calls with the name of its *successor*, and a [`Follower`] sends them there.

use super::{
    Proxy,
    client::Client,
    leases::Leases,
    relay::{Follow, Hub},
    target::{Settings, Target},
};
use crate::{
    NetworkError, Protocol, Reason, TARGET, limits::Limits, lock, method::Descriptor, successor,
    wire::prefix::MAX_NAME_BYTES,
};
use leasehold_runtime::{LeaseName, shards::Layout};
use std::{
    fmt,
    marker::PhantomData,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// Routes keys to the proxies of a group's shards. Created by [`Network::sharded`](crate::Network::sharded).
///
/// The proxies share one watch of the store, but each has its own limit of pending calls. Clones are cheap.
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
/// let shards = replica.node.shards("counters", 4);
/// let counters = replica.serve_actor_shards(shards, |_shard, _term, _events| (Counter, ())).await?;
///
/// // The same key always reaches the same shard.
/// assert_eq!(call!(counters.key("ada"), Msg::Add, 5)?, 5);
/// assert_eq!(call!(counters.key("ada"), Msg::Add, 1)?, 6);
/// # Ok(())
/// # }
/// ```
pub struct Sharded<P> {
    group: Arc<Group>,
    protocol: PhantomData<fn(P)>,
}

/// The caller's state for one group of shards.
struct Group {
    layout: Layout,
    leases: Arc<Leases>,
    settings: Settings,
    /// The route and the event relay of each shard, by its number. Each is created on first use.
    hubs: Vec<OnceLock<Arc<Hub>>>,
    /// `None` unless this is the original group of some entities.
    follower: Option<Arc<dyn Follow>>,
}

/// Tracks which group currently serves one kind of entity.
struct Follower {
    client: Arc<Client>,
    /// The group that the proxies were created for.
    origin: Layout,
    settings: Settings,
    /// Whether calls go to `last_successor`. This is outside the mutex, so that calls take no lock in the
    /// usual case that the entities have not moved.
    has_moved: AtomicBool,
    /// The last successor. It is kept after a redirect back to the origin, because two groups can redirect to
    /// each other for a while.
    last_successor: Mutex<Option<Group>>,
}

impl<P: Protocol> Sharded<P> {
    pub(crate) fn new(client: &Arc<Client>, layout: Layout, limits: Limits) -> Self {
        let leases = Leases::group(client, &layout);
        let group = Group::new(layout, leases, Self::settings(client, limits), None);
        Self { group: Arc::new(group), protocol: PhantomData }
    }

    /// Creates proxies whose keyed calls and subscriptions follow redirects when the entities move to another
    /// group.
    pub(crate) fn of_entities(client: &Arc<Client>, layout: Layout, limits: Limits) -> Self {
        let settings = Self::settings(client, limits);
        let follower = Arc::new(Follower {
            client: client.clone(),
            origin: layout.clone(),
            settings: settings.clone(),
            has_moved: AtomicBool::new(false),
            last_successor: Mutex::default(),
        });
        let leases = Leases::of_entities(client, &layout, &layout);
        Self { group: Arc::new(Group::new(layout, leases, settings, Some(follower))), protocol: PhantomData }
    }

    fn settings(client: &Client, limits: Limits) -> Settings {
        Settings { protocol: Descriptor::of::<P>(), limits, budget: client.budget.share() }
    }

    /// Returns the proxy of the shard that `key` belongs to. This is cheap. Calls do not send the key: if the
    /// actor needs it, put it into the request too.
    ///
    /// The proxy [subscribes to the key](Proxy::subscribe_to). Any bytes can choose a shard, but events can be
    /// [published](crate::Publisher::publish_to) only to a key of 1 to 200 bytes of text. The subscriber of any
    /// other key gets only the events that are published to all.
    #[must_use]
    pub fn key(&self, key: impl AsRef<[u8]>) -> Proxy<P> {
        let key = key.as_ref();
        // Nothing can be published to the empty key, so it stands in for those that are too long or no text.
        let text = if key.len() <= MAX_NAME_BYTES { str::from_utf8(key).unwrap_or_default() } else { "" };
        Proxy { key: Some(text.into()), ..self.proxy(self.group.layout.shard_of(key)) }
    }

    /// Returns the proxy of the shard with this index. This is cheap. It subscribes to all events of the shard.
    ///
    /// # Errors
    /// [`NetworkError::Config`] if `index` is not below the number of shards.
    pub fn shard(&self, index: u32) -> Result<Proxy<P>, NetworkError> {
        let layout = &self.group.layout;
        if index >= layout.count() {
            return Err(NetworkError::Config(format!(
                "group {} has {} shards, numbered from 0, and no shard {index}",
                layout.name(),
                layout.count()
            )));
        }
        Ok(self.proxy(index))
    }

    /// Returns the proxies of all shards, in shard order.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = Proxy<P>> {
        (0..self.group.layout.count()).map(|shard| self.proxy(shard))
    }

    fn proxy(&self, shard: u32) -> Proxy<P> {
        Proxy::from_hub(self.group.hub(shard))
    }
}

impl Group {
    fn new(
        layout: Layout,
        leases: Arc<Leases>,
        settings: Settings,
        follower: Option<Arc<dyn Follow>>,
    ) -> Self {
        let hubs = vec![OnceLock::new(); layout.count() as usize];
        Self { layout, leases, settings, hubs, follower }
    }

    fn hub(&self, shard: u32) -> Arc<Hub> {
        let Self { layout, leases, settings, hubs, follower } = self;
        let create_hub = || Hub::new(Target::new(leases, layout.lease(shard), settings), follower.clone());
        hubs[shard as usize].get_or_init(create_hub).clone()
    }
}

impl Follow for Follower {
    fn hub_of(&self, key: &str) -> Option<Arc<Hub>> {
        if !self.has_moved.load(Relaxed) {
            return None;
        }
        lock(&self.last_successor).as_ref().map(|group| group.hub(group.layout.shard_of(key)))
    }

    fn follow(&self, from: &LeaseName, refusal: &Reason) -> bool {
        let Some(next_group) = successor::named_by(refusal) else { return false };
        let mut last_successor = lock(&self.last_successor);
        let current_group = match &*last_successor {
            Some(group) if self.has_moved.load(Relaxed) => &group.layout,
            _ => &self.origin,
        };
        // The refusal is stale: another call has already been redirected away from `from`. Keep the current
        // group, and let the caller retry there.
        if current_group.name() != from {
            return true;
        }

        let has_moved = next_group != self.origin;
        if has_moved && last_successor.as_ref().is_none_or(|group| group.layout != next_group) {
            tracing::warn!(
                target: TARGET,
                group = %self.origin.name(), successor = %next_group.name(), shards = next_group.count(),
                "these entities have moved to another group, and calls follow them; \
                 name that group in the next release of this program"
            );
            let leases = Leases::of_entities(&self.client, &next_group, &self.origin);
            *last_successor = Some(Group::new(next_group, leases, self.settings.clone(), None));
        }
        self.has_moved.store(has_moved, Relaxed);
        true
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
