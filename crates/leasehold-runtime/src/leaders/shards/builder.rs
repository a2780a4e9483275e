//! [`ShardsBuilder`], which configures this replica as a member of a group, and the methods of [`Node`] that
//! create it.

use super::{
    Shards, ShardsError,
    group::{GroupActor, Settings},
    joining::{GroupOptions, Keys, LeadShard},
    message::GroupMsg,
};
use crate::{
    health::Health,
    leaders::election::{FirstWarmUps, WarmUp},
    locks::lease_options::LeaseOptions,
    node::Node,
    support::early_drop::EarlyDrop,
    term::{
        Term,
        worker::{Tree, WorkResult, Worker},
    },
};
use leasehold_core::{BoxFuture, internal::timing::MAX_TTL};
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
    /// The replicas' sets may differ temporarily. The worker of a new name may then start a few ttls late,
    /// and the worker of a removed name runs until all replicas have removed the name. The
    /// [note](Term::leave_note) of a removed name stays in the store.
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
        #[doc = concat!(
            "[`ElectionBuilder::", stringify!($name), "`](crate::ElectionBuilder::", stringify!($name),
            ") for each shard."
        )]
        pub fn $name(mut self, $name: $type) -> Self {
            self.untyped.options.$name = $name.into();
            self
        }
    )*};
}

