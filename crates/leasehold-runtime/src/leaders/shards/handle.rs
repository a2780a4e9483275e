//! [`Shards`], the user's handle to the actor of a group.

use super::{group::Report, layout::Names, message::GroupMsg};
use crate::{
    leaders::election::FirstWarmUps,
    node::{
        WeakNode,
        stop_plan::{DEFAULT_STOP_TIMEOUT, StopPlan},
    },
    support::early_drop::EarlyDrop,
    term::stopped::Stopped,
};
use leasehold_core::{LeaseName, StoreError};
use ractor::{ActorId, ActorRef};
use std::time::Duration;
use tokio::{sync::watch, time::Instant};

/// A handle to this replica's membership in a group. Dropping it leaves the group in the background, like
/// [`Shards::stop`] with a timeout of 5 s. If the node is already shutting down, that shutdown's deadlines
/// apply instead.
///
/// `K` names a shard: `u32` for [`Node::shards`](crate::Node::shards), `String` for
/// [`Node::partitions`](crate::Node::partitions).
///
/// # Examples
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// use leasehold::Stopped;
/// use std::time::Duration;
///
/// let feeds = node
///     .shards("feeds", 16)
///     .lead(|_shard, term| async move {
///         term.quiescing().await;
///     })
///     .await?;
/// println!("this replica leads {:?}", feeds.leading());
///
/// // Hand the shards over to the other members, and leave the group.
/// assert_eq!(feeds.stop(Duration::from_secs(10)).await, Stopped::Clean);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it leaves the group; keep it"]
pub struct Shards<K = u32> {
    pub(super) names: Names,
    /// Parses the last part of a shard's lease name.
    pub(super) parse_key: fn(&str) -> K,
    pub(super) actor: ActorRef<GroupMsg>,
    pub(super) report: watch::Receiver<Report>,
    pub(super) first_warm_ups: FirstWarmUps,
    /// The node's list of failures. Dropping the handle removes this group's entry.
    pub(super) failures: watch::Sender<Vec<(ActorId, String)>>,
    pub(super) node: WeakNode,
    /// The time limit that `stop` has set; `None` if the handle is simply dropped.
    pub(super) stop_within: Option<Duration>,
    /// Warns if the handle is dropped right after its creation, which is usually a mistake.
    pub(super) early_drop: EarlyDrop,
}

impl<K> Shards<K> {
    /// Returns the name of the group.
    #[must_use]
    pub const fn name(&self) -> &LeaseName {
        &self.names.group
    }

    /// Returns the shards that this replica leads, in ascending order.
    ///
    /// This is a snapshot, and a term may end at any time. Call [`Term::check`](crate::Term::check) in the
    /// worker before a write.
    #[must_use]
    pub fn leading(&self) -> Vec<K>
    where
        K: Ord,
    {
        let key = |lease| (self.parse_key)(self.names.key(lease));
        let leases = self.report.borrow().leading.clone();
        let mut keys: Vec<_> = leases.iter().map(key).collect();
        keys.sort_unstable();
        keys
    }

    /// Returns whether this replica has [warmed up](Self::warmed_up) since it joined. Once this is `true`, it
    /// stays so.
    #[must_use]
    pub fn has_warmed_up(&self) -> bool {
        self.first_warm_ups.have_ended()
    }

    /// Waits until this replica has warmed up since it joined. A deploy should wait for this before it stops
    /// the next replica. The endpoint `/readyz` of `leasehold::telemetry` does so.
    ///
    /// The future resolves once both of these hold, or the replica has left the group:
    ///
    /// * The replica knows which shards it stands by for, and the first warm-up of each has succeeded or failed.
    /// * One warm-up has succeeded, or one worker has started, unless the replica has nothing to load.
    ///
    /// The second is enough after 10 minutes, or after [`move_within`](super::ShardsBuilder::move_within) if
    /// that is longer, but it has no time limit itself. So a release that cannot load stops its deploy. A
    /// replica whose warm-ups fail tries another shard every 5 s, so that one corrupt shard does not.
    ///
    /// Without [`keep_warm`](super::ShardsBuilder::keep_warm), the future resolves at once, because the replica
    /// loads nothing until a holder asks it to take over.
    pub fn warmed_up(&self) -> impl Future<Output = ()> + Send + use<K> {
        self.first_warm_ups.clone().wait()
    }

    /// Changes this replica's [weight](super::ShardsBuilder::weight).
    ///
    /// A weight of zero drains the replica: it starts to hand its shards over at once, and keeps only those
    /// that no other member takes. Any other weight takes effect after the [settle
    /// time](super::ShardsBuilder::settle).
    pub fn set_weight(&self, weight: u16) {
        let _ = self.actor.cast(GroupMsg::Weight(weight));
    }

    /// Waits until the group fails permanently on this replica, and returns the error.
    ///
    /// The future resolves in these cases:
    ///
    /// - The election of a shard has given up after a permanent store error.
    /// - The store has permanently refused the lease that the group
    ///   [replaces](super::ShardsBuilder::replacing_lease).
    /// - The store lost the group's data, and the group now runs with a different shard count. This replica
    ///   then leaves the group, and the error has the kind `Config`.
    ///   [`on_signal`](crate::shutdown::on_signal) also detects this failure.
    ///
    /// The future stays pending during a store outage, when a worker fails, and after the group has stopped
    /// normally.
    pub async fn failed(&self) -> StoreError {
        let mut report = self.report.clone();
        let failed = report.wait_for(|report| report.failure.is_some());
        let failure = failed.await.ok().and_then(|report| report.failure.clone());
        match failure {
            Some(error) => error,
            // The group has ended without a failure.
            None => std::future::pending().await,
        }
    }

    /// Hands all shards over to other members, and leaves the group. Returns the worst result of any shard.
    ///
    /// All handoffs begin in the first sixth of `within`: in the first 5 s of 30 s, for example. Each then
    /// has the same deadlines as in [`Election::stop`](crate::Election::stop).
    ///
    /// If you drop the future, the replica still leaves.
    pub async fn stop(mut self, within: Duration) -> Stopped {
        let actor = self.actor.get_cell();
        let report = self.report.clone();
        self.stop_within = Some(within);
        // `Drop` sends the request to leave.
        drop(self);
        let _ = actor.wait(None).await;
        report.borrow().stopped.unwrap_or(Stopped::Killed)
    }
}

impl<K> Drop for Shards<K> {
    fn drop(&mut self) {
        self.failures.send_modify(|failures| failures.retain(|(id, _)| *id != self.actor.get_id()));
        if self.stop_within.is_none() {
            // A shutdown stops the group itself, and a second request could shorten its deadlines.
            if self.node.upgrade().is_some_and(|node| node.is_shutting_down()) {
                return;
            }
            self.early_drop.warn_if_early("group", self.name());
        }
        let plan = StopPlan::new(Instant::now(), self.stop_within.unwrap_or(DEFAULT_STOP_TIMEOUT));
        let _ = self.actor.cast(GroupMsg::Leave(Box::new(plan)));
    }
}
