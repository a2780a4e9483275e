//! Keeps a group from working beside the lease of its name, which a program without shards uses for the same work.
//!
//! Each member campaigns for that lease, ahead of all other candidates, and its shards run only while a member holds it. So the store
//! excludes the other program, whatever its release, and that program needs no change.

use super::{
    layout::Names,
    message::{GroupMsg, Holder},
};
use crate::{
    client::handle::StoreHandle, election::Pacer, lease_options::LeaseOptions, node::Node, presence::Share,
};
use leasehold_core::{LeaseState, Scope, StoreError, sync::AbortOnDrop};
use ractor::ActorRef;
use std::time::Duration;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

/// The shortest time between two reads of the lease. Its changes come in bursts.
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Guard {
    names: Names,
    /// So long before the lease can expire, the shards begin to stop.
    margin: Duration,
    holder: Holder,
    stop: Option<oneshot::Sender<Duration>>,
    _task: AbortOnDrop,
}

impl Guard {
    /// `ttl` is that of a member's entry.
    pub(super) fn start(node: &Node, names: &Names, ttl: Duration, group: ActorRef<GroupMsg>) -> Self {
        // The lease lasts for two ttls, and is renewed in each third of that. So a few reads may fail before a member doubts it.
        let options = LeaseOptions {
            ttl: (ttl * 2).min(node.store().capabilities().max_ttl),
            priority: i32::MAX,
            ..LeaseOptions::default()
        };
        let margin = options.ttl / 6;
        let pacer = Pacer::new(node.context().store_client.clone());
        let election = node.election(&names.group).under(group.get_cell(), pacer, options, None);
        let following = follow(node.store_handle().clone(), names.clone(), margin, group.clone());
        let (stop, stopping) = oneshot::channel();
        let task = tokio::spawn(async move {
            let election = election.lead(|term| async move { _ = term.quiescing().await }).await;
            let within = tokio::select! {
                biased;
                within = stopping => within.unwrap_or_default(),
                within = following => within,
            };
            if let Ok(election) = election {
                let _ = election.stop(within).await;
            }
            let _ = group.cast(GroupMsg::GuardStopped);
        });
        Self { names: names.clone(), margin, holder: Holder::Nobody, stop: Some(stop), _task: task.into() }
    }

    pub(super) fn on_holder(&mut self, holder: Holder) {
        if let Holder::Stranger(replica) = &holder
            && !matches!(&self.holder, Holder::Stranger(before) if before == replica)
        {
            tracing::warn!(group = %self.names.group, holder = %replica, "the shards wait until this replica gives up the lease of the group's name");
        }
        self.holder = holder;
    }

    /// Until when shards may run, if they may now.
    pub(super) fn permits_until(&self, now: Instant) -> Option<Instant> {
        let Holder::Member(expiry) = self.holder else { return None };
        expiry.checked_sub(self.margin).filter(|until| now < *until)
    }

    /// The time that workers have to finish when they may not run.
    pub(super) fn time_to_finish(&self, now: Instant) -> Duration {
        match self.holder {
            Holder::Member(expiry) => expiry.saturating_duration_since(now) / 2,
            Holder::Stranger(_) | Holder::Nobody => Duration::ZERO,
        }
    }

    /// Hands the lease over. The shards of this replica must have ended.
    pub(super) fn stop(&mut self, within: Duration) {
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(within);
        }
    }
}

/// Reads the lease at each change, and once in each `interval`.
async fn follow(store: StoreHandle, names: Names, interval: Duration, group: ActorRef<GroupMsg>) -> Duration {
    let mut watch = store.subscribe(Scope::Names(vec![names.group.clone()]));
    loop {
        if let Ok(Some(holder)) = read_holder(&store, &names).await {
            let _ = group.cast(GroupMsg::Holder(holder));
        }
        sleep(PAUSE).await;
        tokio::select! {
            biased;
            _ = watch.next() => {}
            () = sleep(interval) => {}
        }
    }
}

/// `None` while the lease is being handed to a member.
async fn read_holder(store: &StoreHandle, names: &Names) -> Result<Option<Holder>, StoreError> {
    let sent = Instant::now();
    let (replica, expiry) = match store.inspect(&names.group).await?.state {
        LeaseState::Held { claim, remaining, .. } => (claim.replica, Some(sent + remaining)),
        LeaseState::Reserved { successor, .. } => (successor, None),
        LeaseState::Vacant => return Ok(Some(Holder::Nobody)),
    };
    let roster = store.candidates(&names.members).await?;
    if roster.iter().any(|entry| entry.replica == replica && Share::of(entry).is_some()) {
        return Ok(expiry.map(Holder::Member));
    }
    Ok(Some(Holder::Stranger(replica)))
}

/// For a group without a guard. A program may use both names on purpose, so this only warns.
pub(super) async fn warn_of_stranger(store: StoreHandle, names: Names) {
    if let Ok(Some(Holder::Stranger(holder))) = read_holder(&store, &names).await {
        tracing::warn!(
            group = %names.group, %holder,
            "this replica holds a lease with the name of the group, and works beside its shards; if the shards replace that lease, \
             set `replacing_lease`, or `--replacing-lease`"
        );
    }
}
