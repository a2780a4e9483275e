//! The leader, as a candidate or an observer sees it.

use crate::{client::watcher::LeaseWatch, node::Node};
use leasehold_core::{Fence, LeaseName, LeaseRecord, NameError, ReplicaId, internal::sync::spawn_on};
use tokio::sync::watch;

/// The leader of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The id of the leading replica, which may be the local one.
    pub replica: ReplicaId,
    /// The fencing token of its term.
    pub fence: Fence,
}

impl Leader {
    /// Returns the holder that `record` names, if there is one.
    pub(super) fn from_record(record: &LeaseRecord) -> Option<Self> {
        let claim = record.claim()?;
        Some(Self { replica: claim.replica.clone(), fence: claim.fence })
    }
}

impl Node {
    /// Follows the holder of the lease `name` without campaigning for it. The value is `None` while the lease
    /// is vacant, and until the store has answered. During an outage of the store it keeps its last value. A
    /// slow reader sees only the latest value. The channel closes when the node ends.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let mut leaders = node.leaders("indexer")?;
    /// let _elector = node.election("indexer").campaign().await?;
    ///
    /// let leader = leaders.wait_for(Option::is_some).await?.clone();
    /// assert!(leader.is_some_and(|leader| leader.replica == *node.replica()));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NameError`] for an invalid name.
    pub fn leaders(&self, name: impl AsRef<str>) -> Result<watch::Receiver<Option<Leader>>, NameError> {
        let ctx = self.context();
        let name = LeaseName::new(name.as_ref())?;
        let (leader_tx, leader_rx) = watch::channel(None);
        let update_tx = leader_tx.clone();
        let lease_watch = LeaseWatch::begin(&ctx.watcher, &name, move |record| {
            let leader = Leader::from_record(&record);
            update_tx.send_if_modified(|current| {
                let has_changed = *current != leader;
                *current = leader;
                has_changed
            });
        });

        // Keep the watch alive until the last receiver is dropped or the node stops.
        let node_stopped = self.stopped();
        spawn_on(&ctx.internal_runtime, async move {
            tokio::select! {
                () = leader_tx.closed() => {}
                () = node_stopped => {}
            }
            drop(lease_watch);
        });
        Ok(leader_rx)
    }
}