impl<K: Clone + Send + Sync + 'static> ShardsBuilder<K> {
    /// Returns the number of shards, for `leasehold::service`; `None` for partitions.
    #[doc(hidden)]
    #[must_use]
    pub const fn count(&self) -> Option<u32> {
        if let Keys::Count(count) = self.untyped.keys { Some(count) } else { None }
    }

    /// Returns the node, for `leasehold::service`.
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
    /// Balancing by load begins once all members have enabled it, a load above zero has been published, and
    /// the [settle time](Self::settle) has passed.
    ///
    /// A shard moves only if the receiver's load after the move is at least 10% below the holder's load
    /// before the move. Each member's load is first divided by its [weight](Self::weight). For example, with
    /// equal weights, a member with a load of 100 can give a member with 60 a shard whose load is at most 30.
    ///
    /// # How loads are measured
    /// * A shard's load is the average of its reports over five minutes. It is first published a minute after
    ///   the term begins, and the shard's next holder inherits it.
    /// * A published load is updated only when it is off by 20% of itself or of the mean load, whichever is
    ///   larger.
    /// * A shard without a published load is assumed to have the mean load.
    /// * Every shard is assumed to have at least an eighth of the mean load, so that idle shards are spread
    ///   too.
    ///
    /// While nearly all members report less than a quarter of their published loads, the published loads are
    /// frozen, so a quiet period moves no shards. The lower loads are adopted once a shard has reported a
    /// load above zero for a total of 15 minutes.
    ///
    /// If loads rise and fall slowly, some shards keep moving.
    pub const fn balance_by_load(mut self, balances: bool) -> Self {
        self.untyped.balances_by_load = balances;
        self
    }

    /// Pauses a shard whose holders keep dying, so that it cannot take all replicas down. Default: off.
    ///
    /// Set this on all members, because a member without it takes paused shards too. Groups of entities
    /// ignore it: they set aside the message that causes the crashes instead.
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
    ///         // Import here. If bad input keeps crashing the process, the shard is paused.
    ///         term.quiescing().await;
    ///     })
    ///     .await?;
    /// assert_eq!(imports.name().as_str(), "imports");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Suspects and strikes
    /// A shard becomes a *suspect* when its term expires or its holder crashes. It is cleared once one of its
    /// workers has run for two minutes. Each holder that dies before then adds a *strike*, which the store
    /// keeps for an hour.
    ///
    /// After the second strike, the shard stays vacant for one ttl plus a pause of 15 to 30 s. Each further
    /// strike doubles the pause, up to 16 minutes, unless most shards have as many strikes. For example, with
    /// a ttl of 10 s, the third strike leaves the shard vacant for 40 to 70 s. The pauses are random, so that
    /// the shard that causes the crashes restarts apart from the healthy shards of the same holder.
    ///
    /// Failures are counted as follows:
    ///
    /// * Deploys, and crashes during a warm-up, add no strike.
    /// * Replicas that are lost together count once.
    /// * Losing a term in an outage of the store makes the shard a suspect.
    /// * A healthy shard can be paused briefly if three of its holders in a row die for other reasons.
    ///
    /// A suspect is treated differently from other shards:
    ///
    /// * Starting its worker takes two extra requests to the store, which delay it by at most 2 s.
    /// * Rebalancing moves it only if all shards of its holder are suspects. Such a move clears the
    ///   suspicion.
    /// * Once it has a strike, rebalancing does not move it, and it has no standby.
    ///
    /// # Ending a pause
    /// Run `leasehold resume` with the name of the group, or of one shard's lease. The shard starts within a
    /// third of the ttl, and keeps its strikes. The command also succeeds if no shard is paused.
    pub const fn pause_after_crashes(mut self, pauses: bool) -> Self {
        self.untyped.pauses_after_crashes = pauses;
        self
    }

    /// Sets how long balancing waits after a change of the group. Default 30 s, at most 24 h.
    ///
    /// * A new member waits this long before it gets its share of the shards.
    /// * All rebalancing waits this long after a member leaves or restarts, or after more than a quarter of
    ///   the partitions change.
    /// * A smaller change, such as to a weight or to one partition, starts the wait only on replicas that had
    ///   no shard to give away.
    /// * Repeated changes extend the wait to at most ten times the settle time.
    /// * Vacant shards, and the shards of a leaving replica, are reassigned without waiting.
    /// * While a group is younger than the settle time, the wait is at most a second.
    ///
    /// To minimize moves during a rolling restart, choose a time longer than one step of the restart.
    pub fn settle(mut self, settle: Duration) -> Self {
        self.untyped.settle = settle.min(MAX_TTL);
        self
    }

    /// Sets the time limit of one move. Default 30 s; less than 1 s counts as 1 s.
    ///
    /// At most half of the time is for the warm-up. The old worker has the rest to finish, and is then
    /// dropped. The limit also applies to the worker of a removed partition.
    ///
    /// Choose more than twice the duration of your warm-up:
    ///
    /// * Without [`keep_warm`](Self::keep_warm), a warm-up that outlasts its move is cancelled, so a slow one
    ///   looks like one that hangs. After three of them, the member is in [quarantine](super#who-is-blamed).
    ///   The shards of a member that crashes then go to the members that are not in quarantine, however few
    ///   these are, or to all if there is none.
    /// * With `keep_warm`, the warm-up continues. The move first fails with a warning, and succeeds at a
    ///   later attempt.
    pub fn move_within(mut self, within: Duration) -> Self {
        self.untyped.move_within = within.max(MIN_MOVE_TIMEOUT);
        self
    }

    /// Sets whether a shard keeps its previous [note](Term::leave_note) when a worker fails or panics without
    /// leaving a new one. This prevents a broken replica from losing the shard's state. Default: off.
    ///
    /// The next worker then gets the note from before the failure, and may repeat some work. It can detect
    /// the failure with [`Term::predecessor`]. The note is kept even if it is what makes every worker fail.
    pub const fn keep_note_on_failure(mut self, keep: bool) -> Self {
        self.untyped.keeps_note = keep;
        self
    }

    /// Makes the members hold the lease with the group's name even if the store does not know that lease.
    /// Default: off.
    ///
    /// A group never needs this to replace an election or a lock: if the store knows a lease of its name,
    /// each member holds it in [shared mode](crate::Lease::shared), and runs shards only while it does. The
    /// old leader and the shards therefore never run at the same time, during either a rolling deploy or a
    /// rollback. The old program needs no change. A member has weight 0 while it waits for the lease.
    ///
    /// Otherwise the members only watch the name. An election of that name waits for them. But the first lock
    /// or schedule of that name is granted, and overlaps with the shards until the members have seen it and
    /// dropped their workers. With this setting, it waits too.
    ///
    /// The old program acquires the lease once the last member has stopped, or a ttl later if a member has
    /// crashed.
    ///
    /// * While the old program holds the lease, `leasehold status` shows the members as `draining`.
    /// * If a member crashes or is paused, only its own shards move.
    /// * `leasehold handoff` cannot give the lease back to the old program.
    /// * If all members lose the store for a ttl, an old program that still waits may acquire the lease. The
    ///   shards then wait until it stops.
    /// * Each member writes to the one record of the old lease three times in a ttl. Only a group with
    ///   a name that was never a lease avoids that.
    pub const fn replacing_lease(mut self, replaces: bool) -> Self {
        self.untyped.replaces_lease = replaces;
        self
    }

    /// Sets the checks of whether this replica can serve calls, for `leasehold::service`.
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
    /// a group, [`move_within`](Self::move_within) replaces the limit of 10 minutes if it is longer.
    ///
    /// * In a deploy, stop an old replica only when the new one has [warmed up](super::Shards::warmed_up).
    /// * A member that leaves gives the planned successor a third of its search. It then asks the standby as
    ///   well, and the first that is ready takes over.
    /// * A member keeps warm-up results for up to twice its share of the shards, and does not warm up for any
    ///   others. Plan for four times the memory: a member with a share of 10 may keep 20 more warm, and
    ///   leads more than its share for a while after a crash and in a deploy.
    /// * A member runs at most four standby warm-ups at once. Warm-ups for a move bypass this limit, and
    ///   continue even if the move times out.
    /// * The choice of standby depends only on the holder, the members and their weights. The shards of a
    ///   crashed member are therefore spread unevenly, until they are rebalanced after the [settle
    ///   time](Self::settle).
    /// * When a shard gets a new standby, the old one keeps its result for 10 minutes, if it has room.
    /// * Only warm-ups that a holder has requested for a move can put a member in quarantine. Such a warm-up
    ///   counts as [too slow](super#who-is-blamed) only once it has timed out.
    /// * With [`pause_after_crashes`](Self::pause_after_crashes), no standby begins to warm up for a suspect.
    ///
    /// # While members change
    /// * The limit of twice the share uses the share rounded up, and does not count shards that are about to
    ///   move to the member. When new members lower its share, it may keep the results of the shards for
    ///   which they have replaced it.
    /// * Other members stand by for the shards that exceed a member's limit. If none has room, as with very
    ///   unequal weights, those shards have no warm standby.
    /// * A new member that stands by for no shard still warms up for one before it is ready, so that a deploy
    ///   leaves the others time to replace the results that they have lost. With `pause_after_crashes`, it
    ///   does so only for a shard that it will lead. If such a group has no more shards than members, make
    ///   the deploy wait for the time of one warm-up, as with Kubernetes' `minReadySeconds`.
    /// * A new member whose warm-ups have all failed also tries shards that it does not stand by for, even with
    ///   `pause_after_crashes`, until one succeeds.
    /// * When a group starts for the first time, a member may be ready before it is the standby of any shard.
    /// * If a member crashes during a deploy, or several stop at once, a shard can be left without a warm
    ///   standby. A shutdown as long as three warm-ups covers the orderly cases.
    /// * If no candidate is ready in time, a member that leaves gives the shard to the first that it has
    ///   asked. It then waits for that member's warm-up, as long as its shutdown allows. The gap of the
    ///   handoff includes that wait.
    /// * Members without this setting choose other standbys. A shard may then have two standbys or none, and
    ///   a takeover may be cold and take up to two ttls.
    ///
    /// # When something fails
    /// * A member whose warm-ups hang stays the standby, so a crash of a holder then costs a whole load. The
    ///   alert `LeaseholdCopiesMissing` reports that. After a warm-up has timed out, and until one succeeds,
    ///   a member that leaves chooses this one only if it reports that it is ready.
    /// * If the warm-ups of a shard's holder and of its standby both hang, no other member loads the shard.
    ///   It stays unserved until one of the two is stopped, so give the requests of a warm-up timeouts.
    /// * leasehold cannot see the load that a worker does itself after a cold start. That load does not delay
    ///   readiness, and no warm standby takes over from it, so give it a timeout too.
    /// * A member that fails a health check keeps its results for 10 minutes, and lets healthy members
    ///   acquire shards first.
    /// * If the group [replaces a lease](Self::replacing_lease), an outage of the store drops all results.
    /// * With `pause_after_crashes`, a shard whose term was lost gets its next warm standby only after two
    ///   minutes.
    /// * A warm-up that kills its process moves on from standby to standby. With `pause_after_crashes`, the
    ///   members that see two standbys in a row die within two minutes each suspend that warm-up for 16
    ///   minutes. A replica that has crashed twice under one id loads nothing in advance for 10 minutes. A
    ///   replica with a new id knows of neither, and tries again.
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
    /// Returns [`ShardsError`] if a setting is invalid, if the group exists with another shard count, or if
    /// the store cannot be reached to check the count. Each request is tried three times. Once the replica
    /// has joined, it waits for the store to recover from any outage.
    ///
    /// # Creating a group
    /// If a persistent store has no record of the group, this call waits 0.5 to 4 s. The store may have lost
    /// its data, and the wait lets running members restore their shard count.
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

    /// Returns the name of the group, for `leasehold::service`.
    #[doc(hidden)]
    #[must_use]
    pub fn group(&self) -> &str {
        &self.untyped.group
    }

    /// Joins the group and spawns its actor, which calls `lead` to start the election of a shard.
    fn start(self, lead: Box<LeadShard>) -> BoxFuture<'static, Result<Shards<K>, ShardsError>> {
        Box::pin(async move {
            let args = Box::new(self.untyped.join(lead).await?);
            let Settings { node, names, report, warm_up_pool, .. } = &args.settings;
            let first_warm_ups = FirstWarmUps::of(warm_up_pool.as_ref());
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
                first_warm_ups,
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
