//! Lets the unfit holder of a shard ask members that do not campaign for it.
//!
//! Only the shard's standby campaigns by itself. If that cannot warm up, and has too few shards to blame itself,
//! the shard would stay with the unfit holder for good. The other members are asked one at a time, because
//! concurrent warm-ups may share a source, and then none of them ends in time.

use super::{Health, Search, handoff_request, run_handoff};
use crate::{
    handoff::Requester,
    support::reply::{Callback, Reply},
};
use leasehold_core::{
    ReplicaId,
    handoff::{Ask, To},
};
use std::time::Duration;
use tokio::{sync::oneshot, time::sleep};

/// How long a holder must have been unfit before it asks further members. A fault that affects all replicas
/// has been noticed by all of them by then.
pub(super) const ASK_AFTER: Duration = Duration::from_secs(10);
/// The pause before each further member. It limits the load on a source that is down for all of them.
const PAUSE: Duration = Duration::from_secs(2);

/// A request to invite the best member that has not been asked yet.
pub(crate) struct NextSuccessor {
    pub(crate) asked: Vec<ReplicaId>,
    /// Receives the invited member, or `None` if none is left.
    pub(crate) reply: Reply<Option<ReplicaId>>,
}

/// The other members of a shard's group.
#[derive(Debug, Clone)]
pub(crate) struct FurtherSuccessors {
    pub(crate) invite: Callback<NextSuccessor>,
    /// Whether a warm-up continues after its handoff has timed out.
    pub(crate) keeps_warm: bool,
}

impl FurtherSuccessors {
    /// Asks the members in turn after the `first` search, until one takes over, all have been asked, or the
    /// holder is fit again.
    pub(super) async fn ask_in_turn(
        &self,
        health: &Health,
        first: Search,
        latency: Duration,
        hand_off: &impl Fn(Box<Ask>, Requester),
    ) {
        let mut asked = first.asked.clone();
        let mut last = first;
        // A warm-up that continues may only be slow, and the next search takes it up again.
        while last.found_nobody && (!self.keeps_warm || last.declines >= last.asked.len()) {
            sleep(PAUSE).await;
            let permit = health.0.handoffs.acquire().await.ok();
            let Some(reason) = health.handoff_reason() else { return };
            let Some(member) = self.invite_next(asked.clone()).await else { return };
            asked.push(member.clone());
            let request = Ask { to: To::Replica(member), ..handoff_request(reason, latency) };
            last = run_handoff(request, permit, hand_off).await;
        }
    }

    async fn invite_next(&self, asked: Vec<ReplicaId>) -> Option<ReplicaId> {
        let (member_tx, member_rx) = oneshot::channel();
        self.invite
            .call(NextSuccessor { asked, reply: Reply::new(move |member| drop(member_tx.send(member))) });
        member_rx.await.ok()?
    }
}
