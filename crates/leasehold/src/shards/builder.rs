//! [`ShardsBuilder`], which configures this replica as a member of a group, and the methods of [`Node`] that
//! create it.

use super::{
    Shards, ShardsError,
    group::{GroupActor, Settings},
    joining::{GroupOptions, Keys, LeadShard},
    message::GroupMsg,
};
use crate::{
    election::WarmUp,
    health::Health,
    lease_options::LeaseOptions,
    node::Node,
    support::early_drop::EarlyDrop,
    term::Term,
    worker::{Tree, WorkResult, Worker},
};
use leasehold_core::{BoxFuture, timing::MAX_TTL};
use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};
use tokio::sync::watch;

const DEFAULT_SETTLE_TIME: Duration = Duration::from_secs(30);
const DEFAULT_MOVE_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_MOVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Configures this replica as a member of a group. Created by [`Node::shards`] and [`Node::partitions`].
///
/// # Examples
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// use std::time::Duration;
///
/// let feeds = node
///     .shards("feeds", 16)
///     .ttl(Duration::from_secs(30))
///     .weight(2) // Take twice as many shards as a replica with the default weight.
///     .lead(|_shard, term| async move {
///         term.quiescing().await;
///     })
///     .await?;
/// assert_eq!(feeds.name().as_str(), "feeds");
/// # Ok(())
/// # }
/// ```
#[must_use = "a replica joins the group only once `lead`, `lead_actor` or `lead_tree` is called"]
pub struct ShardsBuilder<K = u32> {
    /// The settings that do not depend on `K`.
    untyped: GroupOptions,
    /// Converts the last part of a shard's lease name to the key that the user's code gets.
    parse_key: fn(&str) -> K,
}

impl Node {
    /// Sets up a group of `count` shards, numbered from 0, that are spread over the replicas. The count is 1
    /// to [`MAX_SHARDS`](super::MAX_SHARDS), and fixed once the group exists. [`Layout`](super::Layout) maps
    /// keys to shards.
    ///
    /// See [`ShardsBuilder::lead`] for an example.
    pub fn shards(&self, name: impl AsRef<str>, count: u32) -> ShardsBuilder {
        ShardsBuilder::new(self, name.as_ref(), Keys::Count(count), |index| {
            index.parse().expect("written as a number")
        })
    }

    /// Sets up a group like [`shards`](Self::shards), for a changing set of names, such as tenants.
    ///
    /// Give every replica the same set. The worker of a removed name is asked to stop. If the sender is
    /// dropped, the last set stays.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use std::collections::BTreeSet;
    /// use tokio::sync::{mpsc, watch};
    ///
    /// let (tenants, names) = watch::channel(BTreeSet::from(["acme".to_owned()]));
    /// let (started, mut starts) = mpsc::unbounded_channel();
    /// let _billing = node
    ///     .partitions("billing", names)
    ///     .lead(move |tenant, term| {
    ///         let _ = started.send(tenant);
    ///         async move {
    ///             term.quiescing().await;
    ///         }
    ///     })
    ///     .await?;
    /// assert_eq!(starts.recv().await.as_deref(), Some("acme"));
    ///
    /// // A new name gets a worker of its own.
    /// tenants.send_if_modified(|tenants| tenants.insert("globex".to_owned()));
    /// assert_eq!(starts.recv().await.as_deref(), Some("globex"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Replicas with different sets
    /// The sets may differ for a while. A new name may then wait for a few ttls, and a removed name runs
    /// until all replicas have removed it. The note of a removed name stays in the store.
    ///
    /// # Limits
    /// A partition's lease is `GROUP/partition/NAME`. If that is not a valid [`LeaseName`](crate::LeaseName),
    /// an error is logged, and the partition gets no worker. A set of more than
    /// [`MAX_SHARDS`](super::MAX_SHARDS) names is refused at the start; later, it is logged and ignored.
    pub fn partitions(
        &self,
        name: impl AsRef<str>,
        names: watch::Receiver<BTreeSet<String>>,
    ) -> ShardsBuilder<String> {
        ShardsBuilder::new(self, name.as_ref(), Keys::Named(names), str::to_owned)
    }
}

