//! Setting up a replica as a member of a group.

use super::{
    Shards, ShardsError,
    group::{GroupActor, Settings},
    joining::{GroupOptions, Keys, Lead},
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

/// A group before this replica joins it. Created by [`Node::shards`] and [`Node::partitions`].
#[must_use = "a replica joins the group only once `lead`, `lead_actor` or `lead_tree` is called"]
pub struct ShardsBuilder<K = u32> {
    untyped: GroupOptions,
    key: fn(&str) -> K,
}

impl Node {
    /// Sets up a group of `count` shards, numbered from 0, that are spread over the replicas. The count is 1 to
    /// [`MAX_SHARDS`](super::MAX_SHARDS), and fixed once the group exists. [`Layout`](super::Layout) maps keys to shards.
    pub fn shards(&self, name: impl AsRef<str>, count: u32) -> ShardsBuilder {
        ShardsBuilder::new(self, name.as_ref(), Keys::Count(count), |index| {
            index.parse().expect("written as a number")
        })
    }

    /// Like [`shards`](Self::shards), for a set of names that changes, such as tenants. Give every replica the same set; they may
    /// differ for a while. The worker of a removed name is asked to stop. If the sender is dropped, the last set stays.
    /// While the sets differ, a new name may wait for a few ttls, and a removed name runs until all replicas have removed it. Its
    /// note stays in the store.
    ///
    /// A partition's lease is `GROUP/partition/NAME`. If that is no valid [`LeaseName`](crate::LeaseName), an error is logged, and the
    /// partition gets no worker. A set of more than [`MAX_SHARDS`](super::MAX_SHARDS) names is refused at the start; later,
    /// it is logged and ignored.
    pub fn partitions(
        &self,
        name: impl AsRef<str>,
        names: watch::Receiver<BTreeSet<String>>,
    ) -> ShardsBuilder<String> {
        ShardsBuilder::new(self, name.as_ref(), Keys::Named(names), str::to_owned)
    }
}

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
    /// The number of shards, for `leasehold-service`; `None` for partitions.
    #[doc(hidden)]
    #[must_use]
    pub const fn count(&self) -> Option<u32> {
        if let Keys::Count(count) = self.untyped.keys { Some(count) } else { None }
    }

    /// The node, for `leasehold-service`.
    #[doc(hidden)]
    #[must_use]
    pub const fn node(&self) -> &Node {
        &self.untyped.node
    }

    fn new(node: &Node, group: &str, keys: Keys, key: fn(&str) -> K) -> Self {
        let untyped = GroupOptions {
            node: node.clone(),
            group: group.to_owned(),
            keys,
            options: LeaseOptions::default(),
            weight: 1,
            settle: Duration::from_secs(30),
            move_within: Duration::from_secs(30),
            warm_up: None,
            keeps_warm: false,
            health: None,
            replaces_lease: false,
            balances_by_load: false,
            pauses: false,
            keeps_note: false,
        };
        Self { untyped, key }
    }

    election_setters!(
        ttl: Duration, margin: Duration, renew_every: Duration, grace: Duration, crash_witness: bool,
        join_within: Duration, abort_on_overrun: bool, max_silence: Duration
    );

    /// This replica's share of the shards, relative to the weights of the others. With zero, it takes none. Default 1.
    pub const fn weight(mut self, weight: u16) -> Self {
        self.untyped.weight = weight;
        self
    }

    /// Whether shards are balanced by the loads that their workers [report](Term::set_load), and not by their number. Default: off.
    ///
    /// It takes effect once all members have it and a load above zero is published, and after the [settle time](Self::settle). The
    /// first load of a shard is published a minute into its term. It is an average over five minutes, follows the shard to its next
    /// holder, and changes only when it is off by a fifth. A shard without one counts as the mean, and none as less than an eighth of
    /// that. A shard moves only if the receiver ends at least a tenth below the giver's load, each divided by its [weight](Self::weight).
    ///
    /// While the reports of nearly all members are below a quarter of their published loads, those loads stay, and so do the shards. The low
    /// loads count once a shard has reported more than zero for 15 minutes in all.
    ///
    /// Slow swings of the loads keep some shards moving.
    pub const fn balance_by_load(mut self, balances: bool) -> Self {
        self.untyped.balances_by_load = balances;
        self
    }

    /// Whether a shard whose holders keep dying is paused, so that it cannot take all replicas down. Default: off. Set it on all members,
    /// because one without it takes paused shards too. Groups of entities ignore it: they set the fatal message aside instead.
    ///
    /// A shard whose term has expired or crashed is a suspect, until one of its workers has run for two minutes. Each holder that dies
    /// meanwhile gives it a strike. After the second strike, it stays vacant for a ttl and 15 to 30 s. Each further one doubles those
    /// seconds, up to 16 minutes, unless most shards have as many. The strikes are kept in the store. `leasehold resume` ends a pause.
    ///
    /// The worker of a suspect starts after two further requests to the store, for which it waits at most 2 s. A suspect moves
    /// for balance only if all shards of its holder are suspects, and is then a suspect no longer. With a strike, it does not move for balance,
    /// and has no standby. A death in a warm-up is no strike.
    ///
    /// Strikes last an hour. Deploys add none, and replicas that are lost together count once. A term that is lost in an outage of the store
    /// makes its shard a suspect. Three replicas that die one after the other can briefly pause a healthy shard that passed from each to the
    /// next. The pauses are random, which separates the fatal shard from its neighbours.
    ///
    /// `leasehold resume` takes the group or the lease of one shard, and also succeeds if none is paused. The shard starts within a third of the
    /// ttl, and keeps its strikes.
    pub const fn pause_after_crashes(mut self, pauses: bool) -> Self {
        self.untyped.pauses = pauses;
        self
    }

    /// How long a new member waits for its share, and how long all moves for balance wait after a member has left or restarted, or
    /// over a quarter of the partitions have changed. A rolling restart whose steps are shorter makes the fewest moves. Default 30 s, at most 24 h.
    /// Further changes delay balancing by at most ten times this. A smaller change, such as of a weight or of one partition, begins
    /// this wait only on replicas that had no shard to give away.
    ///
    /// Vacant shards and those of a leaving replica do not wait. For this long after a group has started, a second is enough.
    pub fn settle(mut self, settle: Duration) -> Self {
        self.untyped.settle = settle.min(MAX_TTL);
        self
    }

    /// The time for one move: at most half of it for the warm-up, and the rest for the old worker to finish, which is then
    /// dropped. It also applies to the worker of a removed partition. Default 30 s; less than 1 s counts as 1 s.
    pub fn move_within(mut self, within: Duration) -> Self {
        self.untyped.move_within = within.max(Duration::from_secs(1));
        self
    }

    /// Whether a worker that fails or panics without leaving a note passes on the one that it inherited, so that a broken replica
    /// loses no state. The next worker then gets a note from before the failed work, and may repeat that work; its
    /// [predecessor](Term::predecessor) shows the failure. A note that makes every worker fail stays too. Default: off.
    pub const fn keep_note_on_failure(mut self, keep: bool) -> Self {
        self.untyped.keeps_note = keep;
        self
    }

    /// Whether the shards do the work of an election or a lease that has the name of the group. Each member then
    /// [shares](crate::Lease::shared) that lease, and runs shards only while it does, so a rolling deploy and its rollback never run both
    /// forms at once. The other program needs no change. Default: off, and a replica only warns if it finds that lease held when it joins.
    ///
    /// Set it on all members, until no rollback is possible. To roll back, stop them all. The other program starts after the last, or a
    /// ttl later if a member has crashed. A member that waits for the lease has the weight 0.
    pub const fn replacing_lease(mut self, replaces: bool) -> Self {
        self.untyped.replaces_lease = replaces;
        self
    }

    /// For `leasehold-service`: whether this replica can serve.
    #[doc(hidden)]
    pub fn health(mut self, health: Health) -> Self {
        self.untyped.health = Some(health);
        self
    }

    /// Prepares this replica to take over a shard, like [`ElectionBuilder::warm_up`](crate::ElectionBuilder::warm_up). If it fails, the shard stays where it is,
    /// and its holder offers another. Each shard is tried again after a pause that grows from 1 s to 60 s. If three different
    /// shards fail in a row, this replica is in [quarantine](super#who-is-blamed).
    /// The error is logged, and its beginning is stored for `leasehold status`.
    pub fn warm_up<F, Fut>(mut self, warm_up: F) -> Self
    where
        F: Fn(K) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output: Send + 'static>> + Send + 'static,
    {
        let warm_up = Arc::new(warm_up);
        let key = self.key;
        self.untyped.warm_up = Some(Box::new(move |shard| {
            let warm_up = warm_up.clone();
            let shard = key(shard);
            WarmUp::new(move || warm_up(shard.clone()))
        }));
        self
    }

    /// Whether the standby of each shard runs its [`warm_up`](Self::warm_up) in advance, so that it also starts warm after
    /// a crash. Default: off. Set it on all members. Groups of entities, and those without a warm-up, ignore it.
    ///
    /// [`ElectionBuilder::keep_warm`](crate::ElectionBuilder::keep_warm) has an example and the times. In a group, a
    /// term allows a warm-up at least [`move_within`](Self::move_within).
    ///
    /// * A member keeps copies of up to twice its share, and stands by cold for the rest. Plan for three times the memory.
    /// * It runs four such warm-ups at once. Those for a move do not wait for them, and go on if the move runs out of time.
    /// * The standby depends only on the holder, the members and their weights. So the shards of a crashed member
    ///   land unevenly, and are balanced after the [settle time](Self::settle). A replaced standby stays for that time
    ///   plus `move_within`.
    /// * A warm-up that no holder has asked for never leads to a quarantine. One for a move is
    ///   [too slow](super#who-is-blamed) only at the age at which a term would stop waiting for it.
    /// * With [`pause_after_crashes`](Self::pause_after_crashes), no standby begins to warm up for a suspect.
    pub const fn keep_warm(mut self, keeps: bool) -> Self {
        self.untyped.keeps_warm = keeps;
        self
    }

    /// Joins the group, and runs `work` for each shard while this replica leads it, like [`ElectionBuilder::lead`](crate::ElectionBuilder::lead). The work
    /// should return when [`Term::quiescing`] resolves; otherwise each move takes [its whole time](Self::move_within).
    ///
    /// # Errors
    /// [`ShardsError`] for a setting that cannot work, or a count other than the group's. The store must answer at the start,
    /// for that check; it is asked three times. Later outages are waited out. The first start of a group waits 0.5 to 4 s for
    /// living members to object, in case the store has only lost the group.
    pub fn lead<F, Fut>(self, work: F) -> impl Future<Output = Result<Shards<K>, ShardsError>> + Send
    where
        F: Fn(K, Term) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: WorkResult<Output = ()>> + Send + 'static,
    {
        let work = Arc::new(work);
        let key = self.key;
        self.start(Box::new(move |shard, election, setup| {
            let work = work.clone();
            let shard = key(shard);
            Box::pin(election.lead(move |term| work(shard.clone(), setup.apply(term))))
        }))
    }

    /// Joins the group, and runs an actor for each shard while this replica leads it, like [`ElectionBuilder::lead_actor`](crate::ElectionBuilder::lead_actor).
    ///
    /// # Errors
    /// Like [`lead`](Self::lead).
    pub fn lead_actor<W, F>(self, make: F) -> impl Future<Output = Result<Shards<K>, ShardsError>> + Send
    where
        W: Worker,
        F: Fn(K, Term) -> (W, W::Arguments) + Send + Sync + 'static,
    {
        let make = Arc::new(make);
        let key = self.key;
        self.start(Box::new(move |shard, election, setup| {
            let make = make.clone();
            let shard = key(shard);
            Box::pin(election.lead_actor(move |term| make(shard.clone(), setup.apply(term))))
        }))
    }

    /// Joins the group, and runs any actor with its linked descendants for each shard while this replica leads it, like
    /// [`ElectionBuilder::lead_tree`](crate::ElectionBuilder::lead_tree).
    ///
    /// # Errors
    /// Like [`lead`](Self::lead).
    pub fn lead_tree<A, F>(self, make: F) -> impl Future<Output = Result<Shards<K>, ShardsError>> + Send
    where
        A: ractor::Actor,
        F: Fn(K, Term) -> Tree<A> + Send + Sync + 'static,
    {
        let make = Arc::new(make);
        let key = self.key;
        self.start(Box::new(move |shard, election, setup| {
            let make = make.clone();
            let shard = key(shard);
            Box::pin(election.lead_tree(move |term| make(shard.clone(), setup.apply(term))))
        }))
    }

    /// The name of the group, for `leasehold-service`.
    #[doc(hidden)]
    #[must_use]
    pub fn group(&self) -> &str {
        &self.untyped.group
    }

    fn start(self, lead: Box<Lead>) -> BoxFuture<'static, Result<Shards<K>, ShardsError>> {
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
                key: self.key,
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
