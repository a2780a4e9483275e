//! The leader, as a candidate or an observer sees it.

use super::{CampaignMsg, ElectionMsg};
use crate::{
    client::watcher::WatcherMsg,
    context::Context,
    node::Node,
    support::{reply::Callback, seed},
};
use leasehold_core::{Fence, LeaseName, LeaseRecord, NameError, ReplicaId};
use ractor::ActorRef;
use tokio::sync::watch;

/// The leader of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The replica: this one, or another.
    pub replica: ReplicaId,
    /// The fence token of its term.
    pub fence: Fence,
}

impl Node {
    /// Follows the holder of the lease `name` without campaigning for it. The value is `None` while the lease is vacant,
    /// and until the store has answered. During an outage of the store it stays as it was. A slow reader sees only the
    /// latest. The channel closes when the node ends.
    ///
    /// # Errors
    /// [`NameError`] for an invalid name.
    pub fn leaders(&self, name: impl AsRef<str>) -> Result<watch::Receiver<Option<Leader>>, NameError> {
        let (ctx, name, id) = (self.context().clone(), LeaseName::new(name.as_ref())?, seed::fresh());
        let (sender, leaders) = watch::channel(None);
        let known = sender.clone();
        let subscriber = Callback::new(move |record: LeaseRecord| {
            let leader =
                record.claim().map(|claim| Leader { replica: claim.replica.clone(), fence: claim.fence });
            known.send_if_modified(|known| std::mem::replace(known, leader) != *known);
        });
        let _ = ctx.watcher.cast(WatcherMsg::Subscribe { id, name: name.clone(), subscriber });
        let (following, stopped) = (Following { ctx, name, id }, self.stopped());
        self.context().own.spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = stopped => {}
            }
            drop(following);
        });
        Ok(leaders)
    }
}

/// The watch of a replica that does not campaign at present. A campaign has its own.
pub(super) struct Following {
    ctx: Context,
    name: LeaseName,
    id: u64,
}

impl Following {
    pub(super) fn begin(ctx: &Context, name: &LeaseName, me: &ActorRef<ElectionMsg>) -> Self {
        let (ctx, name, id, me) = (ctx.clone(), name.clone(), seed::fresh(), me.clone());
        let subscriber = Callback::new(move |record| drop(me.cast(CampaignMsg::Observed(record).into())));
        let _ = ctx.watcher.cast(WatcherMsg::Subscribe { id, name: name.clone(), subscriber });
        Self { ctx, name, id }
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        let _ = self.ctx.watcher.cast(WatcherMsg::Unsubscribe { id: self.id, name: self.name.clone() });
    }
}
