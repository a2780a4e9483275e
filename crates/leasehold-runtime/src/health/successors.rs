//! Lets a holder that must give a shard up ask members that do not campaign for it.
//!
//! Only the shard's standby campaigns by itself. If that cannot warm up, and has too few shards to blame itself,
//! the shard would stay with that holder for good. The other members are asked one at a time, because
//! concurrent warm-ups may share a source, and then none of them ends in time.

use super::{Health, Search, handoff_request, run_handoff};
use crate::{
    handoff::Requester,
    support::reply::{Callback, Reply},
};
use leasehold_core::{LeaseName, ReplicaId, handoff::To, internal::handoff::Ask};
use std::time::Duration;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

/// How long a holder must have been unfit before it asks further members. A fault that affects all replicas
/// has been noticed by all of them by then.
pub(super) const ASK_AFTER: Duration = Duration::from_secs(10);
/// The pause before each further member. It limits the load on a source that is down for all of them.
const PAUSE: Duration = Duration::from_secs(2);
/// After this long, the standby gets another turn, because it may have recovered and the round may be long.
const STANDBY_INTERVAL: Duration = Duration::from_secs(40);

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
    /// How long the store may take to deliver an invitation.
    pub(crate) delivery_time: Duration,
    /// Whether a warm-up continues after its handoff has timed out.
    pub(crate) keeps_warm: bool,
}

impl FurtherSuccessors {
    /// Asks the members in turn after the `first` search, until one takes over, all have been asked, or the
    /// holder is fit again.
    pub(super) async fn ask_in_turn(
        &self,
        health: &Health,
        lease: &LeaseName,
        first: Search,
        latency: Duration,
        hand_off: &impl Fn(Box<Ask>, Requester),
    ) {
        let mut asked = first.asked.clone();
        // With `keep_warm`, a standby that fails slowly would end each round before the last members are asked.
        let standby = first.asked.first().filter(|_| !self.keeps_warm).cloned();
        let mut standby_due_at = Instant::now() + STANDBY_INTERVAL;
        let mut last = first;
        // A warm-up that continues may only be slow, and the next search takes it up again.
        while last.found_nobody && (!self.keeps_warm || last.declines >= last.asked.len()) {
            sleep(PAUSE.saturating_sub(self.delivery_time)).await;
            let permit = health.0.handoffs.acquire().await.ok();
            if health.handoff_reason(lease).is_none() {
                return;
            }
            let is_standby_due = standby.is_some() && Instant::now() >= standby_due_at;
            let member = if is_standby_due { standby.clone() } else { self.invite_next(&mut asked).await };
            let (Some(member), Some(reason)) = (member, health.handoff_reason(lease)) else { return };
            let request = Ask { to: To::Replica(member), ..handoff_request(reason, latency) };
            last = run_handoff(request, permit, hand_off).await;
            if is_standby_due {
                standby_due_at = Instant::now() + STANDBY_INTERVAL;
            }
        }
    }

    /// Invites a member, adds it to `asked`, and returns it once the invitation should have arrived. A search
    /// waits only briefly for a candidate.
    async fn invite_next(&self, asked: &mut Vec<ReplicaId>) -> Option<ReplicaId> {
        let (member_tx, member_rx) = oneshot::channel();
        let reply = Reply::new(move |member| drop(member_tx.send(member)));
        self.invite.call(NextSuccessor { asked: asked.clone(), reply });
        let member = member_rx.await.ok()??;
        asked.push(member.clone());
        sleep(self.delivery_time).await;
        Some(member)
    }
}
