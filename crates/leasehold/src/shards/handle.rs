//! The handle of a group on one replica.

use super::{group::Report, layout::Names, message::GroupMsg};
use crate::{
    node::WeakNode,
    stop_plan::{DEFAULT_STOP_TIMEOUT, StopPlan},
    stopped::Stopped,
    support::early_drop::EarlyDrop,
};
use leasehold_core::{LeaseName, StoreError};
use ractor::{ActorId, ActorRef};
use std::time::Duration;
use tokio::{sync::watch, time::Instant};

/// This replica as a member of a group. Dropping it leaves the group in the background, as [`Shards::stop`] with 5 s does.
///
/// `K` names a shard: `u32` for [`Node::shards`](crate::Node::shards), `String` for [`Node::partitions`](crate::Node::partitions).
#[derive(Debug)]
#[must_use = "dropping it leaves the group; keep it"]
pub struct Shards<K = u32> {
    pub(super) names: Names,
    pub(super) key: fn(&str) -> K,
    pub(super) actor: ActorRef<GroupMsg>,
    pub(super) report: watch::Receiver<Report>,
    /// Those of the node.
    pub(super) failures: watch::Sender<Vec<(ActorId, String)>>,
    pub(super) node: WeakNode,
    pub(super) stop_within: Option<Duration>,
    pub(super) early_drop: EarlyDrop,
}

impl<K> Shards<K> {
    /// The name of the group.
    #[must_use]
    pub const fn name(&self) -> &LeaseName {
        &self.names.group
    }

    /// The shards that this replica leads, in order. A term may be over when you read it: before a write, the worker calls
    /// [`Term::check`](crate::Term::check).
    #[must_use]
    pub fn leading(&self) -> Vec<K>
    where
        K: Ord,
    {
        let key = |lease| (self.key)(self.names.key(lease));
        let leases = self.report.borrow().leading.clone();
        let mut keys: Vec<_> = leases.iter().map(key).collect();
        keys.sort_unstable();
        keys
    }

    /// Changes this replica's [weight](super::ShardsBuilder::weight). Zero drains it at once; other weights take effect
    /// after the [settle time](super::ShardsBuilder::settle). A drained replica keeps the shards that no other takes.
    pub fn set_weight(&self, weight: u16) {
        let _ = self.actor.cast(GroupMsg::Weight(weight));
    }

    /// Resolves if the election of a shard has given up, because the store can never be used as it is. Also resolves, with the
    /// kind `Config`, if this replica leaves the group because the store had lost it, and it turns out to run with another count.
    /// [`on_signal`](crate::shutdown::on_signal) notices that too. Outages and failures of workers do not count.
    pub async fn failed(&self) -> StoreError {
        let mut report = self.report.clone();
        let failed = report.wait_for(|report| report.failure.is_some());
        let failure = failed.await.ok().and_then(|report| report.failure.clone());
        match failure {
            Some(error) => error,
            None => std::future::pending().await,
        }
    }

    /// Hands all shards over, and leaves the group. The handoffs begin in the first sixth of `within`. Their other
    /// times are those of [`Election::stop`](crate::Election::stop). The result is the worst of all shards.
    ///
    /// If you drop the future, the replica still leaves.
    pub async fn stop(mut self, within: Duration) -> Stopped {
        let actor = self.actor.get_cell();
        let report = self.report.clone();
        self.stop_within = Some(within);
        drop(self);
        let _ = actor.wait(None).await;
        report.borrow().stopped.unwrap_or(Stopped::Killed)
    }
}

impl<K> Drop for Shards<K> {
    fn drop(&mut self) {
        self.failures.send_modify(|failures| failures.retain(|(id, _)| *id != self.actor.get_id()));
        if self.stop_within.is_none() && self.node.upgrade().is_some_and(|node| node.is_shutting_down()) {
            return;
        }
        if self.stop_within.is_none() {
            self.early_drop.warn_if_early("group", self.name());
        }
        let plan = StopPlan::new(Instant::now(), self.stop_within.unwrap_or(DEFAULT_STOP_TIMEOUT));
        let _ = self.actor.cast(GroupMsg::Leave(Box::new(plan)));
    }
}