/// Defines setters for the lease options that the elections of all shards share.
macro_rules! election_setters {
    ($($name:ident: $type:ty),*) => {$(
        #[doc = concat!("[`ElectionBuilder::", stringify!($name), "`](crate::ElectionBuilder::", stringify!($name), ") for each shard.")]
        pub fn $name(mut self, $name: $type) -> Self {
            self.untyped.options.$name = $name.into();
            self
        }
    )*};
}

impl<K: Clone + Send + Sync + 'static> ShardsBuilder<K> {
    /// Returns the number of shards, for `leasehold-service`; `None` for partitions.
    #[doc(hidden)]
    #[must_use]
    pub const fn count(&self) -> Option<u32> {
        if let Keys::Count(count) = self.untyped.keys { Some(count) } else { None }
    }

    /// Returns the node, for `leasehold-service`.
    #[doc(hidden)]
    #[must_use]
    pub const fn node(&self) -> &Node {
        &self.untyped.node
    }

    fn new(node: &Node, group: &str, keys: Keys, parse_key: fn(&str) -> K) -> Self {
        let untyped = GroupOptions {
            node: node.clone(),
            group: group.to_owned(),
            keys,
            options: LeaseOptions::default(),
            weight: 1,
            settle: DEFAULT_SETTLE_TIME,
            move_within: DEFAULT_MOVE_TIMEOUT,
            warm_up: None,
            keeps_warm: false,
            health: None,
            replaces_lease: false,
            balances_by_load: false,
            pauses_after_crashes: false,
            keeps_note: false,
        };
        Self { untyped, parse_key }
    }

    election_setters!(
        ttl: Duration, margin: Duration, renew_every: Duration, grace: Duration, crash_witness: bool,
        join_within: Duration, abort_on_overrun: bool, max_silence: Duration
    );

    /// Sets this replica's share of the shards, relative to the weights of the others. With zero, it takes
    /// none. Default 1.
    pub const fn weight(mut self, weight: u16) -> Self {
        self.untyped.weight = weight;
        self
    }

    /// Balances the shards by the loads that their workers [report](Term::set_load), and not by their number.
    /// Default: off.
    ///
    /// The setting takes effect once all members have it and a load above zero is published, and after the
    /// [settle time](Self::settle). A shard moves only if the receiver's load after the move is at least 10%
    /// below the current holder's load before it. Each load is divided by the member's
    /// [weight](Self::weight).
    ///
    /// # How loads are measured
    /// The first load of a shard is published a minute into its term. The load is an average over five
    /// minutes, follows the shard to its next holder, and changes only when it is off by a fifth. A shard
    /// without a load counts as the mean, and every shard counts as at least an eighth of the mean.
    ///
    /// While the reports of nearly all members are below a quarter of their published loads, those loads
    /// stay, and so do the shards. The low loads count once a shard has reported more than zero for 15
    /// minutes in all.
    ///
    /// Slow swings of the loads keep some shards moving.
    pub const fn balance_by_load(mut self, balances: bool) -> Self {
        self.untyped.balances_by_load = balances;
        self
    }

    /// Pauses a shard whose holders keep dying, so that it cannot take all replicas down. Default: off.
    ///
    /// Set this on all members, because a member without it takes paused shards too. Groups of entities
    /// ignore it: they set the fatal message aside instead.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let imports = node
    ///     .shards("imports", 4)
    ///     .pause_after_crashes(true)
    ///     .lead(|_shard, term| async move {
    ///         // Work that bad input could make run out of memory.
    ///         term.quiescing().await;
    ///     })
    ///     .await?;
    /// assert_eq!(imports.name().as_str(), "imports");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Suspects and strikes
    /// A shard whose term has expired or crashed is a *suspect*, until one of its workers has run for two
    /// minutes. Each holder that dies meanwhile gives it a *strike*. After the second strike, the shard stays
    /// vacant for a ttl and 15 to 30 s. Each further strike doubles the time beyond the ttl, up to 16
    /// minutes, unless most shards have as many strikes. The strikes are kept in the store.
    ///
    /// The worker of a suspect starts after two further requests to the store, for which it waits at most
    /// 2 s. A suspect moves for balance only if all shards of its holder are suspects, and is then a suspect
    /// no longer. With a strike, it does not move for balance, and has no standby. A crash during a warm-up
    /// does not count as a strike.
    ///
    /// Strikes last an hour. Deploys add none, and replicas that are lost together count once. A term that is
    /// lost in an outage of the store makes its shard a suspect. Three replicas that die one after the other
    /// can briefly pause a healthy shard that passed from each to the next. The pauses are random, which
    /// separates the fatal shard from its neighbours.
    ///
    /// # Ending a pause
    /// `leasehold resume` takes the group or the lease of one shard, and also succeeds if none is paused. The
    /// shard starts within a third of the ttl, and keeps its strikes.
    pub const fn pause_after_crashes(mut self, pauses: bool) -> Self {
        self.untyped.pauses_after_crashes = pauses;
        self
    }

    /// Sets how long balancing waits after a change of the group. Default 30 s, at most 24 h.
    ///
    /// A new member waits this long for its share. All moves for balance wait this long after a member has
    /// left or restarted, or over a quarter of the partitions have changed. So a rolling restart makes the
    /// fewest moves if its steps are shorter than this time.
    ///
    /// Further changes delay balancing by at most ten times the settle time. A smaller change, such as of a
    /// weight or of one partition, begins the wait only on replicas that had no shard to give away.
    ///
    /// Vacant shards and those of a leaving replica do not wait. During the first settle time of a new group,
    /// the wait is at most a second.
    pub fn settle(mut self, settle: Duration) -> Self {
        self.untyped.settle = settle.min(MAX_TTL);
        self
    }

    /// Sets the time limit of one move. Default 30 s; less than 1 s counts as 1 s.
    ///
    /// At most half of the time is for the warm-up. The old worker has the rest to finish, and is then
    /// dropped. The limit also applies to the worker of a removed partition.
    pub fn move_within(mut self, within: Duration) -> Self {
        self.untyped.move_within = within.max(MIN_MOVE_TIMEOUT);
        self
    }

    /// Sets whether a worker that fails or panics without leaving a note passes on the one that it inherited,
    /// so that a broken replica loses no state. The next worker then gets a note from before the failed work,
    /// and may repeat that work; its [predecessor](Term::predecessor) shows the failure. A note that makes
    /// every worker fail stays too. Default: off.
    pub const fn keep_note_on_failure(mut self, keep: bool) -> Self {
        self.untyped.keeps_note = keep;
        self
    }

    /// Sets whether the shards do the work of an election or a lease that has the name of the group. Each
    /// member then [shares](crate::Lease::shared) that lease, and runs shards only while it does, so a
    /// rolling deploy and its rollback never run both forms at once. The other program needs no change.
    /// Default: off, and a replica only warns if it finds that lease held when it joins.
    ///
    /// Set it on all members, until no rollback is possible. To roll back, stop all members. The other
    /// program starts once the last member has stopped, or a ttl later if a member has crashed. A member that
    /// waits for the lease has the weight 0.
    pub const fn replacing_lease(mut self, replaces: bool) -> Self {
        self.untyped.replaces_lease = replaces;
        self
    }

    /// Sets the checks of whether this replica can serve calls, for `leasehold-service`.
    #[doc(hidden)]
    pub fn health(mut self, health: Health) -> Self {
        self.untyped.health = Some(health);
        self
    }

    /// Prepares this replica to take over a shard, like
    /// [`ElectionBuilder::warm_up`](crate::ElectionBuilder::warm_up).
    ///
    /// The warm-up runs while the previous holder still leads. The worker gets its result from
    /// [`Term::take_warmed`].
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use leasehold::BoxError;
    ///
    /// async fn load_index(shard: u32) -> Result<String, BoxError> {
    ///     Ok(format!("index {shard}"))
    /// }
    ///
    /// let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    /// let _search = node
    ///     .shards("search", 1)
    ///     .warm_up(load_index)
    ///     .lead(move |shard, term| {
    ///         let started = started.clone();
    ///         async move {
    ///             let index = match term.take_warmed::<String>() {
    ///                 Some(index) => index,
    ///                 // A term that begins without a handoff starts cold.
    ///                 None => load_index(shard).await?,
    ///             };
    ///             started.send(index)?;
    ///             term.quiescing().await;
    ///             Ok::<_, BoxError>(())
    ///         }
    ///     })
    ///     .await?;
    /// assert_eq!(starts.recv().await.as_deref(), Some("index 0"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # If the warm-up fails
    /// The shard stays where it is, and its holder offers another. Each shard is tried again after a pause
    /// that grows from 1 s to 60 s. If three different shards fail in a row, this replica is in
    /// [quarantine](super#who-is-blamed). The error is logged, and its beginning is stored for
    /// `leasehold status`.
    pub fn warm_up<F, Fut>(mut self, warm_up: F) -> Self
    where
        F: Fn(K) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output: Send + 'static>> + Send + 'static,
    {
        let warm_up = Arc::new(warm_up);
        let parse_key = self.parse_key;
        self.untyped.warm_up = Some(Box::new(move |shard| {
            let warm_up = warm_up.clone();
            let shard = parse_key(shard);
            WarmUp::new(move || warm_up(shard.clone()))
        }));
        self
    }

    /// Makes the standby of each shard run its [`warm_up`](Self::warm_up) in advance, so that the shard also
    /// starts warm after a crash. Default: off.
    ///
    /// Set this on all members. Groups of entities, and groups without a warm-up, ignore it.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// # use leasehold::BoxError;
    /// # struct Index;
    /// # async fn load_index(_shard: u32) -> Result<Index, BoxError> { Ok(Index) }
    /// let search = node
    ///     .shards("search", 4)
    ///     .warm_up(load_index)
    ///     .keep_warm(true)
    ///     .lead(|shard, term| async move {
    ///         let _index = match term.take_warmed::<Index>() {
    ///             Some(index) => index,
    ///             None => load_index(shard).await?,
    ///         };
    ///         // The index may be old: catch up with the changes since the load, and then serve.
    ///         term.quiescing().await;
    ///         Ok::<_, BoxError>(())
    ///     })
    ///     .await?;
    /// assert_eq!(search.name().as_str(), "search");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Times and limits
    /// [`ElectionBuilder::keep_warm`](crate::ElectionBuilder::keep_warm) describes the timing of warm-ups. In
    /// a group, a term allows a warm-up at least [`move_within`](Self::move_within).
    ///
    /// * A member keeps warm-up results for up to twice its share of the shards, and stands by cold for the
    ///   rest. Plan for three times the memory.
    /// * A member runs four standby warm-ups at once. Warm-ups for a move do not wait for them, and continue
    ///   if the move runs out of time.
    /// * The standby depends only on the holder, the members and their weights. So the shards of a crashed
    ///   member land unevenly, and are balanced after the [settle time](Self::settle). A replaced standby
    ///   stays for that time plus `move_within`.
    /// * A warm-up that no holder has asked for never leads to a quarantine. One for a move is
    ///   [too slow](super#who-is-blamed) only at the age at which a term would stop waiting for it.
    /// * With [`pause_after_crashes`](Self::pause_after_crashes), no standby begins to warm up for a suspect.
    pub const fn keep_warm(mut self, keeps: bool) -> Self {
        self.untyped.keeps_warm = keeps;
        self
    }

    /// Joins the group, and runs `work` for each shard while this replica leads it, like
    /// [`ElectionBuilder::lead`](crate::ElectionBuilder::lead). The work should return when
    /// [`Term::quiescing`] resolves; otherwise each move runs until [its timeout](Self::move_within).
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    /// let _feeds = node
    ///     .shards("feeds", 2)
    ///     .lead(move |shard, term| {
    ///         let _ = started.send(shard);
    ///         async move {
    ///             // Work on the shard until it moves or the replica stops.
    ///             term.quiescing().await;
    ///         }
    ///     })
    ///     .await?;
    ///
    /// // The only member of a group gets all shards.
    /// let mut shards = [starts.recv().await, starts.recv().await];
    /// shards.sort();
    /// assert_eq!(shards, [Some(0), Some(1)]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ShardsError`] for a setting that cannot work, or a count other than the group's. The store must be
    /// reachable at the start, so that the count can be checked; each request is tried three times. Later
    /// outages are waited out. The first start of a group waits 0.5 to 4 s for living members to object, in
    /// case the store has only lost the group.
    pub fn lead<F, Fut>(self, work: F) -> impl Future<Output = Result<Shards<K>, ShardsError>> + Send
    where
        F: Fn(K, Term) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output = ()>> + Send + 'static,
    {
        let work = Arc::new(work);
        let parse_key = self.parse_key;
        self.start(Box::new(move |shard, election, setup| {
            let work = work.clone();
            let shard = parse_key(shard);
            Box::pin(election.lead(move |term| work(shard.clone(), setup.apply(term))))
        }))
    }

    /// Joins the group, and runs an actor for each shard while this replica leads it, like
    /// [`ElectionBuilder::lead_actor`](crate::ElectionBuilder::lead_actor).
    ///
    /// # Errors
    /// Like [`lead`](Self::lead).
    pub fn lead_actor<W, F>(self, make: F) -> impl Future<Output = Result<Shards<K>, ShardsError>> + Send
    where
        W: Worker,
        F: Fn(K, Term) -> (W, W::Arguments) + Send + Sync + 'static,
    {
        let make = Arc::new(make);
        let parse_key = self.parse_key;
        self.start(Box::new(move |shard, election, setup| {
            let make = make.clone();
            let shard = parse_key(shard);
            Box::pin(election.lead_actor(move |term| make(shard.clone(), setup.apply(term))))
        }))
    }

    /// Joins the group, and runs any actor with its linked descendants for each shard while this replica
    /// leads it, like [`ElectionBuilder::lead_tree`](crate::ElectionBuilder::lead_tree).
    ///
    /// # Errors
    /// Like [`lead`](Self::lead).
    pub fn lead_tree<A, F>(self, make: F) -> impl Future<Output = Result<Shards<K>, ShardsError>> + Send
    where
        A: ractor::Actor,
        F: Fn(K, Term) -> Tree<A> + Send + Sync + 'static,
    {
        let make = Arc::new(make);
        let parse_key = self.parse_key;
        self.start(Box::new(move |shard, election, setup| {
            let make = make.clone();
            let shard = parse_key(shard);
            Box::pin(election.lead_tree(move |term| make(shard.clone(), setup.apply(term))))
        }))
    }

    /// Returns the name of the group, for `leasehold-service`.
    #[doc(hidden)]
    #[must_use]
    pub fn group(&self) -> &str {
        &self.untyped.group
    }

    /// Joins the group and spawns its actor, which calls `lead` to start the election of a shard.
    fn start(self, lead: Box<LeadShard>) -> BoxFuture<'static, Result<Shards<K>, ShardsError>> {
        Box::pin(async move {
            let args = Box::new(self.untyped.join(lead).await?);
            let Settings { node, names, report, .. } = &args.settings;
            let node = node.clone();
            let names = names.clone();
            let report = report.subscribe();
            let failures = node.context().failures.clone();
            let actor = node
                .spawn_child(GroupActor, args, |actor, plan| {
                    drop(actor.cast(GroupMsg::Leave(Box::new(plan))));
                })
                .await?;
            Ok(Shards {
                names,
                parse_key: self.parse_key,
                actor,
                report,
                failures,
                node: node.downgrade(),
                stop_within: None,
                early_drop: EarlyDrop::from_now(),
            })
        })
    }
}

impl<K> fmt::Debug for ShardsBuilder<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ShardsBuilder({:?} on {:?})", self.untyped.group, self.untyped.node)
    }
}
